//! Where scenarios come from: files of people, as they really save them, and those that came with the program.
//!
//! A file on the disk always goes first. A bare name means the project's scenario of that name. Where there is no folder
//! `scenarios/`, as for a simulator that was installed, paths into it lead to the copy inside the program.
#![allow(clippy::disallowed_methods, reason = "uses real files, outside every simulated run")]

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use include_dir::Dir;

/// Where scenarios are when nobody says.
pub const SCENARIOS_DIR: &str = "scenarios";
/// And those that tell of public outages.
pub const OUTAGES_DIR: &str = "scenarios/outages";
/// Where a bare name is looked for, in this order.
const NAMED_IN: [&str; 3] = [SCENARIOS_DIR, OUTAGES_DIR, "scenarios/regressions"];

static BUNDLED: OnceLock<&Dir<'_>> = OnceLock::new();

/// The program was built with this copy of `scenarios/`.
pub fn bundle(scenarios: &'static Dir<'_>) {
    BUNDLED.get_or_init(|| scenarios);
}

/// The text of a file in UTF-8, or in the UTF-16 that PowerShell's `>` writes. An error names the line.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    let path = path.as_ref();
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => elsewhere(path).unwrap_or(Err(error))?,
        read => read?,
    };
    evenkeel::config::encoding::decoded(bytes).map_err(|why| io::Error::new(ErrorKind::InvalidData, why))
}

/// Whether this is a folder, on the disk or in the program.
pub fn is_dir(path: impl AsRef<Path>) -> bool {
    path.as_ref().is_dir() || lacks_scenarios() && bundled_dir(path.as_ref()).is_some()
}

/// The files `*.toml` of a folder, in order.
pub fn toml_files(dir: impl AsRef<Path>) -> io::Result<Vec<PathBuf>> {
    let dir = dir.as_ref();
    let mut paths: Vec<PathBuf> = match bundled_dir(dir).filter(|_| lacks_scenarios()) {
        Some(bundled) => paths_in(bundled).collect(),
        None => std::fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
    };
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
    paths.sort();
    Ok(paths)
}

/// The scenario that somebody who typed `path` probably meant: a path, or the name of one inside the program.
pub fn nearest(path: &str) -> Option<PathBuf> {
    fn stem(path: &Path) -> Option<&str> {
        path.file_stem()?.to_str()
    }
    let with_ending = Some(Path::new(path).with_extension("toml")).filter(|path| path.exists());
    let files = NAMED_IN.iter().flat_map(|dir| toml_files(dir).unwrap_or_default());
    let known: Vec<PathBuf> = with_ending.into_iter().chain(files).chain(bundled_names().map(PathBuf::from)).collect();
    let near = evenkeel_scenario::nearest(stem(Path::new(path))?, known.iter().filter_map(|path| stem(path)))?;
    known.iter().find(|path| stem(path) == Some(near)).cloned()
}

/// The names of the scenarios inside the program.
pub fn bundled_names() -> impl Iterator<Item = String> {
    let paths =
        [SCENARIOS_DIR, OUTAGES_DIR].into_iter().filter_map(|dir| bundled_dir(Path::new(dir))).flat_map(paths_in);
    paths.filter_map(|path| Some(path.file_name()?.to_str()?.strip_suffix(".toml")?.to_owned()))
}

/// The scenario of this name or path inside the program, whatever is on the disk.
pub fn bundled_text(name: &str) -> Option<String> {
    let mut places = places_of(Path::new(name)).into_iter().chain([name.into()]);
    String::from_utf8(places.find_map(|place| bundled_file(&place))?).ok()
}

fn places_of(name: &Path) -> [PathBuf; 3] {
    NAMED_IN.map(|dir| Path::new(dir).join(name).with_extension("toml"))
}

/// What a path means that leads to no file.
fn elsewhere(path: &Path) -> Option<io::Result<Vec<u8>>> {
    if path.parent() != Some(Path::new("")) || path.extension().is_some() {
        return bundled_file(path).filter(|_| lacks_scenarios()).map(Ok);
    }
    let places = places_of(path);
    let on_disk = places.iter().find(|place| place.exists()).map(std::fs::read);
    on_disk.or_else(|| places.iter().find_map(|place| bundled_file(place)).map(Ok))
}

fn lacks_scenarios() -> bool {
    !Path::new(SCENARIOS_DIR).is_dir()
}

fn bundled_file(path: &Path) -> Option<Vec<u8>> {
    Some(BUNDLED.get()?.get_file(path.strip_prefix(SCENARIOS_DIR).ok()?)?.contents().to_vec())
}

fn bundled_dir(path: &Path) -> Option<&'static Dir<'static>> {
    let (all, below) = (*BUNDLED.get()?, path.strip_prefix(SCENARIOS_DIR).ok()?);
    if below.as_os_str().is_empty() { Some(all) } else { all.get_dir(below) }
}

fn paths_in(dir: &'static Dir<'static>) -> impl Iterator<Item = PathBuf> {
    dir.files().map(|file| Path::new(SCENARIOS_DIR).join(file.path()))
}
