//! Tests that every flag which an earlier release accepted is still accepted.

use std::io;

use crate::flags::{Command, parse};

/// Each line is a command line that the release accepted. A file has only what the files before it lack.
const RELEASES: [&str; 3] = [
    include_str!("../../../../tests/released/db28b96/flags.txt"),
    include_str!("../../../../tests/released/aabe6eb/flags.txt"),
    include_str!("../../../../tests/released/ccd8270/flags.txt"),
];

#[test]
fn every_flag_of_a_release_is_taken_as_an_argument_and_as_a_variable() {
    let lines: Vec<&str> = RELEASES.iter().flat_map(|flags| flags.lines()).collect();
    assert!(100 < lines.len(), "etcd has more flags than that");
    let variable = |argument: &String| {
        let (name, value) = argument.trim_start_matches('-').split_once('=').expect("--name=value");
        (format!("ETCD_{}", name.to_uppercase().replace('-', "_")), value.to_owned())
    };
    let mut refused = Vec::new();
    for line in lines {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let variables: Vec<_> = arguments.iter().map(variable).collect();
        for (arguments, variables) in [(&arguments[..], &[][..]), (&[], &variables)] {
            match parse(arguments, variables, |_| Err::<String, _>(io::ErrorKind::NotFound.into())) {
                Ok(Command::Serve(_)) => {}
                other => refused.push(format!("{line}: {other:?}")),
            }
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");
}
