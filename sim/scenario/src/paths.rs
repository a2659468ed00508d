//! Matrix parameters that name any value of a file by its path, such as `net.latency` or `step.outage.down`.
//!
//! The file is read once for each combination of their values, with those values in place. A value is therefore validated exactly as
//! if the file had it. `--set` on the command line is a section at the end of the text, which is merged into the matrix.

use crate::field::quote;
use crate::flags::{self, Section, with_underscores};
use crate::matrix::CELLS_MAX;
use crate::problem::{Problem, Source, unknown};
use crate::renamed::KEYS;
use crate::step::step_ids;
use crate::tree::{Entry, Node, Tree};
use std::collections::BTreeMap;

/// The name of the section with the values of the command line, and of their file in error messages.
pub(crate) const OVERRIDES: &str = "--set";
/// The text before that section's entries.
pub(crate) const OVERRIDES_HEADER: &str = "\n[\"--set\"]\n";
/// The sections that are tables, and those that are arrays of tables. Any other path begins in `[cluster]`.
const TABLES: [&str; 3] = ["cluster", "run", "swarm"];
const ARRAYS: [&str; 3] = ["client", "step", "expect"];

/// Returns the text of a scenario in which each key has the given values. A key is a matrix parameter, a setting or a path.
///
/// The values are separated by commas, and written as in a file, except that a string needs no quotes. Several values of a key form a
/// matrix parameter. Errors are reported when the text is parsed.
pub fn with_overrides(text: &str, overrides: &[(String, String)]) -> String {
    if overrides.is_empty() {
        return text.to_owned();
    }
    let mut keys = Vec::new();
    let mut values = BTreeMap::<&str, Vec<String>>::new();
    for (key, written) in overrides {
        keys.extend((!values.contains_key(key.as_str())).then_some(key.as_str()));
        values.entry(key).or_default().extend(split_list(written).into_iter().map(|value| literal(key, value)));
    }
    let lines = keys.into_iter().map(|key| format!("{} = [{}]\n", quote(key), values[key].join(", ")));
    format!("{text}{OVERRIDES_HEADER}{}", lines.collect::<String>())
}

/// Splits at the commas that are outside quotes, lists and tables.
pub fn split_list(text: &str) -> Vec<&str> {
    let mut depth = 0;
    let mut quote = None;
    let separates = |c: char| {
        match (quote, c) {
            (Some(open), _) if open == c => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '[' | '{' | '(') => depth += 1,
            (None, ']' | '}' | ')') => depth -= 1,
            _ => {}
        }
        c == ',' && depth == 0 && quote.is_none()
    };
    text.split(separates).map(str::trim).collect()
}

fn literal(key: &str, value: &str) -> String {
    // The file's expressions expect a number.
    if let Some(milliseconds) = flags::timing::in_milliseconds(key, value) {
        return milliseconds.to_string();
    }
    // A release looks like a number.
    let is_release = key.ends_with("release") || key.ends_with(".to") || key.ends_with(".from");
    match toml::de::DeValue::parse(value) {
        Ok(parsed) if !(parsed.get_ref().is_float() && is_release) => value.to_owned(),
        _ => quote(value),
    }
}

pub(crate) fn is_path(name: &str) -> bool {
    name.contains('.')
}

/// Whether a matrix parameter with this name is a setting of `[cluster]`.
fn is_setting(name: &str) -> bool {
    flags::is_key(name) || flags::find(name).is_some()
}

/// Returns the file's tree for each combination of the values of its paths. The last path changes fastest.
pub(crate) fn variants(source: &Source, mut root: Node) -> Result<Vec<Node>, Vec<Problem>> {
    merge_parameters(source, &mut root).map_err(|problem| vec![problem])?;
    let parameters = root.entry("matrix").map_or(Vec::new(), |matrix| matrix.value.entries().to_vec());
    let mut variants = vec![root];
    for entry in parameters.iter().filter(|entry| is_path(&entry.key)) {
        // The reader of the matrix reports a parameter without a list of values, and too many cells.
        let Tree::List(values) = &entry.value.tree else { continue };
        if values.is_empty() || CELLS_MAX < variants.len() * values.len() {
            continue;
        }
        let with_value = |root: &Node, value: &Node| {
            let mut root = root.clone();
            assign(&mut root, Entry { value: value.clone(), ..entry.clone() }).map(|()| root)
        };
        let combined = variants.iter().flat_map(|root| values.iter().map(|value| with_value(root, value)));
        let combined: Result<_, String> = combined.collect();
        variants = combined.map_err(|message| vec![source.problem(entry.key_span.clone(), message)])?;
    }
    Ok(variants)
}

/// Makes `[matrix]` a flat table that includes the overrides.
fn merge_parameters(source: &Source, root: &mut Node) -> Result<(), Problem> {
    let overrides = take(root, |key| key == OVERRIDES);
    let mut parameters = Vec::new();
    match root.entry("matrix").map(|matrix| &matrix.value) {
        Some(matrix @ Node { tree: Tree::Table(_), .. }) => flatten("", matrix, &mut parameters),
        None if overrides.is_some() => {}
        _ => return Ok(()),
    }
    for entry in parameters.iter_mut().filter(|entry| is_path(&entry.key)) {
        normalize(root, entry);
    }
    for mut entry in overrides.iter().flat_map(|section| section.value.entries()).cloned() {
        normalize(root, &mut entry);
        let name = |entry: &Entry| with_underscores(KEYS.current(&entry.key));
        match parameters.iter_mut().find(|known| name(known) == name(&entry)) {
            Some(known) => known.value = entry.value,
            None if is_path(&entry.key) || is_setting(&entry.key) => parameters.push(entry),
            None => return Err(source.problem(entry.key_span, unknown_key(&entry.key, &parameters))),
        }
    }
    let span = overrides.map_or(0..0, |section| section.key_span);
    child(root, "matrix", &span).tree = Tree::Table(parameters);
    Ok(())
}

