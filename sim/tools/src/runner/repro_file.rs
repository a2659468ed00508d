//! The repro file: everything that one failing run depends on, and a record of how it failed.
//!
//! The file identifies things by labels, names and text, and never by positions in a random stream. A repro therefore
//! survives code changes that do not affect its scenario. The data that is valid only for the build that wrote the file
//! (the hash, checkpoints and marks) is kept separately in `[chain]`. A mismatch there does not stop a replay: see
//! [`crate::triage::replay`].

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

use evenkeel_scenario::decision::parse_draw_id;
use evenkeel_scenario::{Cell, Decisions, Scenario};
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::trace::{ChainSummary, Hash128, Marks};
use evenkeel_sim_base::record::{RunReport, Verdict};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The version of the format.
pub const VERSION: u32 = 1;

/// The number of event log lines per mark in files without `mark_every`.
pub const MARK_LINES: usize = 16;

/// The result that the run is expected to have with the current code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Today {
    /// The run fails with the recorded signature, because of a mutant or a bug that is not fixed yet.
    #[default]
    Fails,
    /// The bug is fixed, and the run passes.
    Passes,
}

/// The build that wrote a repro file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Build {
    /// The Git commit, with the suffix `-dirty` if there were uncommitted changes.
    pub commit: String,
    /// The compiler version.
    pub rustc: String,
}

/// The source paths of the simulator and the server. Changes elsewhere do not count as a different build.
const SOURCES: [&str; 6] = ["Cargo.toml", "Cargo.lock", "client", "proto", "server", "sim"];

impl Build {
    /// Returns the commit and compiler version at the time of the first call. Call it before starting any run.
    pub fn current() -> Build {
        static CURRENT: OnceLock<Build> = OnceLock::new();
        CURRENT.get_or_init(Build::read).clone()
    }

    fn read() -> Build {
        let unknown = || "unknown".to_owned();
        let head = git(&["rev-parse", "--short=12", "HEAD"]).map(|head| {
            let clean = git(&[&["status", "--porcelain", "--untracked-files=no", "--"], &SOURCES[..]].concat());
            if clean.is_some_and(|differences| differences.is_empty()) { head } else { head + DIRTY }
        });
        Build { commit: head.unwrap_or_else(unknown), rustc: ask("rustc", &["--version"]).unwrap_or_else(unknown) }
    }

    /// Names this build and explains how to install its simulator.
    pub fn how_to_get(&self) -> String {
        let commit = self.commit.trim_end_matches(DIRTY);
        // The commit comes from a file and is printed as part of a shell command, so it must be validated.
        if commit.is_empty() || !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return "the repro file does not record which build wrote it".to_owned();
        }
        let changed = if commit == self.commit { "" } else { ", with uncommitted changes" };
        format!(
            "the repro file was written by build {commit}{changed}. To install that build as sim-{commit}/bin/sim, \
             run this with the repository's address as URL:\n  \
             RUSTFLAGS=\"--cfg madsim\" cargo install --locked --git URL --rev {commit} --root sim-{commit} evenkeel-sim"
        )
    }

    /// Counts the later commits that changed the sources. Returns `None` if the local history lacks this build's
    /// commit.
    pub fn commits_since(&self) -> Option<u64> {
        commits_since(self.commit.trim_end_matches(DIRTY))
    }
}

/// Counts the commits that changed the sources since `path` was last committed. This is a lower bound on the age of the
/// build that wrote the file.
pub fn commits_since_change_of(path: &Path) -> Option<u64> {
    let path = path.canonicalize().ok()?;
    let last = git(&["log", "-1", "--format=%H", "--", path.to_str()?])?;
    if last.is_empty() { None } else { commits_since(&last) }
}

fn commits_since(commit: &str) -> Option<u64> {
    let range = format!("{commit}..HEAD");
    git(&[&["rev-list", "--count", "--first-parent", &range, "--"], &SOURCES[..]].concat())?.parse().ok()
}

/// The suffix of a commit whose sources had uncommitted changes.
const DIRTY: &str = "-dirty";

/// Runs Git in the directory from which this binary was built.
fn git(arguments: &[&str]) -> Option<String> {
    let top = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    ask("git", &[&["-C", top], arguments].concat())
}

#[allow(clippy::disallowed_methods, reason = "starts real processes in the parent, outside every run")]
fn ask(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Where and how the failure occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// The scenario file in which it was found.
    pub found_in: String,
    /// The matrix cell. Empty if the scenario has no matrix.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cell: String,
    /// The simulated time of the failure, in nanoseconds.
    pub at_ns: u64,
    /// The failure message.
    pub message: String,
}

