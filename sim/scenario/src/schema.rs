//! Generates a JSON Schema of the scenario language, which editors use for completion, key descriptions and validation.
//!
//! The schema is built from the same definitions as the parser and the reference, so a new key appears in all three. It
//! uses draft 7, the version that TOML editors support. Each type describes its values in `Field::schema`, and
//! frequently used schemas become named definitions.
//!
//! The schema does not cover the grammar of expressions or constraints that involve several parts of a file, such as
//! names and limits that depend on each other. `lint` may therefore reject a file that the schema accepts. If the
//! schema rejects a file that `lint` accepts, that is a bug.

use crate::client::ClientKnobs;
use crate::cluster::Cluster;
use crate::defaults::check_names;
use crate::expect::KINDS;
use crate::field::{Bytes, Field, Share, Spread};
use crate::flags::table::FLAGS;
use crate::flags::with_underscores;
use crate::problem::Source;
use crate::renamed::{KEYS, PROBES, current_entry};
use crate::scenario::VERSION;
use crate::section::KeyDoc;
use crate::select::{Link, Messages, Selector};
use crate::step::Repeat;
use crate::swarm::Swarm;
use crate::time::Nanos;
use crate::tree::{self, Node, Tree};
use crate::verb::{self, VerbDoc};
use serde_json::{Map, Value, json};

/// Returns the schema as the text of the `schema.json` file.
pub fn text() -> String {
    format!("{:#}\n", schema())
}

/// The schema of scenario files.
pub fn schema() -> Value {
    let mut schema = root();
    let definitions = definitions();
    refer(&mut schema, &definitions);
    let definitions = definitions.into_iter().map(|(name, value)| (name.to_owned(), value));
    schema["definitions"] = Value::Object(definitions.collect());
    schema
}

/// Returns the frequently used schemas with their names. No definition contains another.
fn definitions() -> Vec<(&'static str, Value)> {
    vec![
        ("whole", u64::schema()),
        ("number", f64::schema()),
        ("duration", Nanos::schema()),
        ("share", Share::schema()),
        ("size", Bytes::schema()),
        ("switch", bool::schema()),
        ("numbers", Spread::<f64>::schema()),
        ("durations", Spread::<Nanos>::schema()),
        ("sizes", Spread::<Bytes>::schema()),
        ("selector", Selector::schema()),
        ("link", Link::schema()),
        ("messages", Messages::schema()),
        ("expression", expression()),
        ("event", event()),
        ("cell", cell()),
    ]
}

/// Replaces every occurrence of a definition with a `$ref` to it.
fn refer(value: &mut Value, definitions: &[(&str, Value)]) {
    if let Some((name, _)) = definitions.iter().find(|(_, defined)| defined == value) {
        *value = json!({ "$ref": format!("#/definitions/{name}") });
        return;
    }
    match value {
        Value::Object(keys) => keys.values_mut().for_each(|value| refer(value, definitions)),
        Value::Array(items) => items.iter_mut().for_each(|item| refer(item, definitions)),
        _ => {}
    }
}

