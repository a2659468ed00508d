//! Checks that the modules of a crate import only from the layers below their own.

use super::{Source, check};

/// The layers of a crate, from the top. Each layer lists its top-level modules. A module may import from the layers
/// below its own, but not from those above or from another module of the same layer.
type Layers = &'static [&'static [&'static str]];

const BENCH_LAYERS: Layers = &[
    &["main"],
    &["suite"],
    &["modes"],
    &["report"],
    &["measure"],
    &["cluster"],
    &["options"],
    &["client"],
    &["error"],
];

const CLI_LAYERS: Layers = &[
    &["lib"],
    &["server", "commands"],
    &["discovery", "import_staging", "logging"],
    &["process"],
    &["cli"],
    &["flags"],
];

const SERVER_LAYERS: Layers = &[
    &["lib"],
    &["old_paths"],
    &["data_dir"],
    &["etcd_data"],
    &["restore"],
    &["boot"],
    &["offline"],
    &["ports", "proxy"],
    &["service", "pipeline"],
    &["leader", "integrity"],
    &["cluster"],
    &["peers"],
    &["watch", "disk"],
    &["consensus"],
    &["state", "transport"],
    &["member"],
    &["metrics", "util"],
    &["env"],
    &["config"],
    &["error", "release"],
];

const ARCHIVE_LAYERS: Layers = &[
    &["lib"],
    &["agent", "reader", "undo"],
    &["expiry", "history"],
    &["catalog"],
    &["archive"],
    &["format", "env"],
    &["error"],
];

const SIM_TOOLS_LAYERS: Layers =
    &[&["lib"], &["cli"], &["report"], &["search"], &["triage"], &["runner"], &["generate"]];
const SIM_ENGINE_LAYERS: Layers =
    &[&["lib"], &["run"], &["nemesis"], &["workload", "program"], &["cluster"], &["observe"], &["env"]];
const SIM_BASE_LAYERS: Layers = &[&["lib"], &["catalog"], &["record"], &["os"], &["error"]];

/// The crates that have layers: the source directory, its layers, and the file that describes them.
const LAYERED_CRATES: &[(&str, Layers, &str)] = &[
    ("server/archive/src/", ARCHIVE_LAYERS, "server/archive/src/lib.rs"),
    ("server/bench/src/", BENCH_LAYERS, "server/bench/src/main.rs"),
    ("server/cli/src/", CLI_LAYERS, "server/cli/src/lib.rs"),
    ("server/lib/src/", SERVER_LAYERS, "ARCHITECTURE.md"),
    ("sim/tools/src/", SIM_TOOLS_LAYERS, "sim/tools/src/lib.rs"),
    ("sim/engine/src/", SIM_ENGINE_LAYERS, "sim/engine/src/lib.rs"),
    ("sim/base/src/", SIM_BASE_LAYERS, "sim/base/src/lib.rs"),
];

/// The re-exports with which `env` keeps the released paths of items that have moved to a higher layer.
const OLD_PATHS: &[(&str, &str)] = &[
    ("server/lib/src/env/old_paths.rs", "pub use crate::metrics::"),
    ("server/lib/src/env/old_paths.rs", "pub use crate::member::failpoints::"),
    ("server/lib/src/env/real/mod.rs", "pub use crate::ports::peers::RealNetwork;"),
];

fn layer_of(layers: Layers, module: &str) -> Option<usize> {
    layers.iter().position(|modules| modules.contains(&module))
}

/// Reports every path from the crate's root that does not lead to a lower layer. Unit tests are exempt.
fn imports_that_do_not_run_down(source: &Source, report: &mut dyn FnMut(usize, &str)) {
    let layered = LAYERED_CRATES
        .iter()
        .find_map(|&(directory, layers, document)| Some((source.path.strip_prefix(directory)?, layers, document)));
    let Some((path, layers, document)) = layered.filter(|_| !source.is_test) else { return };
    let module: Vec<&str> = path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
    let importer = module[0];
    let Some(own) = layer_of(layers, importer) else {
        return report(1, &format!("this file is in no layer: move it, or add `{importer}` here and in {document}"));
    };
    let roots = ["crate::".to_owned(), "super::".repeat(module.len())];
    let is_old_path = |line: &str| OLD_PATHS.iter().any(|(file, text)| *file == source.path && line.contains(text));
    for (number, line) in source.production().filter(|(_, line)| !is_old_path(line)) {
        for after in roots.iter().flat_map(|root| line.split(root.as_str()).skip(1)) {
            // The name is empty for `crate::{` and `crate::*`, which hide the imported module.
            let imported = after.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
            if imported != importer && layer_of(layers, imported).is_none_or(|layer| layer <= own) {
                report(number, &format!("`{importer}` may import only from the layers below it: see {document}"));
            }
        }
    }
}

#[test]
fn imports_run_down() {
    check(imports_that_do_not_run_down);
}

#[test]
fn an_import_that_runs_up_is_found_however_it_is_written() {
    for (path, text, is_found) in [
        ("server/lib/src/disk/log.rs", "use crate::state::State;", false),
        ("server/lib/src/disk/log.rs", "use super::stored::Stored;", false),
        ("server/lib/src/disk/log.rs", "#[cfg(test)]\nmod tests {\n    use crate::serve;\n}", false),
        ("server/lib/src/disk/log.rs", "use crate::pipeline::Parts;", true),
        ("server/lib/src/disk/log.rs", "let x = crate::env::f(crate::leader::g());", true),
        ("server/lib/src/disk/log.rs", "use crate::{leader, state};", true),
        ("server/lib/src/disk/log.rs", "use crate::Server;", true),
        ("server/lib/src/disk/log.rs", "use super::super::leader;", true),
        ("server/lib/src/disk/mod.rs", "use super::leader;", true),
        ("server/lib/src/disk/mod.rs", "#[cfg(test)]\nmod tests;\nuse crate::leader;", true),
        ("server/lib/src/service/kv.rs", "use crate::pipeline::Parts;", true),
        ("server/lib/src/pipeline/log.rs", "use crate::service::Parts;", true),
        ("server/lib/src/env/old_paths.rs", "pub use crate::member::Context;", true),
        ("server/cli/src/logging/mod.rs", "use crate::process::program;", false),
        ("server/cli/src/process/mod.rs", "use crate::logging;", true),
        ("server/bench/src/options/mod.rs", "use crate::modes::floods;", true),
        ("server/lib/src/misc.rs", "", true),
        ("sim/tools/src/cli/commands/run.rs", "use crate::runner::plan::Plan;", false),
        ("sim/tools/src/triage/shrink/mod.rs", "use crate::cli::args::Parallel;", true),
        ("sim/tools/src/generate/load.rs", "use crate::run::lifecycle;", true),
        ("sim/engine/src/env/disk.rs", "use crate::config::Config;", true),
        ("sim/engine/src/world.rs", "", true),
        ("sim/check/src/raft.rs", "use crate::Violation;", false),
    ] {
        let source = Source { path: path.into(), text: text.into(), is_test: false };
        let mut found = false;
        imports_that_do_not_run_down(&source, &mut |_, _| found = true);
        assert_eq!(found, is_found, "{path}: {text}");
    }
}
