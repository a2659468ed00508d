//! `--help` and `--version`.

use evenkeel::release::{EVENKEEL, Release};

use super::table::FLAGS;

const USAGE: &str = "\
Usage:

  evenkeel [flags]
    Start a server.

  evenkeel util snapshot status|restore FILE
    Check a backup, or make a data directory of it. `evenkeel util --help` has more.

  evenkeel --version
    Show the version.

  evenkeel --help
    Show this text.

  evenkeel --config-file PATH
    Start a server from a configuration file; other flags and the environment are then ignored.

Every flag can also be set by an environment variable: --data-dir is ETCD_DATA_DIR.
";

pub(super) fn help() -> String {
    let mut text = USAGE.to_owned();
    for (section, flags) in FLAGS {
        text += &format!("\n{section}:\n");
        for flag in *flags {
            text += &format!("  --{} '{}'\n", flag.name, flag.default);
            text += &format!("    {}\n", flag.about());
        }
    }
    text
}

/// etcd's four lines, which tools read, and our own.
pub(super) fn version(release: Release) -> String {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {}\nGit SHA: evenkeel-{own}\nGo Version: none\nGo OS/Arch: {}/{architecture}\n\
         Evenkeel Version: {own}\n",
        release.server(),
        std::env::consts::OS,
        own = EVENKEEL,
    )
}