/// The size of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Size {
    /// The initial number of members.
    pub members: u64,
    /// The number of faults and operator actions that were executed.
    pub faults: u64,
    /// The number of client operations.
    pub operations: u64,
    /// The simulated time until the failure, in milliseconds.
    pub simulated_ms: u64,
}

impl Size {
    /// The total number of faults and operations.
    pub fn events(self) -> u64 {
        self.faults + self.operations
    }
}

/// The size before and after shrinking.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Shrunk {
    /// The size of the original run.
    pub from: Size,
    /// The size of the run in this file.
    pub to: Size,
}

/// The hashes that identify the run. They are valid only for the build that wrote the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Chain {
    /// The hash over all events.
    pub hash: Hash128,
    /// The number of events.
    pub events: u64,
    /// The number of events between two marks. 0 in older files, where each mark is the hash of 16 log lines.
    #[serde(default)]
    pub mark_every: u64,
    /// The hash after every `mark_every` events, truncated to 32 bits.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub marks: String,
    /// The hash after every 1,024 events. Only files without `mark_every` have it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<Hash128>,
}

impl Chain {
    /// Converts the hashes of a run to their form in a repro file.
    pub fn of(chain: &ChainSummary) -> Chain {
        let marks = chain.marks.hashes.iter().map(|mark| format!("{mark:08x}")).collect::<Vec<_>>().join(" ");
        let mark_every = chain.marks.every;
        Chain { hash: chain.hash, events: chain.events, mark_every, marks, checkpoints: Vec::new() }
    }

    /// Returns the marks, if the file has `mark_every`.
    pub fn marks(&self) -> Option<Marks> {
        let hashes = self.marks.split_whitespace().map(|mark| u32::from_str_radix(mark, 16).unwrap_or(0)).collect();
        (0 < self.mark_every).then_some(Marks { every: self.mark_every, hashes })
    }
}

/// Computes the mark of some log lines, in the format of files without `mark_every`.
pub fn mark(lines: &[String]) -> String {
    let mut chain = evenkeel_sim_base::record::trace::Chain::default();
    lines.iter().for_each(|line| chain.bytes(line.as_bytes()));
    format!("{:08x}", chain.hash().0 as u32)
}

/// The input of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Played {
    /// The seed.
    pub seed: u64,
    /// The overridden random choices. Each key is `label#occurrence`, and each value is a hexadecimal number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("propertyNames" = { "pattern": "^.+#[0-9]+$" }, "additionalProperties" = { "type": "string", "pattern": "^0x[0-9a-fA-F]{1,16}$" }))]
    pub overrides: BTreeMap<String, String>,
    /// The scenario as TOML, with a single matrix cell and all random settings resolved.
    pub scenario: String,
}

/// A repro file: the input of one failing simulator run, and a record of its failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Repro {
    /// The version of the format.
    #[schemars(extend("const" = VERSION))]
    pub repro: u32,
    /// The signature that identifies the failure.
    pub signature: Signature,
    /// Whether the run is expected to fail or to pass with the current code.
    #[serde(default)]
    pub today: Today,
    /// The timeline of the run, as `sim explain` prints it.
    #[serde(default, rename = "timeline", alias = "story")]
    pub story: Vec<String>,
    /// Where and how the failure occurred.
    pub failure: Failure,
    /// The size of the run before and after shrinking.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shrunk: Option<Shrunk>,
    /// The build that wrote this file.
    #[serde(default)]
    pub build: Build,
    /// The hashes of the run's events.
    #[serde(default)]
    pub chain: Chain,
    /// The input that reproduces the run.
    pub run: Played,
}

impl Repro {
    /// Builds the repro of a failed run. Returns `None` if the run passed or its process crashed.
    pub fn from_failure(scenario: &Scenario, cell: &Cell, seed: u64, report: &RunReport) -> Option<Repro> {
        Repro::of_decisions(scenario, cell, &mut Decisions::new(seed), report)
    }

