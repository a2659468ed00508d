//! The `limits` key of `[cluster]`: overrides for the server's internal limits, such as queue lengths and batch sizes.
//!
//! This crate does not know the names or the valid values of the limits. The caller passes them to [`Limits::check`].

use crate::field::{Bytes, Plain, Scalar, plain_fields};
use crate::flags;
use crate::problem::{Problem, Source, unknown};
use crate::read::Cx;
use crate::renamed::LIMITS;
use crate::schema::deprecated;
use crate::tree::{Node, Tree};
use serde_json::{Map, Value, json};
use std::ops::Range;

/// A limit with this word in its name also accepts a size with a unit.
const SIZE_WORD: &str = "bytes";

/// One limit with its value.
#[derive(Clone, Debug)]
struct Limited {
    name: String,
    value: u64,
    span: Range<usize>,
}

impl Limited {
    /// Returns the server's flag by which the file sets this limit, as it is spelled there.
    fn flag<'s>(&self, source: &'s Source) -> Option<&'s str> {
        source.text.get(self.span.clone()).filter(|key| flags::find(key).is_some())
    }
}

impl PartialEq for Limited {
    fn eq(&self, other: &Limited) -> bool {
        self.name == other.name && self.value == other.value
    }
}

/// The overridden limits in file order. All other limits keep their defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits(Vec<Limited>);

impl Limits {
    /// Returns the names and values. A renamed limit has its old name, which is the name of the server's field.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|limit| (limit.name.as_str(), limit.value))
    }

    /// Returns the flag by which the file sets the first limit, as it is spelled there.
    pub(crate) fn first_flag<'s>(&self, source: &'s Source) -> Option<&'s str> {
        self.0.first()?.flag(source)
    }

    /// Adds the limits of `other`.
    pub(crate) fn extend(&mut self, other: &Limits) {
        self.0.extend_from_slice(&other.0);
    }

    /// Returns every variant of this set that has exactly one limit removed.
    pub fn each_without_one(&self) -> Vec<Limits> {
        let without = |place| {
            let mut fewer = self.clone();
            fewer.0.remove(place);
            fewer
        };
        (0..self.0.len()).map(without).collect()
    }

    /// Returns an error for each limit that is unknown or below its minimum. `known` lists the names and minimums.
    pub fn check(&self, source: &Source, known: &[(&str, u64)]) -> Vec<Problem> {
        let wrong = |limit: &Limited| match known.iter().find(|(name, _)| LIMITS.old(name) == limit.name) {
            None => Some(unknown("limit", &limit.name, known.iter().map(|(name, _)| LIMITS.current(name)))),
            Some((name, least)) if limit.value < *least => {
                let name = limit.flag(source).unwrap_or(LIMITS.current(name));
                Some(format!("{name} = {} is below the minimum of {least}", limit.value))
            }
            Some(_) => None,
        };
        self.0.iter().filter_map(|limit| Some(source.problem(limit.span.clone(), wrong(limit)?))).collect()
    }
}

impl Plain for Limits {
    const KIND: &'static str = "a table of limits such as { parked = 1 } (see `cargo sim limits`)";
    fn plain_schema() -> Value {
        let old = LIMITS.pairs.iter().map(|(old, current)| ((*old).to_owned(), deprecated(current, u64::single())));
        json!({
            "type": "object",
            "properties": Map::from_iter(old),
            "patternProperties": { SIZE_WORD: Bytes::single() },
            "additionalProperties": u64::single(),
        })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Limits> {
        let Tree::Table(entries) = &node.tree else { return cx.wrong_type(node, Self::KIND) };
        let limits = entries.iter().map(|entry| {
            let current = LIMITS.current(&entry.key);
            let is_size = entry.key.contains(SIZE_WORD);
            let value = if is_size { Bytes::read_one(cx, &entry.value)?.0 } else { u64::read_one(cx, &entry.value)? };
            if current != entry.key && entries.iter().any(|other| other.key == current) {
                cx.problem(entry.key_span.clone(), LIMITS.given_twice(current));
            }
            Some(Limited { name: LIMITS.old(&entry.key).to_owned(), value, span: entry.key_span.clone() })
        });
        limits.collect::<Vec<_>>().into_iter().collect::<Option<_>>().map(Limits)
    }
    fn toml_plain(&self) -> Option<String> {
        let limits: Vec<String> = self.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        (!limits.is_empty()).then(|| format!("{{ {} }}", limits.join(", ")))
    }
}

plain_fields!(Limits);

#[cfg(test)]
mod tests {
    use crate::Scenario;

    fn scenario(limits: &str) -> Result<Scenario, String> {
        let text = format!("scn = 1\nname = \"f\"\nabout = \"a\"\n[cluster]\nlimits = {limits}\n");
        Scenario::parse(&text, "f").map_err(|problems| problems[0].message.clone())
    }

    #[test]
    fn a_limit_is_refused_by_who_knows_it() {
        let known = [("inbox", 1), ("parked", 0)];
        let wrong = |limits: &str| {
            let problems = scenario(limits).unwrap().check_limits(&known);
            problems.into_iter().map(|problem| (problem.message, problem.line)).collect::<Vec<_>>()
        };
        assert_eq!(wrong("{ inbox = 1, parked = 0 }"), []);
        assert_eq!(wrong("{ inbux = 1 }"), [("unknown limit \"inbux\", did you mean \"inbox\"?".into(), 5)]);
        assert_eq!(wrong("{ inbox = 0 }"), [("inbox = 0 is below the minimum of 1".into(), 5)]);
        assert!(scenario("{ inbox = -1 }").is_err() && scenario("3").is_err());
    }

    #[test]
    fn only_a_size_accepts_a_unit() {
        let limits = |text: &str| scenario(text).map(|scenario| scenario.cluster.limits);
        assert_eq!(limits("{ inbox_bytes = '8KiB' }").unwrap(), limits("{ inbox_bytes = 8192 }").unwrap());
        assert!(limits("{ inbox = '8KiB' }").is_err());
    }
}
