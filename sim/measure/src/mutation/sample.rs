//! Draws the sample, and builds one simulator that contains all of its mutations.
//!
//! All possible mutations are ordered by a hash of the sample's seed and their identity, and the sample is the first
//! ones that compile. It is therefore uniform, and an edit of the sources changes little of it. The build includes
//! spare mutations from the start, so replacing one that does not compile never rebuilds a crate that has compiled.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;

use super::rewrite::{self, DECLARATION, Switch};
use super::sites::Site;
use crate::exclusions::Exclusions;
use crate::simulator::Options;
use crate::source::Source;
use crate::{Result, files};

/// Mutations are built in blocks of this size, so a larger sample often needs no new build. About a tenth do not compile.
const BLOCK: usize = 400;
/// The maximum number of attempts to build the simulator.
const BUILDS_MAX: usize = 40;
/// The file that receives the run-time support.
const MAIN: &str = "sim/src/main.rs";

/// A possible mutation. Its number is its position in the order of [`shuffled`].
pub struct Mutation<'a> {
    /// A name that stays the same as long as the function does.
    pub id: String,
    pub source: &'a Source,
    pub function: &'a str,
    pub site: &'a Site,
    /// The position of the site among those of the file.
    position: usize,
    pub replacement: &'a str,
}

impl std::fmt::Display for Mutation<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Mutation { id, source, function, site, replacement, .. } = self;
        write!(f, "{id} {}:{}:{}: in {function}, {}", source.path, site.line, site.column, site.describe(replacement))
    }
}

/// Returns all mutations of the code that can run in simulation, in the order that `seed` determines.
pub fn shuffled<'a>(files: &'a [(&Source, Vec<Site>)], exclusions: &Exclusions, seed: u64) -> Vec<Mutation<'a>> {
    let mut mutations = Vec::new();
    let mut occurrences = BTreeMap::<String, u64>::new();
    for (source, sites) in files {
        for (position, site) in sites.iter().enumerate().filter(|(_, site)| exclusions.can_run(source, site.line)) {
            let function = source.function_at(site.line).map_or("", |function| &function.name);
            for replacement in &site.replacements {
                let name = format!("{} {function} {}", source.path, site.describe(replacement));
                let occurrence = *occurrences.entry(name.clone()).and_modify(|count| *count += 1).or_default();
                let id = format!("{:010x}", files::hash(occurrence, name) >> 24);
                mutations.push(Mutation { id, source, function, site, position, replacement });
            }
        }
    }
    mutations.sort_by_cached_key(|mutation| files::hash(seed, &mutation.id));
    mutations
}

/// A simulator with switches.
pub struct Build {
    /// The numbers of the sampled mutations.
    pub sample: Vec<usize>,
    /// A hash of the simulator's sources and optimization level, which determine the result and the cost of every run.
    pub fingerprint: u64,
}