fn unknown_key(key: &str, parameters: &[Entry]) -> String {
    let parameter = crate::nearest(key, parameters.iter().map(|entry| entry.key.as_str()));
    let advice = match parameter.or_else(|| flags::nearest_setting(key)) {
        Some(near) => format!("did you mean \"{near}\"?"),
        None => "use a key of [cluster], a matrix parameter, or a path such as step.ID.for".to_owned(),
    };
    flags::not_simulated(key).unwrap_or(format!("unknown key \"{key}\": {advice}"))
}

/// TOML reads `net.latency = […]` as nested tables.
fn flatten(prefix: &str, table: &Node, into: &mut Vec<Entry>) {
    for entry in table.entries() {
        let key = format!("{prefix}{}", entry.key);
        match entry.value.entries() {
            [] => into.push(Entry { key, ..entry.clone() }),
            _ => flatten(&format!("{key}."), &entry.value, into),
        }
    }
}

/// Gives a parameter its shortest name. A plain setting then becomes an ordinary parameter, which expressions can read, and replaces
/// its value in `[cluster]`.
fn normalize(root: &mut Node, entry: &mut Entry) {
    let name = entry.key.strip_prefix("cluster.").unwrap_or(&entry.key).to_owned();
    let is_plain = |value: &Node| !matches!(value.tree, Tree::List(_) | Tree::Table(_));
    let are_plain = matches!(&entry.value.tree, Tree::List(values) if values.iter().all(is_plain));
    if is_path(&name) {
        entry.key = name;
    } else if is_setting(&name) && (!are_plain || flags::TABLE_KEYS.contains(&name.as_str())) {
        entry.key = format!("cluster.{name}");
    } else if is_setting(&name) {
        let cluster = child(root, "cluster", &entry.key_span);
        let written = cluster.clone();
        let section = Section(&written);
        let own = with_underscores(&name);
        let is_same = |key: &str| with_underscores(key) == own || section.key_of(key) == section.key_of(&name);
        take(cluster, |key| is_same(key) && section.overlap(key, &name));
        entry.key = name;
    }
}

/// Puts the value of `entry` at the path that its key names.
fn assign(root: &mut Node, entry: Entry) -> Result<(), String> {
    let (first, rest) = entry.key.split_once('.').expect("a path has a dot");
    let (table, path) = match first {
        _ if ARRAYS.contains(&first) => item(root, first, rest)?,
        "seeds" => return Err("all cells share their seeds: choose them with --seeds, or in [seeds]".to_owned()),
        _ if TABLES.contains(&first) => (child(root, first, &entry.key_span), rest),
        _ => (child(root, "cluster", &entry.key_span), entry.key.as_str()),
    };
    let mut node = table;
    for key in path.split('.') {
        if !matches!(node.tree, Tree::Table(_)) {
            return Err(format!(
                "the value before `{key}` is {}, not a table: set that value as a whole",
                node.found()
            ));
        }
        node = child(node, key, &entry.key_span);
    }
    *node = entry.value;
    Ok(())
}

/// Returns the client group, step or expectation whose ID begins `path`, and the rest of the path.
fn item<'r, 'p>(root: &'r mut Node, section: &str, path: &'p str) -> Result<(&'r mut Node, &'p str), String> {
    let Tree::List(items) = &mut child(root, section, &(0..0)).tree else {
        return Err(format!("the file has no [[{section}]]"));
    };
    let id = |item: &Node| match item.entry("id").map(|id| &id.value.tree) {
        Some(Tree::Text(id)) => id.clone(),
        _ => String::new(),
    };
    let ids = if section == "step" { step_ids(items) } else { items.iter().map(id).collect() };
    let rests =
        ids.iter().enumerate().filter_map(|(place, id)| Some((path.strip_prefix(id)?.strip_prefix('.')?, place)));
    match (rests.min_by_key(|(rest, _)| rest.len()), path.split_once('.')) {
        (Some((rest, place)), _) => Ok((&mut items[place], rest)),
        (None, Some((id, _))) => Err(unknown(&format!("{section} ID"), id, ids.iter().map(String::as_str))),
        (None, None) => Err(format!("write {section}.ID.KEY, with one of these IDs: {}", ids.join(", "))),
    }
}

/// Returns the value of `key`, which is created as an empty table if it is missing.
fn child<'n>(table: &'n mut Node, key: &str, span: &std::ops::Range<usize>) -> &'n mut Node {
    let Tree::Table(entries) = &mut table.tree else { unreachable!("the caller has checked the type") };
    let place = entries.iter().position(|entry| KEYS.current(&entry.key) == KEYS.current(key)).unwrap_or_else(|| {
        let value = Node { span: span.clone(), tree: Tree::Table(Vec::new()) };
        entries.push(Entry { key: key.to_owned(), key_span: span.clone(), value });
        entries.len() - 1
    });
    &mut entries[place].value
}

/// Removes the first entry with a wanted key.
fn take(table: &mut Node, is_wanted: impl Fn(&str) -> bool) -> Option<Entry> {
    let Tree::Table(entries) = &mut table.tree else { return None };
    entries.iter().position(|entry| is_wanted(&entry.key)).map(|place| entries.remove(place))
}
