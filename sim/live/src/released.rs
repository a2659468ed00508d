//! Tests that every command line which an earlier release accepted is still accepted.

use clap::Parser;

use crate::args::Cli;

/// Each line is a command line that the release accepted. A file has only what the files before it lack.
const RELEASES: [&str; 2] =
    [include_str!("../tests/released/aabe6eb/commands.txt"), include_str!("../tests/released/ccd8270/commands.txt")];

#[test]
fn every_command_line_of_a_release_is_accepted() {
    for line in RELEASES.iter().flat_map(|commands| commands.lines()) {
        if let Err(error) = Cli::try_parse_from(["evenkeel-live"].into_iter().chain(line.split(' '))) {
            panic!("{line}: {error}");
        }
    }
}