    /// Works like [`Repro::from_failure`], for a run with overridden random choices.
    pub fn of_decisions(
        scenario: &Scenario,
        cell: &Cell,
        decisions: &mut Decisions,
        report: &RunReport,
    ) -> Option<Repro> {
        let signature = Signature::of(&report.verdict)?;
        let (at_ns, message) = match &report.verdict {
            Verdict::Violation { at_ns, message, .. } | Verdict::Panic { at_ns, message, .. } => (*at_ns, message),
            Verdict::Pass | Verdict::Error { .. } => return None,
        };
        let overrides =
            decisions.overrides().map(|(label, at, value)| (format!("{label}#{at}"), format!("{value:#x}")));
        let overrides = overrides.collect();
        let text = crate::generate::resolve(scenario, cell, decisions).to_toml();
        Some(Repro {
            repro: VERSION,
            signature,
            today: Today::Fails,
            story: Vec::new(),
            failure: Failure {
                found_in: scenario.file().to_owned(),
                cell: report.cell.clone(),
                at_ns,
                message: message.clone(),
            },
            shrunk: None,
            build: Build::current(),
            chain: Chain::of(&report.chain),
            run: Played { seed: decisions.seed(), overrides, scenario: text },
        })
    }

    /// Serializes the repro as TOML.
    ///
    /// # Panics
    /// If the seed is too large for a TOML integer.
    pub fn to_toml(&self) -> String {
        toml::to_string_pretty(self).expect("a repro can be written as TOML")
    }

    /// Parses and validates a repro file.
    pub fn parse(text: &str) -> Result<Repro, String> {
        let repro: Repro = toml::from_str(text).map_err(|error| match error.message() {
            "duplicate field `timeline`" => {
                "`story` is the old name of `timeline`, and both are set: remove one of them".to_owned()
            }
            _ => error.to_string(),
        })?;
        if repro.repro != VERSION {
            return Err(format!("the repro file format version is unknown: {}", repro.repro));
        }
        repro.decisions()?;
        Ok(repro)
    }

    /// Whether a text is a repro file and not a scenario.
    pub fn is_repro(text: &str) -> bool {
        text.lines().any(|line| line.split('=').next().is_some_and(|key| key.trim() == "repro"))
    }

    /// Returns the source of random choices for the run: its seed and its overrides.
    pub fn decisions(&self) -> Result<Decisions, String> {
        let mut decisions = Decisions::new(self.run.seed);
        for (point, value) in &self.run.overrides {
            let (label, occurrence) =
                parse_draw_id(point).ok_or_else(|| format!("\"{point}\" is not LABEL#OCCURRENCE"))?;
            let number = value.strip_prefix("0x").and_then(|digits| u64::from_str_radix(digits, 16).ok());
            let number = number.ok_or_else(|| format!("\"{value}\" is not a number such as 0x1f"))?;
            decisions.set_override(label, occurrence, number);
        }
        Ok(decisions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_reads_back() {
        let repro = Repro {
            repro: VERSION,
            signature: Signature::of(&Verdict::Violation {
                what: "ledger".into(),
                at_ns: 0,
                message: String::new(),
                events: vec![],
            })
            .unwrap(),
            today: Today::Passes,
            story: vec!["n1 \"leads\".".into()],
            failure: Failure {
                found_in: "a.toml".into(),
                cell: "a=1,b=two".into(),
                at_ns: 5,
                message: "it's\nwrong".into(),
            },
            shrunk: Some(Shrunk::default()),
            build: Build::default(),
            chain: Chain::of(&ChainSummary { marks: Marks { every: 32, hashes: vec![7, 8] }, ..Default::default() }),
            run: Played {
                seed: 9,
                overrides: [("net/n1>n2#3".to_owned(), "0xffffffffffffffff".to_owned())].into(),
                scenario: "scn = 1\nname = \"a'b\"\n".into(),
            },
        };
        let text = repro.to_toml();
        assert!(Repro::is_repro(&text));
        assert!(!Repro::is_repro("scn = 1\nname = \"x\"\n"));
        assert_eq!(Repro::parse(&text).unwrap(), repro, "{text}");
        assert!(text.contains("\ntimeline = "), "{text}");
        assert_eq!(Repro::parse(&text.replace("\ntimeline = ", "\nstory = ")).unwrap(), repro);
        let both = Repro::parse(&format!("story = []\n{text}")).unwrap_err();
        assert!(both.contains("`story` is the old name of `timeline`"), "{both}");
        let mut decisions = repro.decisions().unwrap();
        let drawn: Vec<u64> = (0..4).map(|_| decisions.draw("net/n1>n2")).collect();
        assert_eq!(drawn[3], u64::MAX);
        assert!(Repro::parse(&text.replace("repro = 1", "repro = 2")).unwrap_err().contains("unknown: 2"));
        assert!(Repro::parse(&text.replace("#3", "")).unwrap_err().contains("LABEL#OCCURRENCE"));
    }
}
