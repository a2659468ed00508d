//! Writes the files of a campaign: one result line for each run, and the scenarios that failed.
//!
//! For a failure `NAME`, `NAME.toml` is the scenario with its seed, and `NAME.repro.toml` is the same run as a repro
//! file. For the first failure of each kind, [`super::first`] adds a shrunk repro file and an HTML report.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use evenkeel_scenario::Cell;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::RunReport;

use super::first::ShrinkResult;
use super::output_dir::{self, FAILURES, OutputDir};
use crate::cli::output::text::quoted_path;
use crate::generate::Draft;
use crate::generate::scenario::parse;
use crate::runner::repro_file::Repro;
use crate::search::result::{Failure, Line};
use crate::search::result_footer::Footer;

/// The maximum number of failures of one kind that are saved as files.
const KEPT_OF_A_KIND: usize = 20;
/// The maximum number of further failures of one kind that the summary lists.
const NAMED_OF_A_KIND: usize = 3;

/// The writer of a campaign's files.
pub struct ResultWriter {
    /// The output directory. Without `--out`, a temporary one is created at the first failure.
    dir: Option<PathBuf>,
    place: Option<OutputDir>,
    kinds: BTreeMap<String, Kind>,
}

/// Failures of one kind.
#[derive(Default)]
struct Kind {
    found: Vec<Found>,
    runs: usize,
    /// The result of shrinking the first failure.
    told: Option<ShrinkResult>,
}

/// A failure that was saved to files.
#[derive(Clone, Debug)]
pub struct Found {
    /// The path of its files, without the suffix.
    stem: PathBuf,
    /// Whether it has a repro file, which shrinking requires.
    has_repro: bool,
}

impl Found {
    /// The path of its file with the suffix `what`.
    pub fn path(&self, what: &str) -> PathBuf {
        let mut path = self.stem.clone().into_os_string();
        path.push(".");
        path.push(what);
        path.into()
    }

    /// The path of the scenario file.
    pub fn scenario(&self) -> PathBuf {
        self.path("toml")
    }

    fn repro(&self) -> PathBuf {
        self.path("repro.toml")
    }

    /// The path of the shrunk repro file.
    pub fn shrunk(&self) -> PathBuf {
        self.path("shrunk.repro.toml")
    }

    /// The command that shrinks it.
    fn shrink(&self) -> String {
        format!("{SIM} shrink {} --out {}", quoted_path(&self.repro()), quoted_path(&self.shrunk()))
    }
}

/// The first failure of a kind, to be shrunk.
pub struct First {
    /// The failure's signature.
    pub signature: String,
    /// The scenario that failed.
    pub draft: Draft,
    /// Its files.
    pub found: Found,
}

impl ResultWriter {
    /// Prepares the output directory, if one is given.
    pub fn begin(dir: Option<&Path>) -> Result<ResultWriter, Error> {
        let place = dir.map(output_dir::ready).transpose()?;
        Ok(ResultWriter { dir: dir.map(Path::to_owned), place, kinds: BTreeMap::new() })
    }

    /// Saves the result of a run, and stores the path of its scenario in `line`. Returns the failure if it is the first
    /// of its kind and can be shrunk.
    pub fn line(
        &mut self,
        line: &mut Line,
        report: &RunReport,
        draft: impl FnOnce() -> Draft,
    ) -> Result<Option<First>, Error> {
        let kept = match &line.failure {
            Some(failure) => self.failure(failure.clone(), line, report, draft)?,
            None => None,
        };
        let file = kept.as_ref().map(|(first, _)| first.found.scenario());
        let name = file.as_deref().and_then(Path::file_name).map(|name| format!("{FAILURES}/{}", name.display()));
        line.scenario = name;
        if let Some(OutputDir { results, .. }) = &mut self.place {
            serde_json::to_writer(&mut *results, line).map_err(io::Error::from)?;
            results.write_all(b"\n")?;
        }
        line.scenario = file.map(|file| file.display().to_string());
        if line.failure.is_some() {
            self.flush()?;
        }
        Ok(kept.filter(|(first, is_first)| *is_first && first.found.has_repro).map(|(first, _)| first))
    }

