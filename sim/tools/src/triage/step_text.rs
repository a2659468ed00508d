//! Describes a scenario step in words, with each selector replaced by the members that it resolved to in the run.

use evenkeel_scenario::Nanos;
use evenkeel_scenario::renamed::{FAILPOINTS, current_entry};

use super::explain::duration;

/// A duration up to this length, such as `1255ms`, is printed as written. A longer one was sampled, and is rounded.
const WRITTEN_MAX: usize = 6;
/// The maximum number of members that are listed by name.
const MEMBERS_MAX: usize = 4;

/// The arguments of a step as they appear in the event log, such as `node = "leader", for = "2s"`.
struct Arguments<'a> {
    text: &'a str,
    /// Each selector, with the members that it resolved to.
    chosen: &'a [(&'a str, &'a str)],
}

/// Describes a step as a clause that can follow a timestamp. `chosen` lists each selector with the members that it
/// resolved to.
pub fn in_words(verb: &str, arguments: &str, chosen: &[(&str, &str)]) -> String {
    as_executed(verb, arguments, chosen, None)
}

/// Returns the duration that a step's arguments specify, in nanoseconds and in words.
pub(super) fn planned(arguments: &str) -> Option<(u64, String)> {
    let value = Arguments { text: arguments, chosen: &[] }.of("for")?;
    Some((Nanos::parse(value).ok()?.0.unsigned_abs(), lasting(value)))
}

/// Returns the longest delay that a step adds to a message or a disk operation, in nanoseconds, if it has no other effect.
pub(super) fn delay(verb: &str, arguments: &str) -> Option<u64> {
    let given = Arguments { text: arguments, chosen: &[] };
    let has_other_effect = ["bandwidth", "hangs", "error", "rot", "damaged", "wiped", "put_back", "corrupt_tail"]
        .into_iter()
        .any(|key| given.of(key).is_some());
    if has_other_effect || !matches!(verb, "slow" | "slow_clients" | "disk") {
        return None;
    }
    let times = ["add", "fsync", "read", "names"].into_iter().filter_map(|key| given.of(key));
    times.flat_map(|time| time.split("..")).filter_map(|time| Some(Nanos::parse(time).ok()?.0.unsigned_abs())).max()
}

