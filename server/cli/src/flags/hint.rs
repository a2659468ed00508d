//! Suggests what the user may have meant by an unknown flag.

use super::removed;
use super::table::{Effect, Flag};

/// A flag name that is more edits away than this is not suggested.
const EDITS_MAX: usize = 3;

/// Advice about the unknown flag `name`.
pub(super) fn advice(name: &str) -> String {
    if let Some(rest) = name.strip_prefix("experimental-") {
        return match Flag::find(rest) {
            Some(_) => format!("etcd 3.7 has no experimental flags: use --{rest}"),
            None => "etcd 3.7 has no experimental flags: remove it".into(),
        };
    }
    match (removed::find(name).map(|flag| flag.effect), nearest(name)) {
        (Some(Effect::Noop(why)), _) => why.into(),
        (_, Some(known)) => format!("did you mean --{known}?"),
        _ => "see --help for the list".into(),
    }
}

fn nearest(name: &str) -> Option<&'static str> {
    let names = Flag::all().map(|flag| flag.name);
    let (edits, known) = names.map(|known| (edits(name, known), known)).min()?;
    (edits <= EDITS_MAX && edits * 2 < name.len()).then_some(known)
}

/// The Levenshtein distance.
fn edits(one: &str, two: &str) -> usize {
    let (one, two) = (one.as_bytes(), two.as_bytes());
    let mut row: Vec<usize> = (0..=two.len()).collect();
    for (i, a) in one.iter().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, b) in two.iter().enumerate() {
            let cost = diagonal + usize::from(a != b);
            diagonal = row[j + 1];
            row[j + 1] = cost.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[two.len()]
}