    /// Writes the files of a failure, unless enough of its kind are saved. The flag is true for the first of its kind.
    fn failure(
        &mut self,
        Failure { signature, message }: Failure,
        line: &Line,
        report: &RunReport,
        draft: impl FnOnce() -> Draft,
    ) -> Result<Option<(First, bool)>, Error> {
        let failures = self.dir()?.join(FAILURES);
        let kind = self.kinds.entry(signature.clone()).or_default();
        kind.runs += 1;
        if kind.found.len() == KEPT_OF_A_KIND {
            return Ok(None);
        }
        let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
        let words: String = signature.chars().take(40).map(plain).collect();
        let stem = failures.join(format!("{words}-{}-{}", line.campaign.profile, line.seed));
        let draft = draft();
        let repro = Repro::from_failure(&parse(&draft), &Cell::default(), draft.seed, report);
        let found = Found { stem, has_repro: repro.is_some() };
        // A TOML comment cannot contain control characters, but a value in the message may.
        let printable = message.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}");
        let mut head = printable.lines().map(|line| format!("# {line}\n")).collect::<String>();
        head.push_str(&format!("# replay: {SIM} run {}\n", quoted_path(&found.scenario())));
        if let Some(repro) = repro {
            head.push_str(&format!("# shrink: {}\n", found.shrink()));
            fs::write(found.repro(), repro.to_toml())?;
        }
        fs::write(found.scenario(), head + &draft.text())?;
        kind.found.push(found.clone());
        Ok(Some((First { signature, draft, found }, kind.found.len() == 1)))
    }

    fn dir(&mut self) -> Result<&Path, Error> {
        if self.dir.is_none() {
            let dir = tempfile::Builder::new().prefix("evenkeel-fuzz-").tempdir()?.keep();
            fs::create_dir(dir.join(FAILURES))?;
            self.dir = Some(dir);
        }
        Ok(self.dir.as_deref().expect("made above"))
    }

    /// Records the result of shrinking the first failure of a kind.
    pub fn told(&mut self, signature: &str, told: ShrinkResult) {
        self.kinds.entry(signature.to_owned()).or_default().told = Some(told);
    }

    /// Prints, for each kind of failure, the saved files and the commands that replay or shrink them.
    pub fn tell(&self, out: &mut dyn Write) -> io::Result<()> {
        for (signature, kind) in &self.kinds {
            let Some((first, others)) = kind.found.split_first() else { continue };
            let times = if kind.runs == 1 { String::new() } else { format!(", {} runs", kind.runs) };
            writeln!(out, "\n{signature}{times}\n  first: {SIM} run {}", quoted_path(&first.scenario()))?;
            match &kind.told {
                Some(told) => told.tell(first, out)?,
                None if first.has_repro => writeln!(out, "  shrink: {}", first.shrink())?,
                None => {}
            }
            let others: Vec<&Found> = others.iter().filter(|found| found.has_repro).collect();
            for found in others.iter().take(NAMED_OF_A_KIND) {
                writeln!(out, "  another: {}", found.shrink())?;
            }
            if NAMED_OF_A_KIND < others.len() {
                let more = others.len() - NAMED_OF_A_KIND;
                writeln!(out, "  {more} more are saved in {}", self.dir.as_ref().unwrap().join(FAILURES).display())?;
            }
        }
        let shrunk: Vec<&ShrinkResult> = self.kinds.values().filter_map(|kind| kind.told.as_ref()).collect();
        let lacking = shrunk.iter().filter(|told| !told.is_whole()).count();
        if 0 < lacking {
            writeln!(
                out,
                "\n{lacking} of {} kinds of failures lack a shrunk repro file or a report; the original runs are saved",
                shrunk.len()
            )?;
        }
        Ok(())
    }

    /// Writes the last line of the results.
    pub fn close(&mut self, closing: Footer) -> Result<(), Error> {
        if let Some(OutputDir { results, .. }) = &mut self.place {
            serde_json::to_writer(&mut *results, &closing).map_err(io::Error::from)?;
            results.write_all(b"\n")?;
        }
        self.flush()
    }

    /// Flushes the result file.
    pub fn flush(&mut self) -> Result<(), Error> {
        Ok(self.place.as_mut().map_or(Ok(()), |place| place.results.flush())?)
    }
}
