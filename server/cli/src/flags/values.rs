//! The raw flag values that were set, each with its source.

use std::collections::BTreeMap;

use super::table::Flag;
use super::{ConfigError, go, hint, removed};
use evenkeel_server::release::Release;

/// Where a value was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    CommandLine,
    Environment,
    File,
}

impl Source {
    /// The name of a flag as it is written in this source.
    pub(super) fn spell(self, flag: &Flag) -> String {
        match self {
            Source::CommandLine => format!("--{}", flag.name),
            Source::Environment => flag.variable(),
            Source::File => format!("{} in the configuration file", flag.name),
        }
    }
}

/// Whether a setting must be hidden in logs. Helm charts pass the root password to their scripts in environment
/// variables, and the discovery user may be written as `name:password`.
fn is_secret(name: &str) -> bool {
    let name = name.to_lowercase().replace('_', "-");
    name.contains("password") || name.ends_with("discovery-user")
}

const HIDDEN: &str = "(hidden)";

/// The command line with passwords hidden, for logging.
pub(super) fn without_secrets(arguments: &[String]) -> Vec<String> {
    let mut is_next = false;
    let shown = |argument: &String| match argument.split_once('=') {
        _ if std::mem::take(&mut is_next) => HIDDEN.to_owned(),
        Some((name, _)) if is_secret(name) => format!("{name}={HIDDEN}"),
        parts => {
            is_next = parts.is_none() && argument.starts_with('-') && is_secret(argument);
            argument.clone()
        }
    };
    arguments.iter().map(shown).collect()
}

/// The values that were set, by flag name. Each has been checked against the flag's type.
#[derive(Debug, Default)]
pub(super) struct Values {
    set: BTreeMap<&'static str, (String, Source)>,
    /// Warnings to log once logging has been set up.
    pub(super) warnings: Vec<String>,
    /// Environment variables used.
    pub(super) used_environment: Vec<(String, String)>,
    /// Whether a flag, variable or key requests the v2 discovery of etcd 3.6 and earlier.
    pub(super) wants_v2_discovery: bool,
}

/// The result of parsing the command line.
pub(super) enum Parsed {
    Values(Values),
    Help,
    Version(Release),
}

/// Reads the command line as Go's `flag` package does.
pub(super) fn from_arguments(arguments: &[String]) -> Result<Parsed, ConfigError> {
    let mut values = Values::default();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        if argument == "--" {
            if let Some(stray) = rest.next() {
                return Err(stray_argument(stray));
            }
            break;
        }
        let Some(body) = argument.strip_prefix('-').filter(|body| !body.is_empty()) else {
            return Err(stray_argument(argument));
        };
        let body = body.strip_prefix('-').unwrap_or(body);
        if body.is_empty() || body.starts_with(['-', '=']) {
            return Err(ConfigError::usage(format!("bad flag syntax: {argument}")));
        }
        let (name, value) = body.split_once('=').map_or((body, None), |(name, value)| (name, Some(value)));
        let Some(flag) = Flag::find(name).or(removed::find(name)) else {
            if name == "help" || name == "h" {
                return Ok(Parsed::Help);
            }
            let advice = hint::advice(name);
            return Err(ConfigError::usage(format!("flag provided but not defined: -{name}; {advice}")));
        };
        let value = match value {
            Some(value) => value,
            None if flag.is_boolean() => "true",
            None => match rest.next() {
                Some(value) => value,
                None => return Err(ConfigError::usage(format!("flag needs an argument: -{name}"))),
            },
        };
        flag.check(value)
            .map_err(|why| ConfigError::usage(format!("invalid value {value:?} for flag -{name}: {why}")))?;
        match removed::find(name) {
            Some(_) => removed::ignore(&mut values, flag, value)?,
            None => values.put(flag, value.to_owned(), Source::CommandLine),
        }
    }
    if values.is_true("version") {
        return Ok(Parsed::Version(values.text("release-level").parse().expect("checked when set")));
    }
    Ok(Parsed::Values(values))
}

