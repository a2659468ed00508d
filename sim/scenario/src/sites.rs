//! The sites of a cluster, such as regions or racks, and the round-trip times between them.

use crate::cluster::ClusterSpec;
use crate::field::{Plain, Scalar, Spread, plain_fields, quote};
use crate::problem::unknown;
use crate::read::{Cx, Reader};
use crate::select::{Bound, is_reserved, node_number};
use crate::time::Nanos;
use crate::tree::{Entry, Node, Tree};
use serde_json::{Value, json};

/// The selector for all members of the leader's site.
pub const LEADERS_SITE: &str = "site(leader)";
/// The longest round trip between two sites.
const ROUND_TRIP_MAX: Nanos = Nanos::from_secs(60);

/// The sites of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sites {
    names: Vec<String>,
    /// The members of each site. If it is empty, the members are assigned to the sites in turn.
    members: Vec<Vec<u64>>,
}

impl Sites {
    /// Returns the site of the member with this number.
    pub fn of(&self, number: u64) -> Option<&str> {
        let place = match self.members.is_empty() {
            true => number.checked_sub(1)? as usize % self.names.len(),
            false => self.members.iter().position(|members| members.contains(&number))?,
        };
        Some(&self.names[place])
    }

    /// Returns those of `members` that a site's name or [`LEADERS_SITE`] selects, or `None` for any other name.
    pub fn select(&self, name: &str, members: &[u64], leader: Option<u64>) -> Option<Vec<u64>> {
        let site = match name {
            LEADERS_SITE => leader.and_then(|leader| self.of(leader)),
            name => Some(self.names.iter().find(|known| *known == name)?.as_str()),
        };
        Some(members.iter().copied().filter(|number| site.is_some() && self.of(*number) == site).collect())
    }

    /// Returns the selectors that the sites define.
    pub(crate) fn selectors(&self) -> impl Iterator<Item = Bound> {
        let names = self.names.iter().cloned().chain([LEADERS_SITE.to_owned()]);
        names.map(|name| Bound { name, many: true })
    }

    fn add_name(&mut self, cx: &mut Cx<'_>, node: &Node) -> Option<()> {
        let name = cx.ident(node, "site name")?;
        if is_reserved(&name) || self.names.contains(&name) {
            cx.problem(node.span.clone(), format!("\"{name}\" is already a selector: choose another name"));
            return None;
        }
        self.names.push(name);
        Some(())
    }

    fn add_site(&mut self, cx: &mut Cx<'_>, entry: &Entry) -> Option<()> {
        self.add_name(cx, &Node { span: entry.key_span.clone(), tree: Tree::Text(entry.key.clone()) })?;
        let mut members = Vec::new();
        for (text, node) in cx.texts(&entry.value, "members such as \"n1, n2\"")? {
            for name in text.split(',').map(str::trim) {
                let problem = match node_number(name) {
                    Some(number) if self.members.concat().contains(&number) => format!("{name} is in two sites"),
                    Some(number @ 1..) => {
                        members.push(number);
                        continue;
                    }
                    _ => format!("\"{name}\" is not a member: write names such as \"n1, n2\""),
                };
                cx.problem(node.span.clone(), problem);
                return None;
            }
        }
        self.members.push(members);
        Some(())
    }
}

impl Plain for Sites {
    const KIND: &'static str = "a list of names, or a table such as { east = \"n1, n2\", west = \"n3\" }";

    fn plain_schema() -> Value {
        let names = json!({ "type": "array", "items": { "type": "string" }, "minItems": 1 });
        let members = json!({ "anyOf": [{ "type": "string" }, names] });
        json!({ "anyOf": [names, { "type": "object", "additionalProperties": members, "minProperties": 1 }] })
    }

    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Sites> {
        let mut sites = Sites { names: Vec::new(), members: Vec::new() };
        match &node.tree {
            Tree::List(names) => names.iter().try_for_each(|name| sites.add_name(cx, name))?,
            Tree::Table(entries) => entries.iter().try_for_each(|entry| sites.add_site(cx, entry))?,
            _ => return cx.wrong_type(node, Self::KIND),
        }
        if sites.names.is_empty() {
            cx.problem(node.span.clone(), "name at least one site, or remove `sites`");
            return None;
        }
        Some(sites)
    }

    fn toml_plain(&self) -> Option<String> {
        if self.members.is_empty() {
            return Some(format!("[{}]", Vec::from_iter(self.names.iter().map(|name| quote(name))).join(", ")));
        }
        let site = |(name, members): (&String, &Vec<u64>)| {
            format!("{name} = \"{}\"", Vec::from_iter(members.iter().map(|number| format!("n{number}"))).join(", "))
        };
        Some(format!("{{ {} }}", Vec::from_iter(self.names.iter().zip(&self.members).map(site)).join(", ")))
    }
}

