//! The macro [`commit!`], which gives `--version` the Git commit of the build.
//!
//! A build script would recompile its package's library after every commit. A macro recompiles only the target that
//! uses it, so use it only in binaries.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this code runs in the compiler")]

use std::path::Path;
use std::process::Command;

use proc_macro::TokenStream;

/// `git archive` replaces this placeholder with the commit (see `.gitattributes`).
const ARCHIVED: &str = "$Format:%H$";
/// The number of hexadecimal digits to show.
const DIGITS: usize = 12;

/// Expands to a `&'static str` with the first 12 digits of the commit that is checked out, or from which the source
/// archive was made. Expands to `"unknown"` if neither is known. Uncommitted changes do not affect the result.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let (commit, inputs) = match ARCHIVED.starts_with('$') {
        true => checkout().unwrap_or_default(),
        false => (ARCHIVED.to_owned(), Vec::new()),
    };
    let commit = commit.get(..DIGITS).unwrap_or("unknown");
    // Including a file makes Cargo recompile the caller when that file changes. The contents are not linked.
    let inputs: String = inputs.iter().map(|path| format!("const _: &[u8] = include_bytes!({path:?});")).collect();
    format!("{{ {inputs} {commit:?} }}").parse().expect("the expansion is valid Rust")
}

/// Returns the commit that is checked out, and the files that change when another commit is checked out or created.
fn checkout() -> Option<(String, Vec<String>)> {
    let package = std::env::var("CARGO_MANIFEST_DIR").ok()?;
    let git = |arguments: &[&str]| {
        let output = Command::new("git").current_dir(&package).args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    // The sources may be an untracked copy inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    let inputs = ["HEAD", "logs/HEAD"]
        .into_iter()
        .chain(branch.as_deref())
        .filter_map(|name| Some(Path::new(&package).join(git(&["rev-parse", "--git-path", name])?)))
        .filter(|path| path.is_file())
        .filter_map(|path| path.to_str().map(str::to_owned));
    Some((git(&["rev-parse", "HEAD"])?, inputs.collect()))
}
