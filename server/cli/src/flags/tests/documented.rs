//! Tests that the documentation lists every flag and feature gate under the heading that matches its effect.

use crate::flags::gates::GATES;
use crate::flags::table::{Effect, Flag};

const PAGE: &str = include_str!("../../../../../docs/etcd.md");

fn is_under(heading: &str, word: &str) -> bool {
    let section = PAGE.split("\n#").find(|section| section.starts_with(&format!("## {heading}\n"))).expect(heading);
    section.contains(&format!("`{word}`"))
}

#[test]
fn no_flag_and_no_gate_is_left_out() {
    for flag in Flag::all() {
        let headings = ["Same", "Different", "Without effect", "Only in Evenkeel"];
        let found = headings.map(|heading| is_under(heading, &format!("--{}", flag.name)));
        let is_listed = match flag.effect {
            Effect::Used => found[0] != found[1],
            Effect::Noop(_) => found[2],
            Effect::Own => found[3],
        };
        assert!(is_listed, "--{} ({:?}) needs its one place in docs/etcd.md", flag.name, flag.effect);
    }
    for (gate, .., idle) in GATES {
        assert!(is_under(if idle.is_some() { "Without effect" } else { "Different" }, gate), "{gate}");
    }
}
