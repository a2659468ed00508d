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
    let (edits, known) = names.map(|known| (strsim::levenshtein(name, known), known)).min()?;
    (edits <= EDITS_MAX && edits * 2 < name.len()).then_some(known)
}
