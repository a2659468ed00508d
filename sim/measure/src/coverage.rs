//! `scripts/coverage`: the line coverage of the shipped code under generated runs, from LLVM's source-based counters.
//!
//! Single statements that only production builds contain are not counted, and neither are some lines of
//! `#[async_trait]` methods.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use crate::exclusions::{Exclusions, LIST};
use crate::simulator::{self, Options, output};
use crate::source::{self, Source};
use crate::{Result, files, percent};

/// The directory for the build and the results.
const WORK: &str = "target/coverage";

/// The simulator's own crates need counters too, because they instantiate generic functions of the shipped crates.
/// `profiled` makes each forked run write its counters. With one codegen unit for each shipped crate, the linker cannot
/// omit the records of functions that nothing calls.
const FLAGS: &str = "$(case $CARGO_CRATE_NAME in
    '' | build_script_* | evenkeel_commit | evenkeel_check | evenkeel_scenario) ;;
    evenkeel_sim* | sim) echo -Cinstrument-coverage --cfg profiled ;;
    *) echo -Cinstrument-coverage -Ccodegen-units=1 ;;
esac)";

/// The options of `scripts/coverage`.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    options: Options,
    /// Report the previous measurement again, without building or running anything
    #[arg(long, conflicts_with_all = ["seeds", "first", "jobs", "opt_level"])]
    reuse: bool,
}

/// Whether each executable line of a file was executed, by line number.
type Executed = BTreeMap<usize, bool>;

#[derive(Deserialize, Serialize)]
struct Measurement {
    /// The hash of the sources to which the line numbers refer.
    sources: u64,
    runs: String,
    files: BTreeMap<String, Executed>,
}

/// Measures the coverage and prints the report.
pub fn measure(args: &Args) -> Result<()> {
    let root = Path::new(".");
    let work = Path::new(WORK);
    let sources = source::load(root)?;
    let exclusions = Exclusions::load(root, &sources)?;
    let _lock = files::lock(work)?;
    let saved = work.join("measurement.json");
    let hash = sources.iter().map(|source| &source.text).fold(0, files::hash);
    if !args.reuse {
        files::write(&saved, serde_json::to_vec(&run(&args.options, work, hash)?)?)?;
    }
    let measurement = files::read(&saved).ok().and_then(|text| serde_json::from_str::<Measurement>(&text).ok());
    let measurement = measurement
        .filter(|measurement| measurement.sources == hash)
        .ok_or("there is no measurement of the current sources; run scripts/coverage without --reuse")?;

    let report = report(&sources, &exclusions, &measurement.files)?;
    files::write(work.join("uncovered.txt"), &report.uncovered)?;
    print!("{}\n{}", report.tables, measurement.runs);
    println!(
        "Line coverage: {} of {} lines that can run in simulation, or {}.",
        report.total.covered,
        report.total.lines,
        report.total.share()
    );
    println!("The uncovered lines are in {WORK}/uncovered.txt.");
    Ok(())
}