/// Builds the simulator with the first `count` mutations that compile, from a copy of the repository below `work`.
pub fn build(
    mutations: &[Mutation],
    sources: &[Source],
    count: usize,
    options: &Options,
    work: &Path,
) -> Result<Build> {
    let copy = work.join("source");
    let original = read_repository()?;
    // The mutations that do not compile, by ID, with the compiler's message.
    let shipped = sources.iter().map(|source| &source.text).fold(0, files::hash);
    let saved = work.join(format!("rejected-{shipped:016x}.json"));
    let mut rejected: BTreeMap<String, String> =
        files::read(&saved).ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
    for _ in 0..BUILDS_MAX {
        let built = to_build(mutations.len(), count, BLOCK, |number| rejected.contains_key(&mutations[number].id));
        if built.len() < count {
            return Err(format!("only {} mutations are possible; lower --count", built.len()).into());
        }
        let tree = with_switches(original.clone(), mutations, &built, sources)?;
        write_copy(&copy, &tree)?;
        eprintln!("building the simulator with {} switches", built.len());
        let mut cargo = options.build(&copy, work, "--cap-lints allow")?;
        let output = cargo.args(["--keep-going", "--message-format=json"]).stderr(Stdio::piped()).output()?;
        if output.status.success() {
            let code = tree.iter().filter(|(path, _)| affects_runs(path));
            let fingerprint = code.map(|(_, contents)| contents).fold(options.opt_level.into(), files::hash);
            return Ok(Build { sample: built[..count].to_vec(), fingerprint });
        }
        let messages = String::from_utf8_lossy(&output.stdout);
        let messages = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let errors: Vec<Value> =
            messages.map(|line| line["message"].clone()).filter(|it| it["level"] == "error").collect();
        let before = rejected.len();
        // An error outside the switches may be a consequence of one inside them, so it counts only if there is none.
        for blame in [blame_switch, blame_function] {
            if before < rejected.len() {
                break;
            }
            for error in &errors {
                let message = error["message"].as_str().unwrap_or_default();
                let numbers = blame(error, &tree, mutations).into_iter().filter(|number| built.contains(number));
                rejected.extend(numbers.map(|number| (mutations[number].id.clone(), message.to_owned())));
            }
        }
        if before == rejected.len() {
            // The sources have an error of their own, for which mutations may have been rejected wrongly.
            files::write(&saved, "{}")?;
            let errors: String = errors.iter().filter_map(|error| error["rendered"].as_str()).collect();
            return Err(format!("the build failed:\n{errors}{}", String::from_utf8_lossy(&output.stderr)).into());
        }
        eprintln!("dropped {} mutations that do not compile", rejected.len() - before);
        files::write(&saved, serde_json::to_vec_pretty(&rejected)?)?;
    }
    Err(format!("the simulator still does not compile after {BUILDS_MAX} builds; run the command again").into())
}

/// Chooses the numbers of the mutations to build: at least `count` if there are so many, and the spare ones.
fn to_build(total: usize, count: usize, block: usize, is_rejected: impl Fn(usize) -> bool) -> Vec<usize> {
    let mut end = block;
    loop {
        let numbers: Vec<usize> = (0..end.min(total)).filter(|&number| !is_rejected(number)).collect();
        if count <= numbers.len() || total <= end {
            return numbers;
        }
        end += block;
    }
}

/// The contents of files, by their path from the root of the repository.
type Tree = BTreeMap<PathBuf, Vec<u8>>;

fn read_repository() -> Result<Tree> {
    let mut paths = vec![PathBuf::from("Cargo.toml"), PathBuf::from("Cargo.lock")];
    for directory in ["client", "docs", "proto", "scenarios", "server", "sim"] {
        paths.extend(files::list(Path::new(directory))?);
    }
    paths.into_iter().map(|path| Ok((path.clone(), std::fs::read(&path).map_err(files::at(&path))?))).collect()
}

/// Whether a change of this file can change the result of a generated run.
fn affects_runs(path: &Path) -> bool {
    let is_unrelated =
        |part: &std::ffi::OsStr| ["docs", "measure", "scenarios", "tests"].iter().any(|name| part == *name);
    !path.iter().any(is_unrelated) && path.extension().is_none_or(|extension| extension != "md")
}

fn with_switches(mut tree: Tree, mutations: &[Mutation], built: &[usize], sources: &[Source]) -> Result<Tree> {
    for source in sources {
        let mut switches = BTreeMap::new();
        for &number in built.iter().filter(|&&number| mutations[number].source.path == source.path) {
            let Mutation { site, position, replacement, .. } = mutations[number];
            let switch = switches.entry(position).or_insert(Switch { site, mutations: Vec::new() });
            switch.mutations.push((number, replacement));
        }
        let mut text = rewrite::rewrite(&source.text, &Vec::from_iter(switches.into_values()));
        if source.path == format!("{}/src/lib.rs", source.package) {
            text += DECLARATION;
        }
        tree.insert(source.path.clone().into(), text.into());
    }
    let main = files::read(MAIN)?.replacen("fn main(", "fn original_main(", 1);
    let size = format!("const MUTATIONS: usize = {};\n", mutations.len());
    tree.insert(MAIN.into(), (main + include_str!("runtime.rs.in") + &size).into());
    Ok(tree)
}

