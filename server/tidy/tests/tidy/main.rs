//! Checks every Rust and Markdown file of the workspace against rules that no lint covers.
//!
//! Each finding gives the file, the line and the fix. `TOUCH_FILES` lists the code that may access the real file
//! system, and should be kept as short as possible.
#![cfg(not(madsim))]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "reads the sources")]

mod alerts;
mod layers;
mod links;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// The maximum length of a file. A longer file usually has more than one responsibility.
const LINES_MAX: usize = 700;

/// The files and directories that may use `std::fs`: the implementation of the disk interface, the code that runs
/// before and around the server, the simulator's command line and its runs with real servers, the benchmark, the
/// coverage and mutation tools, and build scripts.
const TOUCH_FILES: &[&str] = &[
    "client/src/tls.rs",
    "server/backup/",
    "server/bench/",
    "server/harness/",
    "server/lib/src/env/real/jwt_keys.rs",
    "server/lib/src/transport/dns.rs",
    "server/lib/src/transport/socket.rs",
    "server/lib/src/transport/tls/",
    "server/cli/src/commands/util/",
    "server/cli/src/import_staging/",
    "server/cli/src/logging/audit.rs",
    "server/cli/src/logging/mod.rs",
    "server/cli/src/logging/rotation.rs",
    "server/cli/src/process/mod.rs",
    "server/cli/src/cli/progress.rs",
    "server/cli/src/server/limits_file.rs",
    "server/cli/src/server/mod.rs",
    "server/storage/src/real.rs",
    "server/storage/src/real/",
    "sim/live/",
    "sim/measure/",
    "sim/tools/src/cli/",
    "sim/engine/src/cluster/process/",
    "sim/base/src/os/",
    "sim/engine/src/program/guest.rs",
    "sim/engine/src/program/processes.rs",
    "sim/base/src/record/trace_reader.rs",
    "sim/tools/src/runner/input.rs",
    "sim/tools/src/runner/pool.rs",
    "sim/tools/src/search/corpus_files.rs",
    "sim/tools/src/triage/variants.rs",
];

/// Markers of unfinished work. Each is written in two halves, because this file is checked too.
const LEFTOVERS: &[&str] =
    &[concat!("to", "do!("), concat!("unimple", "mented!("), concat!("db", "g!("), concat!("FIX", "ME")];

/// A source file: its path from the workspace's root, and its text.
struct Source {
    path: String,
    text: String,
    /// Whether this is a test, an example or a benchmark. Those are exempt from some rules.
    is_test: bool,
}

impl Source {
    /// Returns the directory that contains this file's submodules.
    fn modules_folder(&self) -> String {
        let (folder, file) = self.path.rsplit_once('/').unwrap_or(("", &self.path));
        match file.strip_suffix(".rs").unwrap() {
            _ if self.is_found_by_cargo() => folder.to_owned(),
            "mod" => folder.to_owned(),
            stem => format!("{folder}/{stem}"),
        }
    }

    /// Returns whether this file is a crate root.
    fn is_found_by_cargo(&self) -> bool {
        let (folder, file) = self.path.rsplit_once('/').unwrap_or(("", &self.path));
        let runs_alone = ["/tests", "/examples", "/benches"].iter().any(|end| folder.ends_with(end));
        runs_alone || matches!(file, "lib.rs" | "main.rs" | "build.rs")
    }

    /// Returns the submodules that have their own files: the name, the `#[path]` if any, and whether it is test-only.
    fn modules(&self) -> Vec<(&str, Option<&str>, bool)> {
        let mut modules = Vec::new();
        let mut only_tests = false;
        let mut path = None;
        for (_, line) in self.code().filter(|(_, line)| !line.trim().is_empty()) {
            if line.trim_start().starts_with("#[") {
                only_tests |= line.contains("cfg(test)") || line.contains("cfg(all(test,");
                path = line.split_once("#[path = \"").and_then(|(_, path)| path.split('"').next()).or(path);
                continue;
            }
            let name = line.trim().strip_suffix(';').and_then(|item| {
                item.split_once("mod ").filter(|(visibility, _)| !visibility.contains('=')).map(|(_, name)| name)
            });
            modules.extend(name.map(|name| (name, path, only_tests)));
            (only_tests, path) = (false, None);
        }
        modules
    }

