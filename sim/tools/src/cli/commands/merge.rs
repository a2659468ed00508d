//! `sim merge`: merges the result files of a campaign's shards.
//!
//! A campaign may have a million result lines, so they are not kept in memory. For `--out`, they are read a second
//! time, in seed order, from their recorded offsets.
//!
//! A seed counts once even if several files contain it, but it must have produced the same run each time. Merging two
//! campaigns over the same seeds therefore checks determinism ([`crate::search::repeats`]).
//!
//! Results are missing if a shard, some seeds or the end of a file is absent. With `--minutes`, shards complete
//! different numbers of seeds, which is not an error.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf, absolute};

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::{temp_file_in, writable};
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::World;
use evenkeel_sim_base::record::trace::Chain;
use serde::de::IgnoredAny;

use crate::cli::output::campaign;
use crate::search::repeats::{Difference, Repeat, Repeats};
use crate::search::result::{Key, Line, Summary};
use crate::search::result_footer::{Footer, MissingResults, Part};

/// The maximum number of seeds with differing runs that are listed.
const DIFFERENT_TOLD: usize = 20;

/// Arguments of `sim merge`.
#[derive(clap::Args, Debug)]
pub struct MergeArgs {
    /// Result files written by `fuzz --out`
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Write the merged results to this file, ordered by seed
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Merges result files. Returns true if no run failed, every repeated seed produced the same run, and no results are
/// missing.
pub fn merge(args: &MergeArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    args.out.as_deref().map(writable).transpose()?;
    let mut summary = Summary::default();
    let mut twice = Twice::default();
    // The location of each line: its file and byte offset.
    let mut places: BTreeMap<Key, (usize, u64)> = BTreeMap::new();
    // Further failures of seeds already seen: from another binary, another guided search, or nondeterminism.
    let mut more = Vec::new();
    // Fingerprints of all failures, because the same file may be given twice.
    let mut failures = BTreeSet::new();
    let mut lack = MissingResults::default();
    for (file, path) in args.files.iter().enumerate() {
        let held = read(path, |line, at| {
            let repeat = twice.repeats.look(&line, file);
            let is_new = line.failure.is_some() && failures.insert(fingerprint(&line));
            match summary.add(line) {
                Ok(key) if args.out.is_some() => _ = places.insert(key, (file, at)),
                Ok(_) => {}
                Err(line) => {
                    if repeat != Repeat::Same && is_new {
                        more.push((file, at));
                        summary.add_failure(*line);
                    }
                    twice.count(repeat);
                }
            }
        })?;
        if held == [Part { runs: 0, closing: None }] {
            return Err(refused(path, "contains no runs; check that this shard was started"));
        }
        lack.note(path, &held);
    }
    let missing = summary.missing();
    if let Some(path) = &args.out {
        write(path, &args.files, places.into_values().chain(more), |runs| {
            lack.closing(runs, missing).filter(|_| twice.different == 0)
        })?;
    }
    campaign::tell(&summary, world, None, out)?;
    twice.tell(&args.files, out)?;
    let told = lack.told(missing);
    if !told.is_empty() {
        writeln!(out, "\n{}", told.join("\n"))?;
    }
    Ok(summary.sums().failed == 0 && twice.different == 0 && lack.is_nothing(missing))
}

/// A hash of a result line.
fn fingerprint(line: &Line) -> u128 {
    let mut chain = Chain::default();
    chain.bytes(&serde_json::to_vec(line).expect("a line is JSON"));
    chain.hash().0
}

/// Comparison results for the seeds that occur more than once.
#[derive(Default)]
struct Twice {
    repeats: Repeats,
    same: u64,
    different: u64,
    incomparable: u64,
    /// The first differences found.
    named: Vec<Difference>,
}

impl Twice {
    fn count(&mut self, repeat: Repeat) {
        match repeat {
            Repeat::Same => self.same += 1,
            Repeat::Incomparable => self.incomparable += 1,
            Repeat::Different(difference) => {
                self.different += 1;
                if self.named.len() < DIFFERENT_TOLD {
                    self.named.push(*difference);
                }
            }
        }
    }

