//! Reads scenarios from files, in the encodings that editors and shells produce, or from the copy embedded in the
//! binary.
//!
//! A file on disk always takes precedence. A bare name refers to the project's scenario of that name. If there is no
//! `scenarios/` directory, as is usual for an installed simulator, paths under it refer to the embedded copy.
#![allow(clippy::disallowed_methods, reason = "uses real files, outside every simulated run")]

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use include_dir::Dir;

/// The default directory of scenarios.
pub const SCENARIOS_DIR: &str = "scenarios";
/// The directory of scenarios that reproduce publicly reported outages.
pub const OUTAGES_DIR: &str = "scenarios/outages";
/// The directories that are searched for a bare name, in order.
const NAMED_IN: [&str; 3] = [SCENARIOS_DIR, OUTAGES_DIR, "scenarios/regressions"];

static BUNDLED: OnceLock<&Dir<'_>> = OnceLock::new();

/// Registers the copy of `scenarios/` that is embedded in the binary.
pub fn bundle(scenarios: &'static Dir<'_>) {
    BUNDLED.get_or_init(|| scenarios);
}

/// Reads a file in UTF-8, or in the UTF-16 that PowerShell's `>` writes. A decoding error includes the line number.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    let path = path.as_ref();
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => elsewhere(path).unwrap_or(Err(error))?,
        read => read?,
    };
    evenkeel_types::encoding::decoded(bytes).map_err(|why| io::Error::new(ErrorKind::InvalidData, why))
}

/// Whether `path` is a directory, either on disk or in the embedded copy.
pub fn is_dir(path: impl AsRef<Path>) -> bool {
    path.as_ref().is_dir() || lacks_scenarios() && bundled_dir(path.as_ref()).is_some()
}

/// Returns the `*.toml` files of a directory, sorted by path.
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

/// Suggests a correction for a mistyped `path`: another path, or the name of an embedded scenario.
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

/// Returns the names of the embedded scenarios.
pub fn bundled_names() -> impl Iterator<Item = String> {
    let paths =
        [SCENARIOS_DIR, OUTAGES_DIR].into_iter().filter_map(|dir| bundled_dir(Path::new(dir))).flat_map(paths_in);
    paths.filter_map(|path| Some(path.file_name()?.to_str()?.strip_suffix(".toml")?.to_owned()))
}

/// Returns the embedded scenario with this name or path, regardless of the files on disk.
pub fn bundled_text(name: &str) -> Option<String> {
    let mut places = places_of(Path::new(name)).into_iter().chain([name.into()]);
    String::from_utf8(places.find_map(|place| bundled_file(&place))?).ok()
}

fn places_of(name: &Path) -> [PathBuf; 3] {
    NAMED_IN.map(|dir| Path::new(dir).join(name).with_extension("toml"))
}

/// Resolves a path that does not exist, as a bare name or as a path into the embedded copy.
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
    let all = *BUNDLED.get()?;
    let below = path.strip_prefix(SCENARIOS_DIR).ok()?;
    if below.as_os_str().is_empty() { Some(all) } else { all.get_dir(below) }
}

fn paths_in(dir: &'static Dir<'static>) -> impl Iterator<Item = PathBuf> {
    dir.files().map(|file| Path::new(SCENARIOS_DIR).join(file.path()))
}