fn root() -> Value {
    let mut root = table(vec![
        ("scn", "The version of the scenario language.", json!({ "enum": Vec::from_iter(1..=VERSION) })),
        ("name", "The scenario's name: the file name without `.toml`.", name()),
        ("about", "What the scenario does and checks.", json!({ "type": "string" })),
        ("opt_out", "Default expectations and built-in checks to disable.", {
            let old = PROBES.pairs.iter().map(|(old, _)| *old);
            let word = json!({ "enum": check_names().map(|name| PROBES.current(name)).chain(old).collect::<Vec<_>>() });
            json!({ "anyOf": [word, { "type": "array", "items": word }] })
        }),
        ("cluster", "The members' configuration and their simulated network, disks and clocks.", cluster()),
        ("matrix", "Parameters with lists of values. Each combination of values is a cell.", matrix()),
        ("seeds", "The seeds to run in each cell.", seeds()),
        ("run", "The duration of a run.", run()),
        ("swarm", "Random faults to inject in addition to the steps.", Swarm::schema()),
        ("client", "The workload. Each entry is a group of identical clients.", list(&client())),
        ("step", "The faults and operations to run, each with a trigger.", list(&step())),
        ("expect", "The expectations that the runs must satisfy.", list(&expect())),
    ]);
    root["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    root["title"] = json!("Evenkeel simulator scenario");
    root["required"] = json!(["scn", "name"]);
    root
}

/// Returns the schema of the keys of `[cluster]`, and of the server's flags in both spellings.
fn cluster() -> Value {
    let mut cluster = Cluster::schema();
    for flag in FLAGS {
        let own = flag.schema();
        let doc = format!("The server's flag --{}. It sets {}.", flag.name, flag.keys());
        cluster["properties"][flag.name] = described(&doc, own.clone());
        let key = &mut cluster["properties"][with_underscores(flag.name)];
        match key.get_mut("allOf") {
            Some(values) => *values = json!([own]),
            None => *key = described(&doc, own),
        }
    }
    cluster
}

fn matrix() -> Value {
    let values = json!({ "type": "array", "minItems": 1, "items": { "type": ["string", "boolean", "number"] } });
    let any_values = json!({ "type": "array", "minItems": 1 });
    let paths = json!({ "type": "object", "additionalProperties": { "anyOf": [any_values, { "type": "object" }] } });
    let others = json!({ "anyOf": [values, paths] });
    json!({ "type": "object", "patternProperties": { r"\.": any_values }, "additionalProperties": others })
}

fn seeds() -> Value {
    let mut seeds = table(vec![
        ("count", "The number of seeds to run in each cell.", json!({ "type": "integer", "minimum": 1 })),
        ("first", "The first seed.", json!({ "type": "integer", "minimum": 0, "default": 0 })),
    ]);
    seeds["required"] = json!(["count"]);
    seeds
}

fn run() -> Value {
    let mut run = table(vec![
        ("for", "The duration of a run, in simulated time.", Nanos::schema()),
        ("settle", "Ends a run early, this long after `quiesce`, once no expectation is pending.", Nanos::schema()),
    ]);
    run["required"] = json!(["for"]);
    run
}

fn client() -> Value {
    let mut client = object(&ClientKnobs::keys());
    client["properties"]["id"] = described("The ID by which expressions refer to this group.", name());
    client["required"] = json!(["id"]);
    client
}

/// Returns the schema of a step. It lists the keys of all actions, so that editors can complete them, and then
/// restricts the keys by action.
fn step() -> Value {
    let verbs = verb::docs();
    let common = [
        ("id", "The step's ID, which names its events and labels its random choices.", name()),
        ("only", "Runs the step only in the matrix cells that satisfy this condition.", cell()),
        ("at", "Fires the step at this simulated time.", Nanos::schema()),
        ("after", "Fires the step after this event, action or step.", event()),
        ("when", "Fires the step when this condition becomes true or this event occurs.", expression()),
        ("delay", "With `after` or `when`: the delay between the trigger and the step.", Nanos::schema()),
        ("nth", "With `when`: the occurrence that fires the step, counted from 1.", u64::schema()),
        ("repeat", "Repeats the step.", Repeat::schema()),
        ("do", "The step's action.", json!({ "enum": verb::names().collect::<Vec<_>>() })),
    ];
    let names: Vec<&str> = common.iter().map(|(name, ..)| *name).collect();
    let mut step = table(common.to_vec());
    for key in verbs.iter().filter(|verb| verb.verb != BIND).flat_map(|verb| &verb.keys) {
        let known = &mut step["properties"][KEYS.current(key.key)];
        if known.is_null() {
            *known = json!({ "anyOf": [] });
        }
        let kinds = known["anyOf"].as_array_mut().expect("no key of a verb is common to all steps");
        if !kinds.contains(&key.schema) {
            kinds.push(key.schema.clone());
        }
    }
    step.as_object_mut().expect("it is an object").remove("additionalProperties");
    step["required"] = json!(["do"]);
    step["oneOf"] = json!([{ "required": ["at"] }, { "required": ["after"] }, { "required": ["when"] }]);
    step["dependencies"] = json!({ "nth": ["when"], "delay": { "not": { "required": ["at"] } } });
    step["allOf"] = verbs.iter().map(|verb| arguments(verb, &names)).collect();
    step
}

/// The action whose keys are names chosen by the scenario's author.
const BIND: &str = "bind";

/// Returns the conditional schema for the keys of one action.
fn arguments(verb: &VerbDoc, common: &[&str]) -> Value {
    let then = if verb.verb == BIND {
        let rest: Map<String, Value> = common.iter().map(|name| ((*name).to_owned(), json!(true))).collect();
        json!({ "properties": rest, "additionalProperties": Selector::schema() })
    } else {
        let mut own = object(&verb.keys);
        let keys = own.as_object_mut().expect("it is an object");
        keys.remove("additionalProperties");
        keys.remove("type");
        let mut names: Vec<&str> = common.to_vec();
        names.extend(verb.keys.iter().flat_map(|key| [KEYS.current(key.key), key.key]));
        names.dedup();
        own["propertyNames"] = json!({ "enum": names });
        own["description"] = json!(verb.doc);
        own
    };
    json!({ "if": { "properties": { "do": { "const": verb.verb } }, "required": ["do"] }, "then": then })
}

fn expect() -> Value {
    let mut expect = table(vec![
        ("id", "The expectation's name.", json!({ "type": "string" })),
        ("only", "Checks the expectation only in the matrix cells that satisfy this condition.", cell()),
        ("always", "A condition that must be true at every moment.", expression()),
        ("never", "A condition that must never be true.", expression()),
        ("within", "The time after each `after` event within which `that` must become true.", Nanos::schema()),
        ("after", "With `within`: the event that starts the timer.", event()),
        ("that", "With `within`: the condition that must become true.", expression()),
        ("at_end", "A condition that must be true at the end of the run.", expression()),
        ("sometimes", "A condition that must be true at some moment in at least one run.", expression()),
        (
            "sometimes_too",
            "With `sometimes`: further conditions, each checked in the same way.",
            json!({ "type": "array", "items": expression() }),
        ),
        ("ratio", "A condition that must be true at the end of a given fraction of the runs.", expression()),
        ("at_least", "With `ratio`: the minimum fraction.", share()),
        ("at_most", "With `ratio`: the maximum fraction.", share()),
        (
            "between",
            "With `ratio`: the minimum and the maximum fraction.",
            json!({ "type": "array", "items": share(), "minItems": 2, "maxItems": 2 }),
        ),
        ("across", "The matrix parameter whose values are compared.", name()),
        ("where", "With `across`: a condition that selects the cells to compare.", cell()),
        ("compare", "With `across`: the comparison that must be true.", expression()),
    ]);
    let one_of = |keys: &[&str]| -> Value { keys.iter().map(|key| json!({ "required": [key] })).collect() };
    expect["required"] = json!(["id"]);
    expect["oneOf"] = one_of(KINDS);
    expect["dependencies"] = json!({
        "within": ["after", "that"],
        "after": ["within"],
        "that": ["within"],
        "sometimes_too": ["sometimes"],
        "ratio": { "oneOf": one_of(&["at_least", "at_most", "between"]) },
        "at_least": ["ratio"],
        "at_most": ["ratio"],
        "between": ["ratio"],
        "across": ["compare"],
        "compare": ["across"],
        "where": ["across"],
    });
    expect
}

fn share() -> Value {
    <Share as crate::field::Scalar>::single()
}

fn name() -> Value {
    json!({ "type": "string", "minLength": 1 })
}

fn expression() -> Value {
    json!({ "type": "string", "minLength": 1, "title": "an expression: probes, events, comparisons" })
}

fn event() -> Value {
    json!({ "type": "string", "minLength": 1, "title": "an event, an action or a step ID" })
}

fn cell() -> Value {
    json!({ "type": "string", "minLength": 1, "title": "a condition on matrix parameters" })
}

fn list(items: &Value) -> Value {
    json!({ "type": "array", "items": items })
}

/// Returns the schema of a table whose keys are not declared with `section!`.
fn table(keys: Vec<(&str, &str, Value)>) -> Value {
    let properties = keys.into_iter().map(|(key, doc, schema)| (key.to_owned(), described(doc, schema)));
    json!({ "type": "object", "properties": Map::from_iter(properties), "additionalProperties": false })
}

/// Adds a description to a schema. Draft 7 ignores the siblings of a `$ref`, so the schema is wrapped in `allOf`.
fn described(doc: &str, schema: Value) -> Value {
    json!({ "description": doc, "allOf": [schema] })
}

/// Returns the schema of the old spelling of the key `current`.
pub(crate) fn deprecated(current: &str, schema: Value) -> Value {
    let mut schema = described(&format!("Deprecated: the old name of `{current}`."), schema);
    schema["deprecated"] = json!(true);
    schema
}

/// Returns the schema of a table that allows only these keys. A renamed key may have either spelling, but not both.
pub(crate) fn object(keys: &[KeyDoc]) -> Value {
    let properties = keys.iter().map(|key| {
        let mut schema = described(&key.doc, key.schema.clone());
        if let Some(default) = literal(&current_entry(key.key, &key.default).1) {
            schema["default"] = default;
        }
        (KEYS.current(key.key).to_owned(), schema)
    });
    let properties = Map::from_iter(properties);
    let mut object = json!({ "type": "object", "properties": properties, "additionalProperties": false });
    let mut needed = Vec::new();
    let mut spellings = Vec::new();
    for key in keys {
        let old = key.key;
        let current = KEYS.current(key.key);
        if old == current {
            needed.extend(key.needed.then_some(old));
            continue;
        }
        object["properties"][old] = deprecated(current, key.schema.clone());
        spellings.push(match key.needed {
            true => json!({ "oneOf": [{ "required": [current] }, { "required": [old] }] }),
            false => json!({ "not": { "required": [current, old] } }),
        });
    }
    if !spellings.is_empty() {
        object["allOf"] = json!(spellings);
    }
    if !needed.is_empty() {
        object["required"] = json!(needed);
    }
    object
}

/// Converts a TOML literal to JSON.
fn literal(text: &str) -> Option<Value> {
    let source = Source { file: String::new(), text: format!("value = {text}") };
    let root = tree::parse(&source).ok()?;
    let Tree::Table(entries) = root.tree else { return None };
    value(&entries.first()?.value)
}

fn value(node: &Node) -> Option<Value> {
    Some(match &node.tree {
        Tree::Text(text) => json!(text),
        Tree::Integer(number) => json!(number),
        Tree::Float(number) => json!(number),
        Tree::Bool(value) => json!(value),
        Tree::List(items) => Value::Array(items.iter().map(value).collect::<Option<_>>()?),
        Tree::Table(entries) => {
            let pairs = entries.iter().map(|entry| Some((entry.key.clone(), value(&entry.value)?)));
            Value::Object(pairs.collect::<Option<_>>()?)
        }
        Tree::Other => return None,
    })
}
