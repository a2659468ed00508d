//! Shell completions, generated from the flag table and the `util` commands.

use crate::flags::table::{Flag, Kind};
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command, ValueHint};
use clap_complete::Shell;

/// Generates the completion script for the name by which the program was `called`. As `etcdutl`, it has only the `util`
/// commands.
pub fn script(shell: Shell, called: &'static str, util: Command) -> String {
    let (program, mut command) = match called.split_once(' ') {
        Some((program, _)) => {
            let flags = Flag::all().filter(|flag| flag.kind != Kind::Ignored).map(argument);
            (program, Command::new(program).args(flags).subcommand(util).disable_help_subcommand(true))
        }
        None => (called, util.name(called)),
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, program, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

fn argument(flag: &Flag) -> Arg {
    let argument = Arg::new(flag.name).long(flag.name).help(flag.about());
    match (flag.kind, flag.name.rsplit('-').next()) {
        (Kind::Bool, _) => argument.action(ArgAction::SetTrue),
        (Kind::OneOf(choices), _) => argument.value_parser(PossibleValuesParser::new(choices)),
        (_, Some("dir")) => argument.value_hint(ValueHint::DirPath),
        (_, Some("file" | "cert" | "cacert" | "key" | "outputs")) => argument.value_hint(ValueHint::FilePath),
        _ => argument.value_hint(ValueHint::Other),
    }
}
