//! Parses the logging flags.

use super::ConfigError;
use super::values::Values;

const ROTATED_MEBIBYTES: u64 = 100;

/// Where and how to log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// The least severe level shown.
    pub level: LogLevel,
    /// The format of each line.
    pub format: LogFormat,
    /// Every line is written to all of these outputs.
    pub outputs: Vec<LogOutput>,
}

/// Where the audit log is written, and what it records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditSettings {
    /// The value of `--audit-log-path`.
    pub path: String,
    /// How the file is rotated.
    pub rotation: Rotation,
    /// Whether reads are recorded.
    pub reads: bool,
    /// The prefixes of the recorded keys, or none for all keys.
    pub prefixes: Vec<String>,
}

/// The log levels of zap, etcd's logger. Panic and fatal rank above error, so they suppress all other lines.
#[allow(missing_docs)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
    Fatal,
}

/// The format of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object.
    Json,
    /// Human-readable columns.
    Console,
}

/// A destination for log lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// Appended to this file.
    File(String, Option<Rotation>),
    /// systemd's journal, with priorities.
    Journal,
}

/// When a log file is rotated, and how rotated files are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The maximum size of a file.
    pub bytes: u64,
    /// The number of days for which rotated files are kept.
    pub days: Option<u64>,
    /// The number of rotated files that are kept.
    pub files: Option<u64>,
    /// Whether the names of rotated files use local time instead of UTC.
    pub is_local: bool,
    /// Whether rotated files are compressed with gzip.
    pub compresses: bool,
}

impl Default for LogSettings {
    fn default() -> Self {
        LogSettings { level: LogLevel::Info, format: LogFormat::Json, outputs: vec![LogOutput::Stderr] }
    }
}

pub(super) fn settings(values: &Values, warnings: &mut Vec<String>) -> Result<LogSettings, ConfigError> {
    if values.text("logger") == "capnslog" {
        warnings.push("--logger=capnslog has no effect: the log has the format of zap".into());
    } else if values.text("logger") != "zap" {
        return Err(ConfigError::config(format!(
            "unknown logger option {:?}; --logger must be zap",
            values.text("logger")
        )));
    }
    let level = match values.text("log-level").to_lowercase().as_str() {
        "debug" => LogLevel::Debug,
        "info" => LogLevel::Info,
        "warn" | "warning" => LogLevel::Warn,
        "error" => LogLevel::Error,
        "dpanic" | "panic" | "fatal" => LogLevel::Fatal,
        other => {
            let levels = "debug, info, warn, error, panic or fatal";
            return Err(ConfigError::config(format!("unrecognized level: {other:?}; --log-level must be {levels}")));
        }
    };
    let format = match values.text("log-format") {
        "json" => LogFormat::Json,
        "console" => LogFormat::Console,
        other => {
            return Err(ConfigError::config(format!(
                "unknown log format: {other:?}; --log-format must be json or console"
            )));
        }
    };
    let mut outputs = Vec::new();
    for output in values.list("log-outputs") {
        let output = match output.as_str() {
            "default" | "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "systemd/journal" => LogOutput::Journal,
            path => LogOutput::File(path.to_owned(), None),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    if outputs.is_empty() {
        outputs.push(LogOutput::Stderr);
    }
    let has_file = outputs.iter().any(|output| matches!(output, LogOutput::File(..)));
    if values.is_true("enable-log-rotation")
        && (has_file || values.set("audit-log-path").is_none())
        && let Err(why) = rotate(&mut outputs, values.text("log-rotation-config-json"))
    {
        values.refuse("enable-log-rotation", &why, warnings)?;
    }
    Ok(LogSettings { level, format, outputs })
}

pub(super) fn audit(values: &Values) -> Result<Option<AuditSettings>, ConfigError> {
    let Some(path) = values.set("audit-log-path") else { return Ok(None) };
    Ok(Some(AuditSettings {
        path: path.to_owned(),
        rotation: rotation(values.text("log-rotation-config-json")).map_err(ConfigError::config)?,
        reads: values.is_true("audit-log-reads"),
        prefixes: values.list("audit-log-prefixes"),
    }))
}

fn rotate(outputs: &mut [LogOutput], json: &str) -> Result<(), String> {
    let mut files = outputs.iter_mut().filter(|output| matches!(output, LogOutput::File(..)));
    let (Some(LogOutput::File(_, of_file)), None) = (files.next(), files.next()) else {
        return Err("--log-outputs requires a single file path when --log-rotation-config-json is defined".into());
    };
    *of_file = Some(rotation(json)?);
    Ok(())
}

fn rotation(json: &str) -> Result<Rotation, String> {
    let keys: serde_json::Map<_, _> = serde_json::from_str(json).map_err(|error| {
        format!("improperly formatted log rotation config: {error}; check --log-rotation-config-json")
    })?;
    // As in Go, keys are case-insensitive.
    let find = |name| keys.iter().find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null());
    let wrong =
        |name, kind| format!("invalid log rotation config: {name} in --log-rotation-config-json must be {kind}");
    let truth =
        |name| find(name).map_or(Some(false), |(_, value)| value.as_bool()).ok_or_else(|| wrong(name, "true or false"));
    let number = |name| {
        let number = find(name).map_or(Some(0), |(_, value)| value.as_i64()).ok_or_else(|| wrong(name, "an integer"));
        number.map(|number| (0 < number).then_some(number.unsigned_abs()))
    };
    Ok(Rotation {
        bytes: number("maxsize")?.unwrap_or(ROTATED_MEBIBYTES).saturating_mul(1 << 20),
        days: number("maxage")?,
        files: number("maxbackups")?,
        is_local: truth("localtime")?,
        compresses: truth("compress")?,
    })
}