/// Like [`in_words`]. If the step did not last as long as planned, `lasted` replaces the words for its duration.
pub(super) fn as_executed(verb: &str, arguments: &str, chosen: &[(&str, &str)], lasted: Option<String>) -> String {
    let given = Arguments { text: arguments, chosen };
    let hold = lasted.clone().unwrap_or_else(|| given.told("for", " for "));
    let kinds = given.of("match").map_or_else(String::new, |kinds| format!(" ({})", current_entry("match", kinds).1));
    let link = || given.link();
    let (node, are) = given.members("node");
    let s = if are { "" } else { "s" };
    match verb {
        "cut" if given.of("larger_than").is_some() => {
            let size = given.of("larger_than").unwrap_or_default();
            let unit = if size.parse::<u64>().is_ok() { " bytes" } else { "" };
            format!("messages larger than {size}{unit} are dropped {}{hold}", link())
        }
        "cut" if given.of("connections").is_some() => format!("existing connections hang {}{hold}", link()),
        "cut" => format!("messages are dropped {}{kinds}{hold}", link()),
        "slow" | "slow_clients" if given.of("bandwidth").is_some() => {
            let bytes = given.of("bandwidth").unwrap_or_default();
            let place = if verb == "slow" { link() } else { given.way() };
            let more =
                given.of("add").filter(|add| *add != "0s").map(|add| format!(" and takes {} longer", lasting(add)));
            format!("traffic is limited to {bytes} bytes per second{} {place}{hold}", more.unwrap_or_default())
        }
        "slow" => {
            let more = given.of("add").map_or_else(|| "much".to_owned(), lasting);
            format!("messages take {more} longer {}{kinds}{hold}", link())
        }
        "drop" => format!("{} of the messages are dropped {}{kinds}{hold}", given.share(), link()),
        "dup" => format!("{} of the messages are duplicated {}{kinds}{hold}", given.share(), link()),
        "reorder" => format!("{} of the messages are reordered {}{kinds}{hold}", given.share(), link()),
        "reset" => format!("connections are reset {}", link()),
        "cut_clients" => format!("all traffic is blocked {}{hold}", given.way()),
        "slow_clients" => format!("traffic takes{} longer {}{hold}", given.told("add", " "), given.way()),
        "reset_clients" if hold.is_empty() => format!("connections are reset {}", given.way()),
        "reset_clients" => format!("connections are reset {}, and the reset goes unnoticed{hold}", given.way()),
        "pause" => format!("{node} {} paused{hold}", if are { "are" } else { "is" }),
        "stop" => format!("{node} stop{s} until all faults end"),
        "stall" => {
            let point = FAILPOINTS.current(given.of("point").unwrap_or("a failpoint"));
            format!("tasks on {node} are delayed{} at `{point}`{hold}", given.told("by", " by "))
        }
        "disk" if given.of("wiped") == Some("true") => format!("{node} lose{s} all data on disk"),
        "disk" if given.of("put_back") == Some("true") => {
            format!("{node} restart{s} with an older copy of the disk")
        }
        "disk" if given.of("corrupt_tail").is_some() => format!("{node} restart{s} with a corrupt WAL tail"),
        "disk" if given.of("copied") == Some("true") => format!("the disk of {node} is copied"),
        "disk" => format!("the disk of {node} {}{hold}", given.disk()),
        "clock" => format!("the clock of {node} {}{hold}", given.clock()),
        "swizzle" => {
            format!(
                "{node} {} disconnected one by one, and then reconnected one by one",
                if are { "are" } else { "is" }
            )
        }
        "attrition" => format!("{node} {} restarted repeatedly{hold}", if are { "are" } else { "is" }),
        "member" => given.change(),
        "roll" => format!("a rolling restart moves the members to release {}", given.of("to").unwrap_or("another")),
        "downgrade" => {
            let to = given.told("to", " to ");
            format!("an operator requests a downgrade{to} ({})", given.of("action").unwrap_or("enable"))
        }
        "disarm" if given.of("compact") == Some("true") => {
            "an operator compacts the history and disarms all alarms".to_owned()
        }
        "disarm" => "an operator disarms all alarms".to_owned(),
        "archive" => format!("backup agents write an archive{hold}"),
        "backup" => format!("an operator requests a backup from {node}"),
        "recover" => format!("an operator recovers a separate cluster from a copy of the disk of {node}"),
        "move" => format!("{node} move{s} to {}", if given.of("to") == Some("etcd") { "etcd" } else { "Evenkeel" }),
        "operate" => format!("an operator performs `{}` on a separate cluster", given.of("action").unwrap_or_default()),
        "drill" => format!("a separate cluster has the incident `{}`", given.of("incident").unwrap_or_default()),
        "misbehave" if given.of("how") != Some("protocol") => format!("a client of {node} stalls during large calls"),
        "misbehave" => format!("a client sends unusual and invalid frames to {node}"),
        "restore" => format!("an operator saves a snapshot file from {node}, and then restores the cluster from it"),
        "limit_clients" => format!("the clients of {node} are limited{hold}"),
        "pause_clients" => format!("the clients of `{}` are paused{hold}", given.of("client").unwrap_or_default()),
        "permit" => format!("an operator changes the permissions of `{}`", given.of("user").unwrap_or_default()),
        "users" => "an operator sets up users and roles".to_owned(),
        "defrag" => format!("an operator requests defragmentation of {node}"),
        "quiesce" => "all faults end".to_owned(),
        "compact" => "the history is compacted".to_owned(),
        "transfer" => format!("an operator requests a leadership transfer to {}", given.members("to").0),
        "mark" if given.of("name") == Some("left out") => "this step is omitted".to_owned(),
        "mark" => format!("the scenario reaches the mark `{}`", given.of("name").unwrap_or_default()),
        _ => {
            let members: Vec<&str> = chosen.iter().flat_map(|(_, members)| members.split_whitespace()).collect();
            let on = if members.is_empty() { String::new() } else { format!(" on {}", listed(&members).0) };
            let arguments = if arguments.is_empty() { String::new() } else { format!(" ({arguments})") };
            format!("the scenario runs the step `{verb}`{on}{arguments}{}", lasted.unwrap_or_default())
        }
    }
}