fn run(options: &Options, work: &Path, sources: u64) -> Result<Measurement> {
    let profdata = llvm_tool("llvm-profdata", "LLVM_PROFDATA")?;
    let cov = llvm_tool("llvm-cov", "LLVM_COV")?;
    eprintln!("1/3 building the simulator with coverage counters");
    output(&mut options.build(Path::new("."), work, FLAGS)?)?;

    let seeds = options.seeds();
    let raw = work.join("counters");
    let out = work.join("fuzz");
    eprintln!("2/3 running the seeds {seeds:?}");
    files::empty_directory(&raw)?;
    files::empty_directory(&out)?;
    let mut sim = Command::new(simulator::program(work));
    // With `%m`, all processes add their counters to one file.
    sim.env("LLVM_PROFILE_FILE", absolute(&raw)?.join("%m.profraw")).stderr(Stdio::inherit());
    let results = simulator::fuzz(&mut sim, seeds.clone(), options.jobs(), &out)?;
    let mut runs = format!("Generated runs of the default profile: {} (seeds {seeds:?}).\n", results.len());
    let failed = results.iter().filter(|run| run.failure.is_some()).count();
    if 0 < failed {
        writeln!(runs, "WARNING: {failed} of them failed; see {}.", out.display())?;
    }

    eprintln!("3/3 reading the counters");
    let merged = work.join("merged.profdata");
    output(Command::new(profdata).args(["merge", "--sparse", "-o"]).arg(&merged).args(files::list(&raw)?))?;
    let mut export = Command::new(cov);
    export.args(["export", "--format=lcov", "--skip-functions", "--skip-branches", "--instr-profile"]).arg(&merged);
    let files = parse_lcov(&output(export.arg(simulator::program(work)))?, &std::env::current_dir()?);
    if !files.values().flat_map(Executed::values).any(|&executed| executed) {
        return Err("llvm-cov reported no executed line in this repository".into());
    }
    Ok(Measurement { sources, runs, files })
}

/// Finds a tool of the compiler's LLVM version: in `variable`, or else in the `llvm-tools` component.
fn llvm_tool(name: &str, variable: &str) -> Result<PathBuf> {
    let rustc = |arguments: &[&str]| output(Command::new("rustc").args(arguments));
    let path = match std::env::var_os(variable) {
        Some(path) => PathBuf::from(path),
        None => Path::new(rustc(&["--print", "target-libdir"])?.trim()).with_file_name("bin").join(name),
    };
    let major =
        |text: &str| Some(text.split_once("LLVM version")?.1.split('.').next()?.trim_matches([':', ' ']).to_owned());
    let needed = major(&rustc(&["-vV"])?).ok_or("rustc does not report its LLVM version")?;
    let version = Command::new(&path).arg("--version").output();
    if version.ok().and_then(|version| major(&String::from_utf8_lossy(&version.stdout))).as_ref() != Some(&needed) {
        let action = format!("run `rustup component add llvm-tools`, or set {variable} to such a program");
        return Err(format!("{} is missing or is not {name} of LLVM {needed}; {action}", path.display()).into());
    }
    Ok(path)
}

