//! `sim merge`: the results of the parts of a campaign, put together.
//!
//! No line is held: a campaign may be a million of them. Those that are to be written again, in the order of their seeds,
//! are read a second time from where they were.
//!
//! A seed counts once, however many files have it; but each time it must have been the same run. So two campaigns over the
//! same seeds, in fresh processes, are a check of determinism ([`crate::search::repeats`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf, absolute};

use serde::de::IgnoredAny;

use crate::cli::output::campaign;
use crate::error::Error;
use crate::os::output::{beside, writable};
use crate::os::program::SIM;
use crate::record::World;
use crate::record::trace::Chain;
use crate::search::repeats::{Difference, Repeat, Repeats};
use crate::search::result::{Key, Line, Summary};
use crate::search::result_footer::{Closing, Lack, Part};

/// So many seeds that were two runs are named.
const DIFFERENT_TOLD: usize = 20;

/// What to merge.
#[derive(clap::Args, Debug)]
pub struct MergeArgs {
    /// Results of parts of a campaign
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Writes all results to this file, in the order of their seeds
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Puts the results of parts together; true when nothing failed, what was run twice was the same both times, and no
/// part is missing.
pub fn merge(args: &MergeArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    args.out.as_deref().map(writable).transpose()?;
    let mut summary = Summary::default();
    let mut twice = Twice::default();
    // Where each line is: its file, and the byte it begins at.
    let mut places: BTreeMap<Key, (usize, u64)> = BTreeMap::new();
    // Failures of seeds that had passed before: by another program, in another search, or that are two runs.
    let mut more = Vec::new();
    // All there are: a file may be named twice.
    let mut failures = BTreeSet::new();
    let mut lack = Lack::default();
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
            return Err(refused(path, "holds no run: was this part begun at all?"));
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

/// A line, short.
fn fingerprint(line: &Line) -> u128 {
    let mut chain = Chain::default();
    chain.bytes(&serde_json::to_vec(line).expect("a line is JSON"));
    chain.hash().0
}

/// What came of the runs of seeds that were there before.
#[derive(Default)]
struct Twice {
    repeats: Repeats,
    same: u64,
    different: u64,
    incomparable: u64,
    /// The first that differ.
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
        writeln!(out, "\nrun again, and counted once: {all}; the same each time: {same}, DIFFERENT: {different}")?;
        if 0 < *incomparable {
            writeln!(out, "  {incomparable} could not be compared: by another program, or guided")?;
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
                "  where they part: {SIM} generate --profile {profile} --seed {seed}{mutants} > it.toml; {SIM} \
                 check-determinism it.toml"
            )?;
        }
        Ok(())
    }
}

/// Reads a file of results line by line: each run, and the byte it begins at. Paths in it become those from here. Tells the
/// parts that it holds: one, unless somebody put files together.
pub fn read(path: &Path, mut each: impl FnMut(Line, u64)) -> Result<Vec<Part>, Error> {
    let mut file = open(path)?;
    let (mut parts, mut runs) = (Vec::new(), 0);
    let (mut bytes, mut at, mut number) = (Vec::new(), 0, 0_u64);
    loop {
        bytes.clear();
        let length = file.read_until(b'\n', &mut bytes)?;
        // Whoever is killed may leave half a line: its part ended early, before that run.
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
        match Closing::read(&text) {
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

/// Writes lines again: from which file, and from where in it. The old file of that name may be one of them. What is put
/// together from whole parts is whole.
fn write(
    path: &Path,
    files: &[PathBuf],
    lines: impl Iterator<Item = (usize, u64)>,
    closing: impl FnOnce(u64) -> Option<Closing>,
) -> Result<(), Error> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let failed = |error| refused(path, &format!("cannot be written: {error}"));
    let mut out = BufWriter::new(beside(folder).map_err(failed)?);
    let mut open: Vec<(BufReader<File>, u64)> =
        files.iter().map(|path| Ok((self::open(path)?, 0))).collect::<Result<_, Error>>()?;
    let (mut text, mut runs) = (String::new(), 0);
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
        return Err(refused(path, "is a directory; its results are in results.ndjson"));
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
