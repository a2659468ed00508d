//! Generates the reference of the scenario language (`REFERENCE.md`) from the definitions that the parser uses.

use crate::client::{ClientKnobs, Operation};
use crate::cluster::{Clock, Cluster, Disk, Net};
use crate::defaults::{DEFAULTS, RESOURCES, WHITE_BOX};
use crate::field::Word;
use crate::flags::table::FLAGS;
use crate::registry::{ArgKind, EVENTS, FUNCTIONS, PROBES};
use crate::renamed;
use crate::section::KeyDoc;
use crate::swarm::Swarm;
use crate::verb;
use std::fmt::Write;

/// The introduction, which covers the parts of the language that have no generated table.
const HEAD: &str = "# Scenario language reference

This file is generated from the code; do not edit it. For an introduction with examples, see
[Deterministic simulation testing](../../docs/testing/scenarios.md).

## File structure

A scenario is one TOML file. It starts with `scn = 2` (the language version), `name` and an optional `about`. The
optional `opt_out` lists the default expectations and built-in checks to disable. It also accepts a check under the name
that its failure prints. A file with `scn = 1` differs only in that `indirect_paths` is false by default. The sections are:

| Section | Contents |
|---|---|
| `[cluster]` | The members' configuration and their simulated network, disks and clocks |
| `[matrix]` | Parameters, each with a list of values. Every combination of values is a *cell* |
| `[seeds]` | The number of seeds to run in each cell (`count`) and the first seed (`first`) |
| `[run]` | The duration of a run (`for`) and an optional early end (`settle`) |
| `[swarm]` | Random faults to inject in addition to the steps |
| `[[client]]` | Any number of client groups, each with an `id` and a workload |
| `[[step]]` | Any number of faults and operations, each with a trigger |
| `[[expect]]` | Any number of expectations |

