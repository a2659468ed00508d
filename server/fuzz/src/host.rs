//! Fuzzes the parsers of what a host gives to the process: a subcommand's arguments, cgroup files and DNS responses.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use clap::{Command, arg, value_parser};
use evenkeel::transport::dns;
use evenkeel_cli::flags::arguments::CommandLine;
use evenkeel_cli::flags::cgroup;

use crate::Verdict;

/// A command with each kind of flag that the real subcommands have.
fn command() -> Command {
    let flags = [
        arg!(-n --name <TEXT>),
        arg!(--count <NUMBER>).value_parser(value_parser!(u64)),
        arg!(--endpoints <LIST>).value_delimiter(','),
        arg!(--insecure[BOOL]).value_parser(value_parser!(bool)),
        arg!(--debug),
        arg!([FILE]),
    ];
    Command::new("proxy").subcommand(Command::new("start").args(flags))
}

/// The arguments are separated by spaces. The subcommands and the positional arguments must come through unchanged.
pub fn check_arguments(input: &[u8]) -> Verdict {
    let arguments = Vec::from_iter(input.split(|byte| *byte == b' ').map(|word| OsString::from_vec(word.into())));
    let line = CommandLine::read(command(), arguments.iter().cloned())?;
    assert!(line.commands.iter().chain(&line.words).all(|word| arguments.contains(word)));
    Ok(command().try_get_matches_from(line.into_arguments()).map(drop)?)
}

pub fn arguments_seeds() -> Vec<Vec<u8>> {
    ["proxy --count 0x1_0 start -n -a --debug=T", r#"proxy start --endpoints="a",b --insecure=0 -- --file"#]
        .map(Vec::from)
        .into()
}

/// Zero bytes separate the list of cgroups, the list of mounts, and the contents of every other file.
pub fn check_cgroup(input: &[u8]) -> Verdict {
    let limit = cgroup::memory_limit_in(|path| {
        let place = ["/proc/self/cgroup", "/proc/self/mountinfo"].iter().position(|name| path.as_os_str() == *name);
        input.split(|byte| *byte == 0).nth(place.unwrap_or(2)).map(Vec::from)
    });
    assert!(String::from_utf8_lossy(input).contains(&limit.ok_or("there is no limit")?.to_string()));
    Ok(())
}

pub fn cgroup_seeds() -> Vec<Vec<u8>> {
    let files = [
        ["0::/pod/box", r"30 24 0:26 / /c\040g rw shared:4 - cgroup2 none rw", "500"],
        ["4:memory:/box", "1 1 0:1 /box /cg rw - cgroup none rw,memory", "hierarchical_memory_limit 500"],
    ];
    files.map(|files| files.join("\0").into_bytes()).into()
}

/// A response must be accepted only for the query with its ID.
pub fn check_dns(input: &[u8]) -> Verdict {
    dns::read_response(input, 1, true)?;
    assert!(input.starts_with(&[0, 1]) && dns::read_response(input, 2, true).is_err());
    Ok(())
}

/// Returns a response with an SRV record and one with a PTR record.
pub fn dns_seeds() -> Vec<Vec<u8>> {
    let response = |(kind, data): (u8, &[u8])| {
        let header = [0, 1, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
        let question = [2, b'd', b'b', 0, 0, kind, 0, 1];
        [&header[..], &question, &[0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 60, 0, data.len() as u8], data].concat()
    };
    [(33, &b"\0\x01\0\x02\x09\x4c\x02n1\xc0\x0c"[..]), (12, b"\x02n1\0")].map(response).into()
}