    /// Returns the possible paths of a submodule's file.
    fn files_of(&self, name: &str, path: Option<&str>) -> [String; 2] {
        let folder = self.modules_folder();
        match path {
            Some(path) => {
                let below = path.trim_start_matches("../");
                let levels = (path.len() - below.len()) / "../".len();
                let directory = Path::new(&self.path).ancestors().nth(1 + levels).unwrap();
                [directory.join(below).display().to_string(), String::new()]
            }
            None => [format!("{folder}/{name}.rs"), format!("{folder}/{name}/mod.rs")],
        }
    }

    fn line_of(&self, offset: usize) -> usize {
        self.text[..offset].matches('\n').count() + 1
    }

    /// Lines that are not comments, numbered from 1.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.text.lines().enumerate().map(|(index, line)| (index + 1, line));
        lines.filter(|(_, line)| !line.trim_start().starts_with("//"))
    }

    /// Returns the code lines before the unit tests at the end of the file.
    fn production(&self) -> impl Iterator<Item = (usize, &str)> {
        let tests = self.text.find("\nmod tests {").map_or(usize::MAX, |offset| self.line_of(offset));
        self.code().filter(move |(number, _)| *number < tests)
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this package is server/tidy").to_owned()
}

/// Every file with this extension below `folder`, in order.
fn collect(root: &Path, folder: &Path, extension: &str, sources: &mut Vec<Source>) {
    let mut entries: Vec<PathBuf> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    for path in entries {
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() && !name.starts_with('.') && name != "target" && !path.ends_with("proto/generated") {
            collect(root, &path, extension, sources);
        } else if name.ends_with(extension) {
            let text = std::fs::read_to_string(&path).unwrap();
            let path = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
            let is_test = path.split('/').any(|part| matches!(part, "tests" | "examples" | "benches"));
            sources.push(Source { path, text, is_test });
        }
    }
}

fn sources() -> Vec<Source> {
    let root = root();
    let mut sources = Vec::new();
    collect(&root, &root, ".rs", &mut sources);
    assert!(100 < sources.len(), "found only {} Rust files; check the workspace root", sources.len());
    let only_tests: BTreeSet<String> = sources
        .iter()
        .flat_map(|source| source.modules().into_iter().map(move |module| (source, module)))
        .filter(|(_, (_, _, only_tests))| *only_tests)
        .flat_map(|(source, (name, path, _))| source.files_of(name, path))
        .collect();
    for source in &mut sources {
        source.is_test |= only_tests.contains(&source.path);
    }
    sources
}

/// Runs `rule` on every source file. The rule reports each finding as a line number and advice.
fn check(rule: impl Fn(&Source, &mut dyn FnMut(usize, &str))) {
    let mut findings = String::new();
    for source in sources() {
        rule(&source, &mut |line, advice| writeln!(findings, "{}:{line}: {advice}", source.path).unwrap());
    }
    assert!(findings.is_empty(), "\n{findings}");
}

#[test]
fn every_select_is_biased() {
    let select = concat!("select", "!");
    check(|source, report| {
        for (offset, _) in source.text.match_indices(select) {
            let line = source.line_of(offset);
            let is_code = source.code().any(|(number, text)| number == line && !text.contains(&format!("`{select}")));
            let body = source.text[offset + select.len()..].trim_start();
            let body = body.strip_prefix(['{', '(']).map(str::trim_start);
            if is_code && body.is_some_and(|body| !body.starts_with("biased;")) {
                report(line, "an unbiased select is not deterministic: start it with `biased;`");
            }
        }
    });
}

#[test]
fn nothing_is_left_over() {
    check(|source, report| {
        for (number, line) in source.text.lines().enumerate() {
            if let Some(word) = LEFTOVERS.iter().find(|word| line.contains(**word)) {
                report(number + 1, &format!("{word} marks unfinished work: finish or remove it"));
            }
        }
    });
}

#[test]
fn files_are_reached_through_the_seam() {
    let banned = concat!("std::", "fs");
    check(|source, report| {
        let allowed = source.is_test || TOUCH_FILES.iter().any(|seam| source.path.starts_with(seam));
        // Unit tests at the end of a file may use real files.
        for (number, line) in source.production() {
            if !allowed && line.contains(banned) {
                report(number, "access files through the Disk trait (server/storage/src/disk.rs)");
            }
        }
    });
}

