use std::io::Read;

use jiff::tz::{TimeZone, offset};
use serde_json::json;

use super::line::timestamp;
use super::*;

/// What is logged by `events` at `level`, in lines.
fn logged(format: LogFormat, level: LogLevel, events: impl FnOnce()) -> Vec<String> {
    let (mut reader, writer) = io::pipe().expect("a pipe");
    let output = Output::new(writer.into(), SinkKind::Plain, |_| String::new()).expect("a thread can be started");
    let layer = layer(format, vec![Arc::new(output)], level);
    tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), events);
    let mut text = String::new();
    reader.read_to_string(&mut text).expect("text");
    text.lines().map(str::to_owned).collect()
}

#[test]
fn a_line_is_zaps_json() {
    let lines = logged(LogFormat::Json, LogLevel::Info, || {
        tracing::info!(target: "evenkeel::x", count = 3u64, took = ?Duration::from_millis(5), name = "a\"b", args = ?["--x", "y"], "ready to serve");
    });
    let [line] = lines.as_slice() else { panic!("{lines:?}") };
    let value: serde_json::Value = serde_json::from_str(line).expect("JSON");
    assert_eq!((&value["level"], &value["msg"]), (&json!("info"), &json!("ready to serve")));
    assert_eq!((&value["count"], &value["took"], &value["name"]), (&json!(3), &json!("5ms"), &json!("a\"b")));
    assert_eq!(value["args"], json!(["--x", "y"]));
    assert!(line.starts_with(r#"{"level":"info","ts":"20"#), "{line}");
    assert!(value["caller"].as_str().expect("text").starts_with("logging/tests.rs:"), "{line}");
}

#[test]
fn a_console_line_has_columns() {
    let lines = logged(LogFormat::Console, LogLevel::Info, || tracing::warn!(target: "evenkeel", peer = 7u64, "lost"));
    let columns: Vec<&str> = lines[0].split('\t').collect();
    assert_eq!((columns[1], columns[3], columns[4]), ("warn", "lost", r#"{"peer": 7}"#));
}

#[test]
fn libraries_are_quieter_than_we_are() {
    let events = || {
        tracing::debug!(target: "evenkeel", "1");
        tracing::info!(target: "evenkeel::pipeline::driver", "2");
        tracing::info!(target: "h2", "3");
        tracing::warn!(target: "h2", "4");
        tracing::error!(target: "evenkeel_raft", "5");
    };
    for (level, shown) in [
        (LogLevel::Debug, &["1", "2", "4", "5"][..]),
        (LogLevel::Info, &["2", "4", "5"]),
        (LogLevel::Warn, &["4", "5"]),
        (LogLevel::Error, &["5"]),
        (LogLevel::Fatal, &[]),
    ] {
        let lines = logged(LogFormat::Console, level, events);
        let messages: Vec<&str> = lines.iter().filter_map(|line| line.split('\t').nth(3)).collect();
        assert_eq!(messages, shown, "{level:?}");
    }
}

#[test]
fn no_value_makes_a_line_endless() {
    let long = "ä".repeat(1 << 20);
    let lines = logged(LogFormat::Json, LogLevel::Info, || {
        tracing::info!(target: "evenkeel", text = long, debug = ?[&long], "{long}");
    });
    let value: serde_json::Value = serde_json::from_str(&lines[0]).expect("JSON");
    for name in ["text", "debug", "msg"] {
        let text = value[name].as_str().expect("text");
        assert!(text.ends_with("ä…") && text.len() < 40_000, "{name}: {} bytes", text.len());
    }
}

#[test]
fn timestamps_are_gos() {
    for (micros, text) in [
        (0, "1970-01-01T00:00:00.000000Z"),
        (951_782_400_000_000, "2000-02-29T00:00:00.000000Z"),
        (1_700_000_000_123_400, "2023-11-14T22:13:20.123400Z"),
        (4_102_444_799_999_999, "2099-12-31T23:59:59.999999Z"),
    ] {
        assert_eq!(timestamp(Duration::from_micros(micros), &TimeZone::UTC), text);
    }
    assert_eq!(timestamp(Duration::ZERO, &TimeZone::fixed(offset(-5))), "1969-12-31T19:00:00.000000-0500");
}

#[test]
fn names_have_hyphens_and_durations_are_gos() {
    for (millis, text) in [(0, "0s"), (100, "100ms"), (59_500, "59.5s"), (90_250, "1m30.25s"), (7_200_000, "2h0m0s")] {
        let took = Duration::from_millis(millis);
        let lines = logged(
            LogFormat::Json,
            LogLevel::Info,
            || tracing::info!(target: "evenkeel", it_took = ?took, key = "90s"),
        );
        assert!(lines[0].ends_with(&format!(r#""it-took":"{text}","key":"90s"}}"#)), "{lines:?}");
    }
}
