//! The list of shipped code that cannot run in simulation, and the checks that keep the list true.

use std::path::Path;

use serde::Deserialize;

use crate::source::{Function, Source};
use crate::{Result, files};

/// The path of the list.
pub const LIST: &str = "sim/not-simulated.toml";

/// The contents of [`LIST`].
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exclusions {
    #[serde(rename = "entry", default)]
    pub entries: Vec<Entry>,
}

/// Code that cannot run in simulation for one reason.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// Each is `DIRECTORY/`, `FILE` or `FILE::FUNCTION`.
    pub code: Vec<String>,
    pub reason: String,
    /// Each is `FILE::TEST` or the path of a script.
    pub tests: Vec<String>,
}

impl Entry {
    /// Whether this entry lists a line.
    pub fn contains(&self, source: &Source, line: usize) -> bool {
        self.code.iter().any(|code| names(code, source, line))
    }
}

/// Whether an element of [`Entry::code`] includes a line.
fn names(code: &str, source: &Source, line: usize) -> bool {
    match code.split_once("::") {
        Some((path, name)) => {
            let is_named = |function: &Function| function.name == name && function.lines.contains(&line);
            path == source.path && source.functions.iter().any(is_named)
        }
        None => code == source.path || code.ends_with('/') && source.path.starts_with(code),
    }
}

impl Exclusions {
    /// Reads the list. Fails if it names something that does not exist, or omits code that the simulator lacks.
    pub fn load(root: &Path, sources: &[Source]) -> Result<Exclusions> {
        let list: Exclusions = toml::from_str(&files::read(root.join(LIST))?).map_err(files::at(LIST))?;
        match list.problems(root, sources).as_slice() {
            [] => Ok(list),
            problems => Err(format!("correct {LIST}:\n  {}", problems.join("\n  ")).into()),
        }
    }

    /// Whether a line is shipped and can run in simulation.
    pub fn can_run(&self, source: &Source, line: usize) -> bool {
        source.is_simulated(line) && !self.entries.iter().any(|entry| entry.contains(source, line))
    }

    fn problems(&self, root: &Path, sources: &[Source]) -> Vec<String> {
        let functions =
            || sources.iter().flat_map(|source| source.functions.iter().map(move |function| (source, function)));
        let mut problems = Vec::new();
        for entry in &self.entries {
            if entry.code.is_empty() || entry.reason.trim().is_empty() || entry.tests.is_empty() {
                problems.push(format!("the entry for {:?} needs code, a reason and a test", entry.code));
            }
            for code in &entry.code {
                if !functions().any(|(source, function)| names(code, source, *function.lines.start())) {
                    problems.push(format!("{code} matches no shipped function"));
                }
            }
            let missing = entry.tests.iter().filter(|test| !test_exists(root, test));
            problems.extend(missing.map(|test| format!("the test {test} does not exist")));
        }
        for (source, function) in functions() {
            let line = *function.lines.start();
            if !source.is_simulated(line) && !self.entries.iter().any(|entry| entry.contains(source, line)) {
                let path = &source.path;
                let name = &function.name;
                problems.push(format!("{path}::{name} is not compiled into the simulator, and needs an entry"));
            }
        }
        problems
    }
}

fn test_exists(root: &Path, test: &str) -> bool {
    let Some((path, name)) = test.split_once("::") else {
        return test.starts_with("scripts/") && root.join(test).is_file();
    };
    let defines = |text: String| text.contains(&format!("fn {name}("));
    path.contains("/tests/") && files::read(root.join(path)).is_ok_and(defines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source;

    fn root() -> &'static Path {
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
    }

    #[test]
    fn the_list_matches_the_repository() {
        let sources = source::load(root()).unwrap();
        let has = |path: &str| sources.iter().any(|source| source.path == path);
        assert!(
            has("server/raft/src/lib.rs")
                && has("server/cli/src/server/mod.rs")
                && has("server/lib/src/boot.rs")
                && has("proto/src/url.rs")
        );
        assert!(!has("server/bench/src/main.rs") && !has("server/raft/model/src/lib.rs"));
        Exclusions::load(root(), &sources).unwrap_or_else(|error| panic!("{error}"));
    }

    #[test]
    fn a_wrong_or_missing_entry_is_reported() {
        let sources = [source::example("fn both() {}\n #[cfg(not(madsim))]\n fn real() {}")];
        let unlisted = "server/src/a.rs::real is not compiled into the simulator, and needs an entry";
        for (code, test, expected) in [
            ("server/src/a.rs::real", "server/tidy/tests/tidy/main.rs::files_are_short", &[][..]),
            ("server/src/", "scripts/smoke-test", &[]),
            ("server/src/a.rs::both", "scripts/smoke-test", &[unlisted]),
            ("server/src/b.rs", "scripts/smoke-test", &["server/src/b.rs matches no shipped function", unlisted]),
            ("server/src/a.rs::x", "scripts/smoke-test", &["server/src/a.rs::x matches no shipped function", unlisted]),
            (
                "server/src/a.rs",
                "server/tidy/tests/tidy/main.rs::x",
                &["the test server/tidy/tests/tidy/main.rs::x does not exist"],
            ),
            ("server/src/a.rs", "scripts/x", &["the test scripts/x does not exist"]),
        ] {
            let entry =
                Entry { code: vec![code.into()], reason: "It needs a socket.".into(), tests: vec![test.into()] };
            assert_eq!(Exclusions { entries: vec![entry] }.problems(root(), &sources), expected);
        }
    }
}