/// Reports production code that tests for a mutant outside a `mutant!` statement or a `mutants.rs` file.
fn mutants_outside_the_macro(source: &Source, report: &mut dyn FnMut(usize, &str)) {
    let path = source.path.as_str();
    let is_product = path.starts_with("client/") || path.starts_with("server/") && !path.contains("/model/");
    let declares_mutants = path.starts_with("server/mutants/") || path == "server/raft/src/mutant.rs";
    if source.is_test || !is_product || path.ends_with("/mutants.rs") || declares_mutants {
        return;
    }
    // The number of parentheses that are open in the current `mutant!` statement.
    let mut depth = 0;
    for (number, line) in source.production() {
        let code = line.trim_start().replace("$crate::Mutant::", "");
        if 0 < depth || code.starts_with("mutant!(") || code.starts_with("evenkeel_raft::mutant!(") {
            depth = depth + code.matches('(').count() - code.matches(')').count();
        } else if code.contains("Mutant::") || code.contains(".mutants.") || code.starts_with(".mutants") {
            report(number, "inject a mutant with a `mutant!` statement: see docs/testing/searching.md");
        }
    }
}

#[test]
fn mutants_are_injected_only_by_the_macro() {
    check(mutants_outside_the_macro);
    for (path, text, is_found) in [
        ("server/lib/src/a.rs", "if config.mutants.on(mutant) {}", true),
        ("client/src/a.rs", "let x = options.has(Mutant::X);", true),
        ("server/lib/src/a.rs", "mutant!(set, X => {\n    set.bites(Mutant::X, f);\n});", false),
        ("server/lib/src/a.rs", "mutant!(set, X =>\n    f());\nset.on(Mutant::X);", true),
        ("server/lib/src/disk/mutants.rs", "set.on(Mutant::X);", false),
    ] {
        let source = Source { path: path.into(), text: text.into(), is_test: false };
        let mut found = false;
        mutants_outside_the_macro(&source, &mut |_, _| found = true);
        assert_eq!(found, is_found, "{path}: {text}");
    }
}

#[test]
fn every_module_opens_with_its_contract() {
    check(|source, report| {
        // A file of unit tests needs no opening comment, because the tested module has one.
        let is_exempt = source.is_test && source.path.ends_with("tests.rs");
        if !is_exempt && !source.text.starts_with("//!") {
            report(1, "start the file with a //! comment that says what the module does and guarantees");
        }
    });
}

#[test]
fn a_comment_says_something() {
    check(|source, report| {
        for (offset, _) in source.text.match_indices(concat!("See the module", "'s text")) {
            report(
                source.line_of(offset),
                "describe this item in a sentence instead of referring to the module comment",
            );
        }
    });
}

/// With `cfg(madsim)`, `scripts/check` builds only the files of `sim/tests` that contain exactly the line `SIMULATED`.
#[test]
fn no_test_falls_between_the_flavours() {
    const SIMULATED: &str = "#![cfg(madsim)]";
    let mut only_simulated = Vec::new();
    for source in sources() {
        for item in source.text.split("\n#[cfg(madsim)]\n").skip(1) {
            let name = item.trim_start_matches("pub ").strip_prefix("mod ").and_then(|item| item.split_once(';'));
            only_simulated.extend(name.map(|(name, _)| format!("{}/{name}", source.modules_folder())));
        }
    }
    assert!(only_simulated.contains(&"sim/engine/src/env/runtime".to_owned()), "{only_simulated:?}");
    check(|source, report| {
        let is_in = |module: &String| source.path.strip_prefix(module).is_some_and(|rest| rest.starts_with(['.', '/']));
        let is_simulated = only_simulated.iter().any(is_in);
        for (number, line) in source.code() {
            let needs_madsim = line.starts_with('#') && line.contains("madsim") && !line.contains("not(madsim)");
            let is_missed = match source.path.starts_with("sim/tests/") {
                true => needs_madsim && line != SIMULATED,
                false => is_simulated && line.trim() == "#[test]" || needs_madsim && line.contains("all(test"),
            };
            if is_missed {
                report(
                    number,
                    &format!("this test would never run: move it to a file in sim/tests that has {SIMULATED}"),
                );
            }
        }
    });
}

#[test]
fn files_are_short() {
    check(|source, report| {
        let lines = source.text.lines().count();
        if LINES_MAX < lines {
            report(lines, &format!("more than {LINES_MAX} lines: split the file by responsibility"));
        }
    });
}

#[test]
fn every_file_belongs_to_a_crate() {
    let sources = sources();
    let mut reached: BTreeSet<String> = BTreeSet::new();
    for source in &sources {
        if source.is_found_by_cargo() {
            reached.insert(source.path.clone());
        }
        for (name, path, _) in source.modules() {
            reached.extend(source.files_of(name, path));
        }
    }
    let orphans: Vec<&String> =
        sources.iter().map(|source| &source.path).filter(|path| !reached.contains(*path)).collect();
    assert!(orphans.is_empty(), "these files are not part of any crate: {orphans:#?}");
}