fn stray_argument(argument: &str) -> ConfigError {
    ConfigError::config(match argument {
        "gateway" | "grpc-proxy" | "util" => {
            format!("the subcommand '{argument}' must come before all flags")
        }
        _ => format!(
            "'{argument}' is not a valid flag; flags begin with --, and a boolean value must be written as \
            --flag=false"
        ),
    })
}

impl Values {
    pub(super) fn put(&mut self, flag: &Flag, value: String, source: Source) {
        let name = Flag::find(flag.name).expect("from the table").name;
        self.set.insert(name, (value, source));
    }

    /// Adds the values of `ETCD_*` variables. Setting both a flag and its variable is an error.
    pub(super) fn add_environment(&mut self, environment: &[(String, String)]) -> Result<(), ConfigError> {
        let etcd = environment.iter().filter(|(name, value)| name.starts_with("ETCD_") && !value.is_empty());
        for (variable, value) in etcd {
            let shown = if is_secret(variable) { HIDDEN } else { value };
            let name = variable["ETCD_".len()..].to_lowercase().replace('_', "-");
            let flag = Flag::find(&name).filter(|flag| flag.variable() == *variable && name != "version");
            let Some(flag) = flag else {
                self.wants_v2_discovery |= variable == "ETCD_DISCOVERY";
                if variable != "ETCD_UNSUPPORTED_ARCH" {
                    self.warnings.push(format!("unrecognized environment variable {variable}={shown}"));
                }
                continue;
            };
            if self.set.contains_key(flag.name) {
                return Err(ConfigError::config(format!(
                    "conflicting environment variable {variable:?} is shadowed by corresponding command-line flag \
                     (either unset environment variable or disable flag)"
                )));
            }
            flag.check(value)
                .map_err(|why| ConfigError::config(format!("invalid value {value:?} for {variable}: {why}")))?;
            self.put(flag, value.clone(), Source::Environment);
            self.used_environment.push((variable.clone(), shown.to_owned()));
        }
        Ok(())
    }

    /// Every value that was set, sorted by flag name.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&'static Flag, &str, Source)> {
        self.set
            .iter()
            .map(|(name, (value, source))| (Flag::find(name).expect("from the table"), value.as_str(), *source))
    }

    /// Where the flag was set, even if to an empty value.
    pub(super) fn source(&self, name: &str) -> Option<Source> {
        self.set.get(name).map(|(_, source)| *source)
    }

    /// Rejects the setting `name`, but only warns if it comes from a configuration file. An earlier release ignored the
    /// key there, and files that worked with that release must still start a member.
    pub(super) fn refuse(&self, name: &str, why: &str, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
        if self.source(name) != Some(Source::File) {
            return Err(ConfigError::config(why));
        }
        warnings.push(format!("{name} in the configuration file has no effect: {why}"));
        Ok(())
    }

    pub(super) fn config_file(&self) -> Option<&str> {
        self.set("config-file")
    }

    /// The value, if it was set and is not empty.
    pub(super) fn set(&self, name: &str) -> Option<&str> {
        self.set.get(name).map(|(value, _)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// The value or the default.
    pub(super) fn text(&self, name: &str) -> &str {
        self.set(name).unwrap_or_else(|| Flag::find(name).expect("in the table").default)
    }

    /// The non-empty items of a comma-separated value.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        self.text(name).split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// A duration, unless it is zero.
    pub(super) fn interval(&self, name: &str) -> Option<std::time::Duration> {
        Some(self.duration(name)).filter(|time| !time.is_zero())
    }

    pub(super) fn is_true(&self, name: &str) -> bool {
        go::boolean(self.text(name)).expect("checked when set")
    }

    pub(super) fn unsigned(&self, name: &str) -> u64 {
        go::unsigned(self.text(name)).expect("checked when set")
    }

    pub(super) fn signed(&self, name: &str) -> i64 {
        go::signed(self.text(name)).expect("checked when set")
    }

    pub(super) fn duration(&self, name: &str) -> std::time::Duration {
        go::duration(self.text(name)).expect("checked when set")
    }
}