impl<'a> Arguments<'a> {
    fn of(&self, name: &str) -> Option<&'a str> {
        let mut rest = self.text;
        while let Some((key, value)) = rest.split_once(" = ") {
            // A quoted value may contain commas, as in "n1, n2".
            let (value, after) = match value.strip_prefix('"').and_then(|value| value.split_once('"')) {
                Some((value, after)) => (value, after.trim_start_matches(", ")),
                None => value.split_once(", ").unwrap_or((value, "")),
            };
            if key == name {
                return Some(value);
            }
            rest = after;
        }
        None
    }

    fn told(&self, name: &str, before: &str) -> String {
        self.of(name).map_or_else(String::new, |value| format!("{before}{}", lasting(value)))
    }

    fn number(&self, name: &str) -> Option<f64> {
        self.of(name)?.parse().ok()
    }

    /// Returns the members that a selector resolved to.
    fn meant(&self, selector: &'a str) -> Vec<&'a str> {
        let members = self.chosen.iter().find(|(one, _)| *one == selector).map_or(selector, |(_, members)| *members);
        members.split([' ', ',']).filter(|word| !word.is_empty()).collect()
    }

    fn members(&self, name: &str) -> (String, bool) {
        self.of(name).map_or_else(|| ("a member".to_owned(), false), |selector| listed(&self.meant(selector)))
    }

    fn link(&self) -> String {
        let text = self.of("link").unwrap_or("all links");
        let between = text.split_once("-/-").map(|sides| ("between", "and", sides));
        let Some((before, amid, (one, other))) = between.or_else(|| Some(("from", "to", text.split_once("->")?)))
        else {
            return format!("on {text}");
        };
        let one = self.meant(one.trim());
        let other = self.meant(other.trim());
        // A member has no link to itself, so omit it from one side if it is alone on the other. Several members that
        // appear on both sides do have links to each other.
        let side = |side: &[&str], opposite: &[&str]| {
            let alone = if let [alone] = opposite { Some(alone) } else { None };
            let left: Vec<&str> = side.iter().filter(|member| alone != Some(member)).copied().collect();
            let members = listed(if left.is_empty() { side } else { &left }).0.replace(" and ", ", ");
            if between.is_some() && members.contains(',') { format!("{{{members}}}") } else { members }
        };
        format!("{before} {} {amid} {}", side(&one, &other), side(&other, &one))
    }

    fn way(&self) -> String {
        let node = self.members("node").0;
        match self.of("way") {
            Some("requests") => format!("from clients to {node}"),
            Some("answers") => format!("from {node} to clients"),
            _ => format!("between clients and {node}"),
        }
    }

    fn share(&self) -> String {
        self.number("share").map_or_else(|| "some".to_owned(), |share| format!("{} %", percent(share)))
    }

    fn disk(&self) -> String {
        let share = self.number("share").filter(|share| *share < 1.0);
        let share = share.map_or_else(String::new, |share| format!(" in {} % of its calls", percent(share)));
        let all = [
            self.of("fsync").map(|time| format!("takes {} per fsync", lasting(time))),
            self.of("hangs").filter(|it| *it == "true").map(|_| "completes no fsync".to_owned()),
            self.of("read").map(|time| format!("takes {} per read", lasting(time))),
            self.of("names").map(|time| format!("takes {} to open, rename or remove a file", lasting(time))),
            self.of("bandwidth").map(|bytes| format!("writes {bytes} bytes per second")),
            self.of("error").map(|error| format!("fails ({error}){share}")),
            self.number("rot").map(|share| format!("has a flipped bit in {} % of its long reads", percent(share))),
            self.of("damaged").map(|count| format!("has {count} permanently flipped bits")),
            self.of("torn").filter(|it| *it == "true").map(|_| "tears the last write on power loss".to_owned()),
            self.of("lose_unsynced").filter(|it| *it == "true").map(|_| "loses unsynced writes".to_owned()),
        ];
        let all: Vec<String> = all.into_iter().flatten().collect();
        if all.is_empty() { "behaves differently".to_owned() } else { all.join(" and ") }
    }

    fn clock(&self) -> String {
        let drift = self.number("drift").map(|drift| {
            format!("runs {} % too {}", percent(drift.abs()), if drift < 0.0 { "slowly" } else { "fast" })
        });
        let jump = self.of("offset").map(|by| format!("jumps by {}", lasting(by)));
        [jump, drift].into_iter().flatten().collect::<Vec<_>>().join(" and ")
    }

    fn change(&self) -> String {
        let (node, are) = self.members("node");
        let s = if are { "" } else { "s" };
        match self.of("change") {
            Some("add") => "an operator adds a voter".to_owned(),
            Some("add-learner") => "an operator adds a learner".to_owned(),
            Some("promote") => format!("an operator requests the promotion of {node}"),
            Some("remove") => format!("an operator requests the removal of {node}"),
            Some("update") => format!("{node} change{s} addresses"),
            _ if self.of("rejoin") == Some("true") => {
                format!("the checkpoint of {node} is corrupted, which forces a rejoin")
            }
            _ => format!("{node} {} replaced and given an empty disk", if are { "are" } else { "is" }),
        }
    }
}

/// Formats a list of members, and returns whether it is plural.
pub(super) fn listed(members: &[&str]) -> (String, bool) {
    match members {
        [] => ("no member".to_owned(), false),
        [one] => ((*one).to_owned(), matches!(*one, "all" | "others" | "voters" | "learners" | "followers")),
        [first @ .., last] if members.len() <= MEMBERS_MAX => (format!("{} and {last}", first.join(", ")), true),
        _ => (format!("{} members", members.len()), true),
    }
}

