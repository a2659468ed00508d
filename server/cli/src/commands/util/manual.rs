//! The man pages, generated from the same definitions as `--help`. They contain no date, so that package builds are
//! reproducible.

use std::path::Path;

use crate::flags::table::{FLAGS, Kind};
use clap::{Arg, Command};
use evenkeel_server::release::EVENKEEL;
use roff::{Roff, bold, italic, roman};

const SERVER: &str = "Runs one member of an Evenkeel cluster. The flags are those of etcd 3.7. A boolean flag takes \
    a value only after an equals sign, as in --pre-vote=false. Durations are written as 100ms, 5s or 1h30m, and \
    lists are comma-separated.";
const ENVIRONMENT: &str = "Every flag can also be set with an environment variable, such as ETCD_DATA_DIR for \
    --data-dir. Setting both a flag and its variable is an error. If --config-file is set, other flags and their \
    variables are ignored. NOTIFY_SOCKET and WATCHDOG_USEC are used for systemd's readiness notification and \
    watchdog.";
const SIGNALS: &str = "SIGTERM or SIGINT starts a graceful shutdown: the member transfers leadership if it is the \
    leader, completes the requests that it has accepted, and then terminates with the same signal. A second signal \
    terminates it immediately.";
const EXITS: &str = "0 after --help or --version, and when the member has been removed from the cluster; 2 for a \
    usage error; 1 for any other error.";

/// Writes both pages.
pub fn write(dir: &Path, util: Command) -> Result<(), String> {
    let pages = [("evenkeel.1", of_server()), ("evenkeel-util.1", of_util(util))];
    std::fs::create_dir_all(dir)
        .and_then(|()| pages.iter().try_for_each(|(name, page)| std::fs::write(dir.join(name), page.render())))
        .map_err(|error| format!("cannot write into {}: {error}", dir.display()))
}

fn begin(name: &str, about: &str, synopsis: &str, description: &str) -> Roff {
    let mut page = Roff::new();
    page.control("TH", [&name.to_uppercase(), "1", " ", &format!("Evenkeel {EVENKEEL}")]);
    // A flag must not be broken at the end of a line.
    page.control("nh", []).control("ad", ["l"]);
    sections(
        &mut page,
        &[("NAME", &format!("{name} - {about}")), ("SYNOPSIS", synopsis), ("DESCRIPTION", description)],
    );
    page
}

fn sections(page: &mut Roff, sections: &[(&str, &str)]) {
    for &(title, text) in sections {
        page.control("SH", [title]).text([roman(text)]);
    }
}

fn of_server() -> Roff {
    let mut page = begin("evenkeel", "etcd-compatible replicated key-value store", "evenkeel [FLAG]...", SERVER);
    page.control("SH", ["OPTIONS"]);
    for &(section, flags) in FLAGS {
        page.control("SS", [section]);
        for flag in flags {
            let value = match flag.kind {
                Kind::Bool | Kind::Ignored => String::new(),
                Kind::Text => " TEXT".into(),
                Kind::Uint | Kind::Int => " NUMBER".into(),
                Kind::Duration => " DURATION".into(),
                Kind::OneOf(choices) => format!(" {}", choices.join("|")),
            };
            page.control("TP", []).text([bold(format!("--{}", flag.name)), italic(value)]).text([roman(flag.about())]);
            if !flag.default.is_empty() {
                page.text([roman(format!("Default: {}", flag.default))]);
            }
        }
    }
    let others = "evenkeel-util(1), etcdctl(1)";
    sections(
        &mut page,
        &[("ENVIRONMENT", ENVIRONMENT), ("SIGNALS", SIGNALS), ("EXIT STATUS", EXITS), ("SEE ALSO", others)],
    );
    page
}

fn of_util(util: Command) -> Roff {
    let description = "Offline tools for snapshot files and for the data directories of stopped members. When the \
        program is invoked under the name etcdutl, it accepts these commands without the word util.";
    let mut page = begin(
        "evenkeel-util",
        "offline tools for snapshot files and data directories",
        "evenkeel util COMMAND [OPTION]...",
        description,
    );
    page.control("SH", ["OPTIONS"]);
    arguments(&mut page, &util);
    page.control("SH", ["COMMANDS"]);
    commands(&mut page, "", &util);
    let exits = "0 on success, 128 for a usage error, 1 for any other error.";
    sections(&mut page, &[("EXIT STATUS", exits), ("SEE ALSO", "evenkeel(1), etcdctl(1)")]);
    page
}

fn commands(page: &mut Roff, before: &str, parent: &Command) {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = format!("{before}{} ", command.get_name());
        if !command.has_subcommands() {
            let title = name.clone() + &command.get_positionals().map(value).collect::<Vec<_>>().join(" ");
            page.control("SS", [title.trim()]).text([roman(command.get_about().unwrap_or_default().to_string())]);
            arguments(page, command);
        }
        commands(page, &name, command);
    }
}

fn arguments(page: &mut Roff, command: &Command) {
    for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
        let Some(long) = argument.get_long() else { continue };
        let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
        page.control("TP", []).text([bold(format!("{short}--{long}=")), italic(value(argument))]);
        page.text([roman(argument.get_help().unwrap_or_default().to_string())]);
        for default in argument.get_default_values() {
            page.text([roman(format!("[default: {}]", default.display()))]);
        }
    }
}

fn value(argument: &Arg) -> String {
    let choices = argument.get_value_parser().possible_values();
    match choices {
        Some(choices) => choices.map(|choice| choice.get_name().to_owned()).collect::<Vec<_>>().join("|"),
        None => argument.get_value_names().unwrap_or_default().iter().map(ToString::to_string).collect(),
    }
}
