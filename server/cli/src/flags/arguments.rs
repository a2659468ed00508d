//! Reads a command line as etcd's subcommands do, which use Go's `cobra` and `pflag`, and rewrites it for clap.
//!
//! Flags may precede their subcommand, a value may start with a hyphen, a boolean may have a value, an integer may be in
//! Go's syntax, and the items of a list may be quoted. Anything that is not understood is left for clap to report.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::error::ErrorKind;
use clap::{Arg, Command};

use super::go;

/// The parts of a command line, each in its original order.
#[derive(Default)]
pub struct CommandLine {
    /// The program and its subcommands.
    pub commands: Vec<OsString>,
    /// Each flag, including its hyphens, with its value.
    pub flags: Vec<(String, Option<OsString>)>,
    /// The positional arguments.
    pub words: Vec<OsString>,
}

impl CommandLine {
    /// Splits `arguments`, which start with the program name, according to the definitions in `root`.
    pub fn read(mut root: Command, arguments: impl Iterator<Item = OsString>) -> Result<CommandLine, clap::Error> {
        root.build();
        let mut command = &root;
        let mut rest = arguments.peekable();
        let mut line = CommandLine::default();
        line.commands.extend(rest.next());
        while let Some(argument) = rest.next().filter(|argument| argument != "--") {
            if !is_flag(&argument) {
                // The stray word in `--debug true start` does not end the search for the subcommand.
                let may_be_command = line.words.iter().all(|word| boolean(Some(word)).is_some());
                match subcommand(command, &argument).filter(|_| may_be_command) {
                    Some(found) => {
                        command = found;
                        line.commands.push(argument);
                    }
                    None => line.words.push(argument),
                }
                continue;
            }
            let (name, mut value) = split(&argument);
            match find_flag(command, &name) {
                Some(flag) if flag.get_num_args().is_some_and(|count| 0 < count.min_values()) => {
                    // Go would take the next flag as the value, which hides an empty variable in a script.
                    let is_value = |next: &OsString| !is_flag(next) || find_flag(command, &split(next).0).is_none();
                    value = value
                        .or_else(|| rest.next_if(is_value))
                        .map(|value| respelled(flag, &value).map_or(value, Into::into));
                }
                // Go would turn the verification off, which is the opposite of what was meant.
                Some(_) if name.starts_with("--insecure") && value.is_none() && boolean(rest.peek()) == Some(false) => {
                    let why = format!("a separate word does not turn {name} off; write {name}=false\n");
                    return Err(clap::Error::raw(ErrorKind::NoEquals, why));
                }
                Some(flag) if !flag.get_action().takes_values() => match boolean(value.as_ref()) {
                    Some(true) => value = None,
                    Some(false) => {
                        line.flags.retain(|(earlier, _)| *earlier != name);
                        continue;
                    }
                    None => {}
                },
                // Only booleans have an optional value.
                Some(_) => value = boolean(value.as_ref()).map(|is_on| is_on.to_string().into()).or(value),
                None => {}
            }
            line.flags.push((name, value));
        }
        line.words.extend(rest);
        Ok(line)
    }

    /// Returns the arguments for clap.
    pub fn into_arguments(self) -> Vec<OsString> {
        let flags = self.flags.into_iter().map(|(name, value)| match value {
            Some(value) => [name.into(), value].join(OsStr::new("=")),
            None => name.into(),
        });
        let separator = (!self.words.is_empty()).then(|| "--".into());
        self.commands.into_iter().chain(flags).chain(separator).chain(self.words).collect()
    }
}

fn is_flag(argument: &OsStr) -> bool {
    matches!(argument.as_bytes(), [b'-', _, ..])
}

fn split(flag: &OsStr) -> (String, Option<OsString>) {
    let mut parts = flag.as_bytes().splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
    (parts.next().unwrap_or_default().to_string_lossy().into_owned(), parts.next().map(OsString::from))
}

fn boolean(word: Option<&OsString>) -> Option<bool> {
    go::boolean(word?.to_str()?)
}

/// Finds a subcommand by its name or a prefix of it. Clap decides later whether that prefix is allowed.
fn subcommand<'a>(command: &'a Command, word: &OsStr) -> Option<&'a Command> {
    let by_prefix = || command.get_subcommands().find(|it| it.get_name().as_bytes().starts_with(word.as_bytes()));
    command.find_subcommand(word).or_else(by_prefix)
}

/// Finds a flag of `command`, or of a subcommand that may still follow.
fn find_flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let has_name = |flag: &&Arg| match name.strip_prefix("--") {
        Some(long) => flag.get_long() == Some(long) || flag.get_all_aliases().is_some_and(|all| all.contains(&long)),
        None => name.chars().skip(1).eq(flag.get_short()),
    };
    command.get_arguments().find(has_name).or_else(|| command.get_subcommands().find_map(|it| find_flag(it, name)))
}

/// Converts a list or an integer to clap's syntax. Leading zeros stay decimal, as in earlier releases.
fn respelled(flag: &Arg, value: &OsStr) -> Option<String> {
    let text = value.to_str()?;
    let kind = flag.get_value_parser().type_id();
    if flag.get_value_delimiter().is_some() {
        return Some(text.replace('"', ""));
    }
    let integers = [TypeId::of::<u32>(), TypeId::of::<u64>(), TypeId::of::<usize>(), TypeId::of::<i64>()];
    let is_converted = integers.into_iter().any(|integer| kind == integer) && text.parse::<i64>().is_err();
    go::signed(text).filter(|_| is_converted).map(|number| number.to_string())
}