/// Formats a duration, or a range of two joined by `..`, and rounds long values. Any other text is returned unchanged.
fn lasting(value: &str) -> String {
    let one = |text: &str| match Nanos::parse(text) {
        Ok(Nanos(nanos)) if WRITTEN_MAX < text.len() => {
            format!("{}{}", if nanos < 0 { "-" } else { "" }, duration(nanos.unsigned_abs()))
        }
        _ => text.to_owned(),
    };
    value.split("..").map(one).collect::<Vec<_>>().join("..")
}

/// Formats a fraction as a percentage with at most one decimal, or two if it is below 1 %.
fn percent(share: f64) -> String {
    let (share, few) = (share * 100.0, share < 0.01);
    let text = if few { format!("{share:.2}") } else { format!("{share:.1}") };
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_told_with_the_members_it_meant() {
        for (verb, arguments, chosen, told) in [
            (
                "cut",
                r#"link = "leader -/- others", for = "3s""#,
                &[("leader", "n1"), ("others", "n2 n3")][..],
                "messages are dropped between n1 and {n2, n3} for 3s",
            ),
            ("cut", r#"link = "n2 -> n1", match = "raft.vote""#, &[], "messages are dropped from n2 to n1 (raft.vote)"),
            (
                "cut",
                r#"link = "leader -> voters", for = "1255168983ns""#,
                &[("leader", "n1"), ("voters", "n1 n3")],
                "messages are dropped from n1 to n3 for 1.3 s",
            ),
            (
                "slow",
                r#"link = "minority -> voters", add = "1500us..70000001ns""#,
                &[("minority", "n1 n2"), ("voters", "n1 n2 n3")],
                "messages take 1500us..70 ms longer from n1, n2 to n1, n2, n3",
            ),
            (
                "cut",
                r#"link = "n2 -> n1", larger_than = 200"#,
                &[],
                "messages larger than 200 bytes are dropped from n2 to n1",
            ),
            ("cut", r#"link = "n1, n2 -/- n3""#, &[], "messages are dropped between {n1, n2} and n3"),
            ("clock", r#"node = "n1", offset = "-1255168983ns""#, &[], "the clock of n1 jumps by -1.3 s"),
            (
                "drop",
                r#"link = "all -/- all", share = 0.25"#,
                &[],
                "25 % of the messages are dropped between all and all",
            ),
            ("pause", r#"node = "random(1)", for = "2s""#, &[("random(1)", "n3")], "n3 is paused for 2s"),
            ("pause", r#"node = "minority", for = "2s""#, &[("minority", "n3 n4")], "n3 and n4 are paused for 2s"),
            (
                "disk",
                r#"node = "random(1)", fsync = "50ms..500ms", share = 1.0, for = "3s""#,
                &[("random(1)", "n3")],
                "the disk of n3 takes 50ms..500ms per fsync for 3s",
            ),
            (
                "disk",
                r#"node = "n1", read = "8ms", names = "1s""#,
                &[],
                "the disk of n1 takes 8ms per read and takes 1s to open, rename or remove a file",
            ),
            (
                "disk",
                r#"node = "n1", error = "eio", share = 0.5"#,
                &[],
                "the disk of n1 fails (eio) in 50 % of its calls",
            ),
            (
                "clock",
                r#"node = "leader", drift = -0.6, for = "6s""#,
                &[("leader", "n3")],
                "the clock of n3 runs 60 % too slowly for 6s",
            ),
            (
                "transfer",
                r#"to = "random(follower)""#,
                &[("random(follower)", "n2")],
                "an operator requests a leadership transfer to n2",
            ),
            (
                "member",
                r#"change = "remove", node = "leader", wait = "none""#,
                &[("leader", "n2")],
                "an operator requests the removal of n2",
            ),
            ("cut_clients", r#"node = "n1", way = "answers""#, &[], "all traffic is blocked from n1 to clients"),
            (
                "reset_clients",
                r#"node = "n1", for = "2s""#,
                &[],
                "connections are reset between clients and n1, and the reset goes unnoticed for 2s",
            ),
            ("other", r#"a = 1"#, &[], "the scenario runs the step `other` (a = 1)"),
            (
                "other",
                r#"node = "leader""#,
                &[("leader", "n2")],
                r#"the scenario runs the step `other` on n2 (node = "leader")"#,
            ),
        ] {
            assert_eq!(in_words(verb, arguments, chosen), told);
        }
    }
}