A matrix parameter that has the name of a `[cluster]` key or of a [server flag](#server-flags) also sets it. A name with
dots is the path of any other value, and replaces the one in the file: `net.latency`, `run.for`, `client.ID.rate`, `step.ID.for` or
`expect.ID.within`. A step without an `id` has the name of its action and a number, such as `restart1`.

With `settle`, a run ends that long after `quiesce` and the last start of a member. It continues while an expectation is still waiting
for its condition, or a voter has not yet served a write or a read that clients have tried since `quiesce`.

## Random values

A value can be a range such as `\"1ms..20ms\"`, which includes both ends, or a choice such as `[a, b]`. The simulator
picks one value per seed and uses it in every cell. If a key's description says \"sampled for each …\", a range is
instead sampled repeatedly during the run, and a choice of ranges picks one range per seed.

## Steps

A step has one trigger, and an action in `do` with that action's keys. The triggers are:

- `at`: a simulated time.
- `after`: an event, an action or a step ID, with an optional `delay`.
- `when`: a condition or an event, with an optional `nth` and `delay`.

A step can also have an `id`, a `repeat = { every, times }`, and an `only` condition that restricts it to some cells. A
fault without `for` lasts until `quiesce`.

## Selectors and links

A selector chooses members: `n1`, `leader`, `follower`, `followers`, `others`, `all`, `any`, `random(2)`,
`random(follower)`, `minority`, `self`, a site, `site(leader)`, a name defined by `bind`, or a list of selectors such as `n1, n2`.

A link is `a -> b` for one direction, or `a <-> b` or `a -/- b` for both directions, where `a` and `b` are selectors. To vary a link
by cell, set `link.by` to a matrix parameter and add one `link.VALUE` key for each value of that parameter.

## Expectations

An expectation has an `id`, an optional `only` condition, and exactly one of these kinds:

- `always`, `never` or `at_end`.
- `within`, with `after` and `that`.
- `sometimes`, with an optional `sometimes_too`.
- `ratio`, with one of `at_least`, `at_most` and `between`.
- `across`, with `compare` and an optional `where`.

An expectation that has the name of a default expectation replaces it.

An expectation is reported as `NEVER TESTED` if it passed vacuously in every run: its condition never applied, its step
affected no member, the run never had its member or its time window, or the number that it bounds never reached a tenth of
the bound (rounded down for a count). A duration only needs to have been measured. `--strict` makes this a failure.

With fewer seeds than the file asks for, a `sometimes`, `ratio` or `across` expectation is reported as `undecided` unless
the runs are conclusive. That is not a failure.

## Expressions

The operators, from lowest to highest precedence, are:

1. `unless`, `while`, `during`
2. `||`
3. `&&`
4. Comparisons, `in [..]`, `subset`
5. `+`, `-`
6. `*`, `/`
7. `!`, unary minus
8. `in 10s..60s` (a time window), `from EVENT`, `on SELECTOR`

Expressions can refer by name to matrix parameters and to basic cluster settings, such as `nodes` and `tick`. In a
comparison between cells, a label in each function selects the cells by their value of the `across` parameter, as in
`p50(true: time_to(leader) from restart)`.

`while` and `during` restrict a condition to the time in which another condition is true or a step is in progress:
`log_match while cut1`, `max_unavail(w) < 1s during cut1`, `fault.kill during roll`. To define any other period, use a
`mark` step with `for`.
";

/// The introduction to the table of the server's flags.
const SERVER_FLAGS: &str = "
## Server flags

`[cluster]` and `[matrix]` accept these flags of the server, with hyphens or underscores. A file must not have both a flag
and a key that it sets. Cells and expressions spell a matrix parameter with underscores. The simulator does not model the
server's other flags.

| Flag | Sets | Values, if they differ from those of the key |
|---|---|---|";

/// The introduction to the table of renamed names.
const OLD_NAMES: &str = "
## Old names

Releases 0.1.0 and 0.2.0 used the names below. They still work and give the same runs, but a table must not set both the
old and the current name of a key.

The event log, the labels of random decisions and the signatures of failures keep the old names, so that recorded runs
keep their hashes. In particular, a failed durability check is reported as `ledger`, and an expectation needs that ID to
replace the check.

| Kind | Old name | Current name |
|---|---|---|";

/// Returns the reference as Markdown: all sections, actions, probes, events, functions and default expectations.
pub fn markdown() -> String {
    let mut out = HEAD.to_owned();
    let sections = [
        ("cluster", Cluster::keys()),
        ("cluster.net", Net::keys()),
        ("cluster.disk", Disk::keys()),
        ("cluster.clock", Clock::keys()),
        ("client", ClientKnobs::keys()),
        ("swarm", Swarm::keys()),
    ];
    for (name, keys) in sections {
        put(&mut out, &format!("\n## `[{name}]`"));
        key_table(&mut out, &keys);
        if name == "client" {
            put(&mut out, "\n### Keys of `mix`\n\n| Key | Meaning |\n|---|---|");
            for ((name, _), doc) in Operation::ALL.iter().zip(Operation::DOCS) {
                put(&mut out, &format!("| `{name}` |{doc} |"));
            }
            put(&mut out, &format!("\n### Operations\n\n{}", crate::ops::GRAMMAR));
        }
    }
    put(&mut out, SERVER_FLAGS);
    for flag in FLAGS {
        put(&mut out, &format!("| `{}` | {} | {} |", flag.name, flag.keys(), flag.values));
    }
    put(&mut out, "\n## Step actions");
    for verb in verb::docs() {
        put(&mut out, &format!("\n### `{}`\n\n{}", verb.verb, verb.doc));
        if !verb.keys.is_empty() {
            key_table(&mut out, &verb.keys);
        }
    }
    put(&mut out, "\n## Probes\n\n| Probe | Result | Meaning |\n|---|---|---|");
    for probe in PROBES {
        let args: Vec<&str> = probe.args.iter().map(argument).collect();
        let args = if args.is_empty() { String::new() } else { format!("({})", args.join(", ")) };
        let values: Vec<String> = probe.values.iter().map(|value| format!("`'{value}'`")).collect();
        let gives = if values.is_empty() { probe.kind.words().to_owned() } else { values.join(" ") };
        put(&mut out, &format!("| `{}{args}` | {gives} | {} |", renamed::PROBES.current(probe.name), probe.doc));
    }
    put(&mut out, "\n## Events\n\n| Event | Meaning |\n|---|---|");
    for event in EVENTS {
        let step = if event.of_step { "STEP." } else { "" };
        put(&mut out, &format!("| `{step}{}` | {} |", renamed::EVENTS.current(event.name), event.doc));
    }
    put(&mut out, "\n## Functions\n\n| Function | Meaning |\n|---|---|");
    for (name, _, doc) in FUNCTIONS {
        put(&mut out, &format!("| `{name}` | {doc} |"));
    }
    put(&mut out, "\n## Default expectations\n\n| Name | Expectation | Meaning |\n|---|---|---|");
    for default in DEFAULTS {
        let [name, text] = [default.name, default.text].map(|name| renamed::PROBES.current(name));
        put(&mut out, &format!("| `{name}` | {} `{text}` | {} |", default.kind, default.doc));
    }
    put(
        &mut out,
        &format!(
            "| `{RESOURCES}` | | Members keep their limits, and release all resources after the clients have left. |"
        ),
    );
    let inside: Vec<String> = DEFAULTS
        .iter()
        .filter(|default| default.inside)
        .map(|default| format!("`{}`", renamed::PROBES.current(default.name)))
        .chain([format!("`{RESOURCES}`")])
        .collect();
    put(
        &mut out,
        &format!(
            "| `{WHITE_BOX}` | | In `opt_out`, disables all checks that inspect the members' internal state: {}. |",
            inside.join(", ")
        ),
    );
    put(&mut out, OLD_NAMES);
    for names in renamed::ALL {
        for (old, current) in names.pairs {
            put(&mut out, &format!("| {} | `{old}` | `{current}` |", names.kind));
        }
    }
    out
}

fn argument(kind: &ArgKind) -> &'static str {
    match kind {
        ArgKind::Nodes => "members",
        ArgKind::Clients => "client",
        ArgKind::Word(words) | ArgKind::NeededWord(words) => words.first().copied().unwrap_or_default(),
    }
}

fn key_table(out: &mut String, keys: &[KeyDoc]) {
    put(out, "\n| Key | Value | Default | Meaning |\n|---|---|---|---|");
    for key in keys {
        let (name, default) = renamed::current_entry(key.key, &key.default);
        let default = match (key.needed, default.as_str()) {
            (true, _) => "*required*".to_owned(),
            (false, "") => String::new(),
            (false, default) => format!("`{default}`"),
        };
        put(out, &format!("| `{name}` | {} | {default} | {} |", key.kind, key.doc));
    }
}

fn put(out: &mut String, text: &str) {
    writeln!(out, "{text}").expect("writing to a String cannot fail");
}
