//! Parses the command line, the environment and the configuration file. The flags are etcd's and have the same meaning.
//!
//! `table` lists every flag with its type, default, help text and effect. All three sources fill the same
//! `values::Values`, and `settings` validates those values and turns them into [`Settings`]. A flag that tunes
//! something Evenkeel does not have is accepted with a warning. Nothing in this module inspects the host.
//!
//! The parser is hand-written because general-purpose parsers offer neither Go's syntax nor etcd's exit codes, and both
//! are part of the interface. In Go's syntax, `-x` equals `--x`, a boolean takes a value only after `=`, numbers may be
//! hexadecimal or octal, and durations look like `1h30m`.
//!
//! | Error | Exit code |
//! |---|---|
//! | unknown flag, bad syntax, a value of the wrong type | 2 |
//! | a stray argument, a bad environment variable or configuration file, conflicting values | 1 |

use std::io;

use evenkeel_server::release::Release;

pub mod addresses;
#[doc(hidden)]
pub mod arguments;
mod auth;
#[doc(hidden)]
pub mod cgroup;
mod compaction;
pub mod discovery;
mod experimental;
mod file;
mod gates;
pub mod go;
mod help;
mod hint;
mod limits;
pub mod log;
mod removed;
mod settings;
pub mod table;
pub mod tls;
pub mod urls;
mod values;
mod yaml;

pub use help::version;
pub use log::{LogFormat, LogLevel, LogOutput, LogSettings};
pub use settings::Settings;

/// What the command line asks for.
#[derive(Debug)]
pub enum Command {
    /// Run the server.
    Serve(Box<Settings>),
    /// Print this text to standard output and exit.
    Print(String),
    /// Print the [`version`] text for this release and exit.
    Version(Release),
}

/// A usage or configuration error that prevents startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The process's exit code.
    pub exit: u8,
    /// One line: what is wrong and what to do.
    pub message: String,
}

impl ConfigError {
    fn usage(message: impl Into<String>) -> ConfigError {
        ConfigError { exit: 2, message: message.into() }
    }

    fn config(message: impl Into<String>) -> ConfigError {
        ConfigError { exit: 1, message: message.into() }
    }
}

/// Parses the arguments (without the program name) and the environment. `read` reads the configuration file, which may
/// be in UTF-8 or UTF-16.
pub fn parse<T: Into<Vec<u8>>>(
    arguments: &[String],
    environment: &[(String, String)],
    read: impl FnOnce(&str) -> io::Result<T>,
) -> Result<Command, ConfigError> {
    let mut values = match values::from_arguments(arguments)? {
        values::Parsed::Values(values) => values,
        values::Parsed::Help => return Ok(Command::Print(help::help())),
        values::Parsed::Version(release) => return Ok(Command::Version(release)),
    };
    let path = values.config_file().map(str::to_owned).or_else(|| {
        let variable = environment.iter().find(|(name, value)| name == "ETCD_CONFIG_FILE" && !value.is_empty());
        variable.map(|(_, path)| path.clone())
    });
    if let Some(path) = path {
        let bytes = read(&path).map_err(|error| {
            ConfigError::config(format!("cannot read the configuration file {path}: {error}; check --config-file"))
        })?;
        let ignored: Vec<String> = (values.iter().map(|(flag, ..)| flag.name).filter(|name| *name != "config-file"))
            .map(|name| format!("--{name}"))
            .collect();
        values = file::values(&path, bytes.into())?;
        if !ignored.is_empty() {
            let ignored = ignored.join(", ");
            values.warnings.push(format!(
                "ignoring {ignored} because a configuration file is in use; move these settings into {path}"
            ));
        }
    } else {
        values.add_environment(environment)?;
    }
    experimental::translate(&mut values);
    settings::settings(values, arguments).map(|settings| Command::Serve(Box::new(settings)))
}

#[cfg(test)]
mod tests;