fn write_copy(copy: &Path, tree: &Tree) -> Result<()> {
    tree.iter().try_for_each(|(path, contents)| files::write(copy.join(path), contents))?;
    for path in files::list(copy)? {
        if !tree.contains_key(path.strip_prefix(copy)?) {
            std::fs::remove_file(&path).map_err(files::at(&path))?;
        }
    }
    Ok(())
}

/// The locations that a compiler error refers to, starting with the primary one.
fn spans(error: &Value) -> Vec<&Value> {
    let parts = [error].into_iter().chain(error["children"].as_array().into_iter().flatten());
    let mut spans: Vec<&Value> = parts.filter_map(|part| part["spans"].as_array()).flatten().collect();
    spans.sort_by_key(|span| span["is_primary"] != true);
    spans
}

/// Blames an error on the first switch that contains one of its locations.
fn blame_switch(error: &Value, tree: &Tree, _: &[Mutation]) -> BTreeSet<usize> {
    let at = |span: &Value| {
        let text = String::from_utf8_lossy(tree.get(Path::new(span["file_name"].as_str()?))?);
        Some(BTreeSet::from_iter(rewrite::mutations_at(&text, span["byte_start"].as_u64()? as usize)))
    };
    spans(error).into_iter().filter_map(at).find(|numbers| !numbers.is_empty()).unwrap_or_default()
}

/// Blames an error on all mutations of the functions that contain its locations.
fn blame_function(error: &Value, _: &Tree, mutations: &[Mutation]) -> BTreeSet<usize> {
    let spans = spans(error);
    let contains = |mutation: &Mutation, span: &Value| {
        let function = || mutation.source.function_at(span["line_start"].as_u64()? as usize);
        span["file_name"] == mutation.source.path && function().is_some_and(|it| it.lines.contains(&mutation.site.line))
    };
    (0..mutations.len()).filter(|&number| spans.iter().any(|span| contains(&mutations[number], span))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exclusions::Entry;
    use crate::mutation::sites;
    use crate::source::example;

    #[test]
    fn the_simulator_has_the_dependency_of_the_run_time_support() {
        let manifest: toml::Value = toml::from_str(include_str!("../../../Cargo.toml")).unwrap();
        assert!(manifest["target"]["cfg(madsim)"]["dependencies"].get("libc").is_some());
    }

    #[test]
    fn the_order_depends_on_the_seed_but_not_on_line_numbers_or_excluded_code() {
        let ids = |before: &str, seed| {
            let source = example(&format!("{before}\nfn f() -> i8 {{ a + b + c < d }}"));
            let entry = Entry { code: vec!["server/src/a.rs::real".into()], reason: String::new(), tests: Vec::new() };
            let files = [(&source, sites::find(&source))];
            Vec::from_iter(shuffled(&files, &Exclusions { entries: vec![entry] }, seed).into_iter().map(|it| it.id))
        };
        assert_eq!(BTreeSet::from_iter(ids("", 0)).len(), 10);
        assert_eq!(ids("", 0), ids("\n\nfn real() { a + b; }", 0));
        assert_ne!(ids("", 0), ids("", 1));
    }

    #[test]
    fn a_rejected_mutation_is_replaced_by_the_next_one() {
        assert_eq!(to_build(100, 2, 4, |number| number == 1), [0, 2, 3]);
        assert_eq!(to_build(100, 2, 4, |number| number < 3), [3, 4, 5, 6, 7]);
        assert_eq!(to_build(4, 2, 4, |number| number < 3), [3]);
    }
}
