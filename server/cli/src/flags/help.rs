//! `--help` and `--version`.

use super::table::FLAGS;
use evenkeel_server::release::{EVENKEEL, Release};

const USAGE: &str = "\
Usage:

  evenkeel [flags]
    Start a server.

  evenkeel util snapshot status|restore FILE
    Verify a snapshot file, or restore it to a new data directory. See `evenkeel util --help` for more commands.

  evenkeel top [flags]
    Show which key prefixes fill the store of a running cluster, and who causes its load. See `evenkeel top --help`.

  evenkeel grpc-proxy start [flags]
    Start a gRPC proxy, which coalesces watches. See `evenkeel grpc-proxy start --help`.

  evenkeel gateway start [flags]
    Start a TCP proxy. See `evenkeel gateway start --help`.

  evenkeel --version
    Show the version.

  evenkeel --help
    Show this text.

  evenkeel --config-file PATH
    Start a server from a configuration file; other flags and ETCD_* environment variables are then ignored.

Every flag can also be set with an environment variable, such as ETCD_DATA_DIR for --data-dir.
Boolean flags take a value only after an equals sign (--pre-vote=false). Durations look like 100ms, 5s or 1h30m.
Each flag is listed below with its default value.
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

/// The four lines that etcd prints, which tools parse, and a fifth with Evenkeel's version. The binary passes
/// `commit`, so that a new commit does not recompile the library.
pub fn version(release: Release, commit: &str) -> String {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {}\nGit SHA: {commit}\nGo Version: none\nGo OS/Arch: {}/{architecture}\n\
         Evenkeel Version: {EVENKEEL}\n",
        release.server(),
        std::env::consts::OS,
    )
}