    fn tell(&self, files: &[PathBuf], out: &mut dyn Write) -> Result<(), Error> {
        let Twice { same, different, incomparable, .. } = self;
        let all = same + different + incomparable;
        if all == 0 {
            return Ok(());
        }
        writeln!(out, "\nrepeated runs (counted once): {all}; identical: {same}, DIFFERENT: {different}")?;
        if 0 < *incomparable {
            writeln!(
                out,
                "  {incomparable} could not be compared: they are guided, unfinished, or from a different binary"
            )?;
        }
        for Difference { campaign, seed, runs } in &self.named {
            let [first, second] = runs.each_ref().map(|(file, hash)| format!("{hash} in {}", files[*file].display()));
            let profile = &campaign.profile;
            writeln!(out, "  DIFFERENT: profile {profile}, seed {seed}: {first}, {second}")?;
        }
        if let Some(more) = different.checked_sub(self.named.len() as u64).filter(|more| 0 < *more) {
            writeln!(out, "  {more} more differ")?;
        }
        if let Some(Difference { campaign, seed, .. }) = self.named.first() {
            let profile = &campaign.profile;
            let mutants = campaign.mutants.split(',').filter(|name| !name.is_empty());
            let mutants: String = mutants.map(|name| format!(" --mutant {name}")).collect();
            writeln!(
                out,
                "  find the difference: {SIM} generate --profile {profile} --seed {seed}{mutants} > it.toml; {SIM} \
                 check-determinism it.toml"
            )?;
        }
        Ok(())
    }
}

/// Reads a result file, and passes each run and its byte offset to `each`. Scenario paths are made relative to the
/// working directory. Returns the parts in the file: one, unless several files were concatenated.
pub fn read(path: &Path, mut each: impl FnMut(Line, u64)) -> Result<Vec<Part>, Error> {
    let mut file = open(path)?;
    let mut parts = Vec::new();
    let mut runs = 0;
    let mut bytes = Vec::new();
    let mut at = 0;
    let mut number = 0_u64;
    loop {
        bytes.clear();
        let length = file.read_until(b'\n', &mut bytes)?;
        // A killed process may leave half a line. Its part then ended early, before that run.
        let is_half = 0 < length && !bytes.ends_with(b"\n") && serde_json::from_slice::<IgnoredAny>(&bytes).is_err();
        if length == 0 || is_half {
            if 0 < runs || parts.is_empty() || is_half {
                parts.push(Part { runs, closing: None });
            }
            return Ok(parts);
        }
        number += 1;
        let text = String::from_utf8_lossy(&bytes);
        let wrong = |error: String| refused(path, &format!("line {number}: {error}"));
        match Footer::read(&text) {
            Some(closing) => {
                parts.push(Part { runs, closing: Some(closing.map_err(|error| wrong(error.to_string()))?) });
                runs = 0;
            }
            None => {
                each(parse(&text, path).map_err(wrong)?, at);
                runs += 1;
            }
        }
        at += length as u64;
    }
}

/// Writes the merged file from lines given by file number and offset. The output may replace one of the inputs. It gets
/// a closing line if `closing` returns one.
fn write(
    path: &Path,
    files: &[PathBuf],
    lines: impl Iterator<Item = (usize, u64)>,
    closing: impl FnOnce(u64) -> Option<Footer>,
) -> Result<(), Error> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let failed = |error| refused(path, &format!("cannot be written: {error}"));
    let mut out = BufWriter::new(temp_file_in(folder).map_err(failed)?);
    let mut open: Vec<(BufReader<File>, u64)> =
        files.iter().map(|path| Ok((self::open(path)?, 0))).collect::<Result<_, Error>>()?;
    let mut text = String::new();
    let mut runs = 0;
    for (place, at) in lines {
        let (file, next) = &mut open[place];
        if *next != at {
            file.seek(SeekFrom::Start(at))?;
        }
        text.clear();
        *next = at + file.read_line(&mut text)? as u64;
        let mut line = parse(&text, &files[place]).map_err(|error| refused(&files[place], &error))?;
        line.scenario = line.scenario.map(|path| absolute(&path).map_or(path, |whole| whole.display().to_string()));
        serde_json::to_writer(&mut out, &line).map_err(std::io::Error::from)?;
        out.write_all(b"\n")?;
        runs += 1;
    }
    if let Some(closing) = closing(runs) {
        serde_json::to_writer(&mut out, &closing).map_err(std::io::Error::from)?;
        out.write_all(b"\n")?;
    }
    let file = out.into_inner().map_err(|error| error.into_error())?;
    file.persist(path).map_err(|error| failed(error.error))?;
    Ok(())
}

fn open(path: &Path) -> Result<BufReader<File>, Error> {
    if path.is_dir() {
        return Err(refused(path, "is a directory; pass the file results.ndjson inside it"));
    }
    File::open(path).map(BufReader::new).map_err(|error| refused(path, &error.to_string()))
}

fn parse(text: &str, path: &Path) -> Result<Line, String> {
    let mut line: Line = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let folder = path.parent().unwrap_or(Path::new(""));
    line.scenario = line.scenario.map(|scenario| folder.join(scenario).display().to_string());
    Ok(line)
}

fn refused(path: &Path, error: &str) -> Error {
    Error::Usage(format!("{}: {error}", path.display()))
}
