//! The calls of all members, by client, kind and result.

use std::time::Duration;

use evenkeel_proto::top::{Calls, SampleResponse};
use evenkeel_server::service::top::calls::CallTable;
use serde_json::{Value, json};

use crate::cli::table::printable;

pub const HEADINGS: [&str; 4] = ["CALLER", "CALL", "RESULT", "CALLS/s"];

/// The rate of the calls with these names, which are safe to print.
pub struct Rate {
    pub client: String,
    pub call: String,
    pub result: String,
    pub error: String,
    pub per_second: f64,
}

/// Returns the rates, the highest first.
pub fn rates(samples: &[SampleResponse], interval: Duration) -> Vec<Rate> {
    let mut table = CallTable::default();
    for sample in samples {
        let factor = interval.div_duration_f64(Duration::from_millis(sample.interval_ms).max(interval));
        for Calls { client, call, result, error, count } in &sample.calls {
            table.add([client, call, result, error], (*count as f64 * factor).ceil() as u64);
        }
    }
    let rate = |calls: Calls| {
        let client = if calls.client.is_empty() { "(other)".into() } else { calls.client };
        let [client, call, result, error] =
            [client, calls.call, calls.result, calls.error].map(|it| printable(it.as_bytes()));
        Rate { client, call, result, error, per_second: calls.count as f64 / interval.as_secs_f64() }
    };
    table.finish().into_iter().map(rate).collect()
}

/// Returns the first `count` rows, and one for the others.
pub fn rows(rates: &[Rate], count: usize) -> Vec<Vec<String>> {
    let (shown, others) = rates.split_at(count.min(rates.len()));
    let row = |names: [&str; 3], rate| Vec::from_iter(names.map(str::to_owned).into_iter().chain([number(rate)]));
    let others = (!others.is_empty()).then(|| row(["(other)", "", ""], others.iter().map(|it| it.per_second).sum()));
    shown.iter().map(|it| row([&it.client, &it.call, &it.result], it.per_second)).chain(others).collect()
}

pub fn json(rates: &[Rate]) -> Value {
    let row = |it: &Rate| json!({"client": it.client, "call": it.call, "result": it.result, "error": it.error, "callsPerSecond": it.per_second});
    rates.iter().map(row).collect()
}

pub fn number(rate: f64) -> String {
    format!("{rate:.*}", usize::from(rate < 9.95))
}