/// Reads the line records of the files below `root` from LCOV's text format.
fn parse_lcov(text: &str, root: &Path) -> BTreeMap<String, Executed> {
    let file = |record: &str| {
        let path = Path::new(record.lines().find_map(|line| line.strip_prefix("SF:"))?).strip_prefix(root).ok()?;
        let counts = record.lines().filter_map(|line| line.strip_prefix("DA:")?.split_once(','));
        let lines = counts.filter_map(|(line, count)| Some((line.parse().ok()?, count != "0")));
        Some((path.to_str()?.to_owned(), lines.collect()))
    };
    text.split("end_of_record").filter_map(file).collect()
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Count {
    lines: usize,
    covered: usize,
}

impl Count {
    fn share(self) -> String {
        percent(self.covered, self.lines)
    }

    fn row(self, name: &str) -> String {
        format!("| {name:<52} | {:>6} | {:>9} | {:>8} |\n", self.lines, self.lines - self.covered, self.share())
    }

    fn header(name: &str) -> String {
        format!("| {name:<52} |  Lines | Uncovered | Coverage |\n|{:-<54}|-------:|----------:|---------:|\n", "")
    }
}

#[derive(Debug, Default)]
struct Report {
    /// Markdown tables of the files, the excluded code and the crates.
    tables: String,
    /// One line of text for each uncovered line of code.
    uncovered: String,
    total: Count,
}

/// Summarizes a measurement. Fails if the runs have executed code that is listed as unable to run.
fn report(sources: &[Source], exclusions: &Exclusions, files: &BTreeMap<String, Executed>) -> Result<Report> {
    let mut report = Report { tables: Count::header("File"), ..Report::default() };
    let mut packages: BTreeMap<&str, Count> = BTreeMap::new();
    let mut excluded = vec![0; exclusions.entries.len()];
    let mut wrongly_listed = BTreeSet::new();
    for source in sources {
        let mut lines = files.get(&source.path).cloned().unwrap_or_default();
        // The compiler has no record of a function that it did not compile, and may record only the signature of an
        // unused `async fn`. The lines of such a function are counted in the source.
        for function in &source.functions {
            if lines.range(function.lines.clone()).all(|(&line, &executed)| line <= function.body && !executed) {
                lines.extend(source.code_lines(function).into_iter().map(|line| (line, false)));
            }
        }
        let (text, mut file): (Vec<&str>, _) = (source.text.lines().collect(), Count::default());
        for (line, executed) in lines {
            let function = source.function_at(line).map_or("a macro or constant", |function| &function.name);
            if let Some(entry) = exclusions.entries.iter().position(|entry| entry.contains(source, line)) {
                excluded[entry] += 1;
                wrongly_listed.extend(executed.then(|| format!("\n  {}::{function}", source.path)));
            } else if source.is_simulated(line) {
                for count in [&mut file, packages.entry(&source.package).or_default(), &mut report.total] {
                    count.lines += 1;
                    count.covered += usize::from(executed);
                }
                if !executed {
                    let code = text.get(line - 1).unwrap_or(&"").trim();
                    writeln!(report.uncovered, "{}:{line}: {function}: {code}", source.path)?;
                }
            }
        }
        if 0 < file.lines {
            report.tables += &file.row(&source.path);
        }
    }
    if !wrongly_listed.is_empty() {
        let functions = String::from_iter(wrongly_listed);
        return Err(format!("this code ran in simulation; remove it from {LIST}, then use --reuse:{functions}").into());
    }
    report.tables += "\n| Lines | Cannot run in simulation | Reason |\n|--:|---|---|\n";
    for (entry, lines) in exclusions.entries.iter().zip(&excluded) {
        writeln!(report.tables, "| {lines} | `{}` | {} |", entry.code.join("`, `"), entry.reason)?;
    }
    writeln!(
        report.tables,
        "| {} | Total | The tests of this code are listed in `{LIST}`. |\n",
        excluded.iter().sum::<usize>()
    )?;
    report.tables += &Count::header("Crate");
    report.tables.extend(packages.iter().map(|(package, count)| count.row(package)));
    report.tables += &report.total.row("Total");
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exclusions::Entry;

    fn report_with(excluded: &str) -> Result<Report> {
        let text = "fn partly() {\n mutant!(set, X => return);\n missed();\n}\nfn real() {}\nfn unrecorded() {\n // Text\n}\n\
                    async fn unused() {\n body();\n}";
        let lcov = "SF:/other/server/src/a.rs\nDA:3,1\nend_of_record\n\
                    SF:/repo/server/src/a.rs\nDA:1,7\nDA:2,7\nDA:3,0\nDA:4,7\nDA:5,0\nDA:9,0\nend_of_record\n";
        let entry = Entry { code: vec![excluded.to_owned()], reason: String::new(), tests: Vec::new() };
        report(&[source::example(text)], &Exclusions { entries: vec![entry] }, &parse_lcov(lcov, Path::new("/repo")))
    }

    #[test]
    fn mutants_and_listed_code_do_not_count_but_a_function_without_a_record_does() {
        let report = report_with("server/src/a.rs::real").unwrap();
        assert_eq!((report.total, report.total.share().as_str()), (Count { lines: 8, covered: 2 }, "25.0%"));
        assert_eq!(report.uncovered.lines().next(), Some("server/src/a.rs:3: partly: missed();"));
    }

    #[test]
    fn listed_code_that_ran_is_an_error() {
        let error = report_with("server/src/a.rs").unwrap_err().to_string();
        assert!(error.ends_with(":\n  server/src/a.rs::partly"), "{error}");
    }
}
