//! The command line, the environment and the configuration file: etcd's flags, with etcd's meaning.
//!
//! One `table` lists every flag with its kind, default, help text and effect on us. All three sources fill the
//! same `values::Values` from it, and `settings` turns those into a checked [`Settings`]. A flag that tunes
//! something that we do not have is taken, and a line of the log says so. Nothing here looks at the machine.
//!
//! The parser is our own: Go's syntax (`-x` equals `--x`, a bool takes its value only behind `=`, numbers may be hex
//! or octal, durations like `1h30m`) and etcd's exit codes are the interface here, and general parsers offer
//! neither.
//!
//! | what is wrong | exit |
//! |---|---|
//! | unknown flag, bad syntax, a value of the wrong kind | 2 |
//! | a stray argument, the environment, the configuration file, values that contradict each other | 1 |

use std::io;

mod auth;
mod care;
mod compaction;
pub mod discovery;
mod experimental;
mod file;
mod gates;
pub mod go;
mod help;
mod hint;
pub mod log;
mod settings;
pub mod table;
mod tls;
pub mod urls;
mod values;
mod yaml;

pub use log::{LogFormat, LogLevel, LogOutput, LogSettings};
pub use settings::Settings;

/// What the command line asks for.
#[derive(Debug)]
pub enum Command {
    /// Serve.
    Serve(Box<Settings>),
    /// Print this to standard output, and be done.
    Print(String),
}

/// Why nothing was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The process's exit code.
    pub exit: u8,
    /// One line: what is wrong and what to do.
    pub message: String,
}

impl Refusal {
    fn usage(message: impl Into<String>) -> Refusal {
        Refusal { exit: 2, message: message.into() }
    }

    fn config(message: impl Into<String>) -> Refusal {
        Refusal { exit: 1, message: message.into() }
    }
}

/// Reads the arguments (without the program's name) and the environment; `read` reads the configuration file, whose text
/// may be in any encoding that YAML knows.
pub fn parse<T: Into<Vec<u8>>>(
    arguments: &[String],
    environment: &[(String, String)],
    read: impl FnOnce(&str) -> io::Result<T>,
) -> Result<Command, Refusal> {
    let mut values = match values::from_arguments(arguments)? {
        values::Parsed::Values(values) => values,
        values::Parsed::Help => return Ok(Command::Print(help::help())),
        values::Parsed::Version(release) => return Ok(Command::Print(help::version(release))),
    };
    let path = values.config_file().map(str::to_owned).or_else(|| {
        let variable = environment.iter().find(|(name, value)| name == "ETCD_CONFIG_FILE" && !value.is_empty());
        variable.map(|(_, path)| path.clone())
    });
    if let Some(path) = path {
        let bytes = read(&path).map_err(|error| {
            Refusal::config(format!("cannot read the configuration file {path}: {error}; check --config-file"))
        })?;
        let ignored: Vec<String> = (values.iter().map(|(flag, ..)| flag.name).filter(|name| *name != "config-file"))
            .map(|name| format!("--{name}"))
            .collect();
        values = file::values(&path, bytes.into())?;
        if !ignored.is_empty() {
            let ignored = ignored.join(", ");
            values
                .warnings
                .push(format!("beside a configuration file flags count for nothing; put into {path}: {ignored}"));
        }
    } else {
        values.add_environment(environment)?;
    }
    experimental::translate(&mut values);
    settings::settings(values, arguments).map(|settings| Command::Serve(Box::new(settings)))
}

#[cfg(test)]
mod listed;
#[cfg(test)]
mod of_others;
#[cfg(test)]
mod released;
#[cfg(test)]
mod tests;