/// The round-trip time between each pair of sites.
#[derive(Clone, Debug, PartialEq)]
pub struct RoundTrips(Vec<([String; 2], Spread<Nanos>)>);

impl RoundTrips {
    /// Returns the round-trip time between two different sites.
    pub fn between(&self, one: &str, other: &str) -> Option<&Spread<Nanos>> {
        self.0.iter().find(|(pair, _)| *pair == [one, other] || *pair == [other, one]).map(|(_, time)| time)
    }

    fn add(&mut self, cx: &mut Cx<'_>, entry: &Entry) -> Option<()> {
        let time = Spread::<Nanos>::read_one(cx, &entry.value)?;
        let problem = match entry.key.split_once('-') {
            None => "name two sites, as in `east-west`".to_owned(),
            Some((one, other)) if one == other => "`net.latency` sets the latency within a site".to_owned(),
            Some((one, other)) if self.between(one, other).is_some() => {
                format!("the round trip is already given as `{other}-{one}`: use that order, or remove one of the two")
            }
            Some(_) if time.low <= Nanos::ZERO || ROUND_TRIP_MAX < time.high => {
                let problem = format!("a round trip must be longer than 0s, and at most {ROUND_TRIP_MAX}");
                cx.problem(entry.value.span.clone(), problem);
                return None;
            }
            Some((one, other)) => {
                self.0.push(([one.to_owned(), other.to_owned()], time));
                return Some(());
            }
        };
        cx.problem(entry.key_span.clone(), problem);
        None
    }
}

impl Plain for RoundTrips {
    const KIND: &'static str = "a table such as { east-west = \"70ms\" }";

    fn plain_schema() -> Value {
        json!({ "type": "object", "additionalProperties": Spread::<Nanos>::single() })
    }

    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<RoundTrips> {
        let mut round_trips = RoundTrips(Vec::new());
        Reader::new(cx, node, "round_trips")?.rest().into_iter().try_for_each(|entry| round_trips.add(cx, entry))?;
        Some(round_trips)
    }

    fn toml_plain(&self) -> Option<String> {
        let pairs =
            Vec::from_iter(self.0.iter().map(|([one, other], time)| format!("{one}-{other} = {}", time.toml())));
        Some(format!("{{ {} }}", pairs.join(", ")))
    }
}

plain_fields!(Sites, RoundTrips);

/// Reads only the sites of an invalid `[cluster]`, whose problems are already reported.
pub(crate) fn read_despite_problems(cx: &mut Cx<'_>, cluster: &Node) -> Option<Sites> {
    let before = cx.problems.len();
    let sites = Sites::read_plain(cx, &cluster.entry("sites")?.value);
    cx.problems.truncate(before);
    sites
}

/// Checks that the sites fit the members and the round trips. The file's names must be known, without those of the sites.
pub(crate) fn check(cx: &mut Cx<'_>, cluster: &Node, spec: &ClusterSpec) {
    let mut report = |key: &str, message: Option<String>| {
        if let Some((entry, message)) = cluster.entry(key).zip(message) {
            cx.problems.push(cx.source.problem(entry.key_span.clone(), message));
        }
    };
    let Some(sites) = &spec.sites else {
        return report("round_trips", Some("round trips need sites: add `sites` to [cluster]".to_owned()));
    };
    let names = &cx.names;
    let advice = "list it in one, or list only the names of the sites, which then get the members in turn";
    let homeless = (1..=names.nodes_max).find(|number| sites.of(*number).is_none());
    report("sites", homeless.map(|number| format!("n{number} is in no site: {advice}")));
    let empty = sites.names.iter().find(|name| (1..=names.nodes).all(|number| sites.of(number) != Some(name)));
    report("sites", empty.map(|name| format!("the site \"{name}\" has no member in a cluster of {}", names.nodes)));
    let is_taken = |name: &&String| names.bound.iter().any(|bound| bound.name == **name) || names.steps.contains(name);
    let taken = sites.names.iter().find(is_taken);
    report("sites", taken.map(|name| format!("a step also uses the name \"{name}\": rename one of the two")));
    report("round_trips", spec.round_trips.as_ref().and_then(|round_trips| mismatch(sites, round_trips)));
}

/// Describes a round trip of an unknown site, or a pair of sites without one.
fn mismatch(Sites { names, .. }: &Sites, round_trips: &RoundTrips) -> Option<String> {
    if let Some(name) = round_trips.0.iter().flat_map(|(pair, _)| pair).find(|name| !names.contains(name)) {
        return Some(unknown("site", name, names.iter().map(String::as_str)));
    }
    let mut pairs = (1..).zip(names).flat_map(|(next, one)| names[next..].iter().map(move |other| (one, other)));
    let (one, other) = pairs.find(|(one, other)| round_trips.between(one, other).is_none())?;
    Some(format!("the round trip `{one}-{other}` is missing"))
}
