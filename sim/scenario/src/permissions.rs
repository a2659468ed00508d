//! The permissions that a scenario states for a user, such as `["read", "write 0..8"]`.

use std::fmt;
use std::ops::Range;

use serde_json::{Value, json};

use crate::client::{ClientSpec, Mix};
use crate::field::{Plain, plain_fields, quote};
use crate::problem::unknown;
use crate::read::Cx;
use crate::step::StepSpec;
use crate::tree::{Node, Tree};
use crate::verb::ActionSpec;

/// The types of permission, with whether each allows reading and writing.
const TYPES: [(&str, bool, bool); 3] = [("read", true, false), ("write", false, true), ("readwrite", true, true)];

/// One permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// Whether it allows reading.
    pub reads: bool,
    /// Whether it allows writing.
    pub writes: bool,
    /// The numbers of the keys that it covers, or `None` for all keys.
    pub keys: Option<Range<u64>>,
}

/// All permissions of a user. The list may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions(pub Vec<Permission>);

impl Permission {
    fn parse(text: &str) -> Result<Permission, String> {
        let (name, keys) = text.trim().split_once(char::is_whitespace).unwrap_or((text.trim(), "all"));
        let known = TYPES.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name));
        let &(_, reads, writes) = known.ok_or_else(|| unknown("permission", name, TYPES.map(|(name, ..)| name)))?;
        let number = |text: &str| text.trim().parse::<u32>().ok().map(u64::from);
        let range = match keys.split_once("..") {
            _ if keys.trim() == "all" => return Ok(Permission { reads, writes, keys: None }),
            Some((from, to)) => number(from).zip(number(to)).map(|(from, to)| from..to),
            None => number(keys).map(|key| key..key + 1),
        };
        let hint = || format!("\"{keys}\" selects no key: write `all`, the number of a key, or a range such as 0..8");
        Ok(Permission { reads, writes, keys: Some(range.filter(|range| !range.is_empty()).ok_or_else(hint)?) })
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = TYPES.iter().find(|(_, reads, writes)| (*reads, *writes) == (self.reads, self.writes));
        f.write_str(name.map_or("none", |(name, ..)| name))?;
        self.keys.as_ref().map_or(Ok(()), |keys| write!(f, " {}..{}", keys.start, keys.end))
    }
}

impl Plain for Permissions {
    const KIND: &'static str = "a list of permissions such as [\"read\", \"write 0..8\"]";
    fn plain_schema() -> Value {
        json!({ "anyOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Permissions> {
        let texts = cx.texts(node, Self::KIND)?;
        let mut parse = |(text, node): (&str, &Node)| {
            Permission::parse(text).map_err(|message| cx.problem(node.span.clone(), message)).ok()
        };
        let parsed: Vec<Option<Permission>> = texts.into_iter().map(&mut parse).collect();
        parsed.into_iter().collect::<Option<_>>().map(Permissions)
    }
    fn toml_plain(&self) -> Option<String> {
        Some(format!("[{}]", self.0.iter().map(|it| quote(&it.to_string())).collect::<Vec<_>>().join(", ")))
    }
}

plain_fields!(Permissions);

/// Reports ranges of key numbers that miss the keys that a client group uses. Each group and step comes with its table.
pub(crate) fn check_ranges(cx: &mut Cx<'_>, groups: &[(&Node, &ClientSpec)], steps: &[(&Node, &StepSpec)]) {
    let mut report = |table: &Node, message: String| {
        if let Tree::Table(entries) = &table.tree
            && let Some(entry) = entries.iter().find(|entry| entry.key == "permissions")
        {
            cx.problem(entry.value.span.clone(), message);
        }
    };
    for &(table, group) in groups {
        let (Some(user), own) = (&group.knobs.user, group.knobs.permissions.iter()) else { continue };
        let of_user = || groups.iter().map(|(_, other)| *other).filter(|other| other.knobs.user == group.knobs.user);
        let permits = steps.iter().filter_map(|(table, step)| match &step.action {
            ActionSpec::Permit(permit) if permit.user == *user => Some((*table, &permit.permissions)),
            _ => None,
        });
        // The numbers in a `permit` step refer to the keys of the user's last group.
        let is_last = of_user().next_back().is_some_and(|last| last.id == group.id);
        let keys = group.knobs.keys.extremes().into_iter().max().copied().unwrap_or(u64::MAX);
        for (table, permissions) in own.clone().map(|own| (table, own)).chain(permits.clone().filter(|_| is_last)) {
            if let Some(it) = permissions.0.iter().find(|it| it.keys.as_ref().is_some_and(|range| keys <= range.start))
            {
                let id = &group.id;
                report(table, format!("\"{it}\" covers none of the keys of `{id}`, which are 0..{keys}: raise `keys`"));
            }
        }
        let stated = of_user().flat_map(|other| &other.knobs.permissions).chain(permits.map(|(_, later)| later));
        let on_all_keys = Vec::from_iter(stated.flat_map(|list| &list.0).filter(|it| it.keys.is_none()));
        let may_lock = on_all_keys.iter().any(|it| it.reads) && on_all_keys.iter().any(|it| it.writes);
        if group.knobs.mix.includes(Mix::LOCKING) && !may_lock && own.flat_map(|own| &own.0).any(|it| it.keys.is_some())
        {
            let message =
                "the keys of locks and elections have no numbers, so no range covers them: grant \"readwrite\"";
            report(table, message.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_read_as_people_write_them() {
        let printed = |text| Permission::parse(text).map(|permission| permission.to_string());
        for (text, meant) in [
            ("read", "read"),
            (" Write  all", "write"),
            ("readwrite 2 .. 8", "readwrite 2..8"),
            ("read 3", "read 3..4"),
        ] {
            assert_eq!(printed(text).as_deref(), Ok(meant));
        }
        assert!(printed("raed").unwrap_err().contains("\"read\""));
        assert!(printed("read 8..2").unwrap_err().contains("selects no key"));
    }
}
