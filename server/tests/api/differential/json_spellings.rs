//! Generates spellings of JSON values. Whatever etcd accepts must have the same meaning in Evenkeel.

use base64::prelude::*;
use rand::SeedableRng;
use rand::seq::IndexedRandom;
use rand_xoshiro::SplitMix64;
use serde_json::Value;

use super::pair::Pair;
use crate::support::{differential_rounds, web};

fn post(pair: &Pair, route: &str, body: &str) -> [Option<Value>; 2] {
    pair.endpoints.each_ref().map(|url| {
        let (status, mut response) = web::post(url, route, &[], body);
        assert!([200, 400].contains(&status), "{body}: {response}");
        response["header"].take();
        (status == 200).then_some(response)
    })
}

/// Writes a number with its decimal point moved, and an exponent that may or may not make up for that.
fn number(random: &mut SplitMix64) -> String {
    let all = ["0", "1", "30", "9007199254740993", "7587822882194200000", "9223372036854775807", "9223372036854775808"];
    let digits = *all.choose(random).unwrap();
    let (whole, fraction) = digits.split_at(*Vec::from_iter(0..=digits.len()).choose(random).unwrap());
    let exponent = fraction.len() as i64 + [0, 0, 0, 0, 1, -1, -3, 400, -400, 1 << 40].choose(random).unwrap();
    let mut any = |choices: &[&'static str]| *choices.choose(random).unwrap();
    let fraction = format!(".{}{}", fraction.trim_end_matches('0'), any(&["", "", "000", "0000000000000000000001"]));
    let sign = if exponent < 0 { "-" } else { any(&["", "+"]) };
    let exponent = format!("{}{sign}{}{}", any(&["e", "E"]), any(&["", "0"]), exponent.abs());
    let quote = any(&["", "\""]);
    let sign = any(&["", "-"]);
    format!("{quote}{sign}{whole:0>1}{}{}{quote}", fraction.trim_end_matches('.'), exponent.trim_end_matches("e0"))
}

#[tokio::test]
async fn values_are_read_as_by_etcd_however_they_are_spelled() {
    let Some(pair) = Pair::start(super::NEWEST, &[], &[]) else { return };
    let random = &mut SplitMix64::seed_from_u64(1);
    for _ in 0..150 * differential_rounds() {
        // The response repeats the ID.
        let body = format!(r#"{{"ID":{}}}"#, number(random));
        let [ours, etcds] = post(&pair, "lease/timetolive", &body);
        assert_eq!(ours, etcds, "{body}");
    }

    let fields = ["limit", "range_end", "rangeEnd", r"keys\u004fnly", "sort_order", "Limit", "other"];
    let values = r#"null nullx true "true" 1 2.0 2e0 -0 01 +1 1. .5 1e999 0x1 "" "1" "\u0031" "1e" "0x1" "NaN" "DESCEND" "descend"
        "eg" "eh==" "e" "-/8=" "e\/8=" "\q" [] [1] [1,] {} {"a":[{}]} {"a"} 1, 'a'"#;
    for key in ["YQ==", "Yg=="] {
        post(&pair, "kv/put", &format!(r#"{{"key":"{key}","value":"{key}"}}"#));
    }
    for (field, value) in fields.iter().flat_map(|field| values.split_whitespace().map(move |value| (field, value))) {
        let end = if field.starts_with("range") { "" } else { r#""range_end":"AA==","# };
        let space = ["", " ", "\r\n\t"].choose(random).unwrap();
        let body = format!(r#"{{ "key":"YQ==",{end} "{field}" : {value} }}"#).replace(' ', space);
        let [ours, etcds] = post(&pair, "kv/range", &body);
        assert_eq!(ours, etcds, "{body}");
    }
    for compare in [
        "null",
        "[]",
        "[null]",
        "{}",
        "[{@},]",
        r#"[{@,"version":1e0,"lease":null}]"#,
        r#"[{@,"version":0,"lease":0}]"#,
    ] {
        let body = format!(r#"{{"compare":{compare}}}"#).replace('@', r#""key":"YQ==""#);
        let [ours, etcds] = post(&pair, "kv/txn", &body);
        assert_eq!(ours, etcds, "{body}");
    }

    for len in 1..100 {
        let bytes = Vec::from_iter((0..len).map(|_| *[0, b'a', 0xfb, 0xff].choose(random).unwrap()));
        let engines = [BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD];
        let text = engines.choose(random).unwrap().encode(&bytes);
        let end = [r"\n", r"\r\n", r"\u000a"].choose(random).unwrap();
        let lines = text.as_bytes().chunks(*[1, 60, 64, 76].choose(random).unwrap());
        let text = String::from_iter(lines.flat_map(|line| [str::from_utf8(line).unwrap(), end]));
        // etcd counts the line breaks when it decides whether to expect padding, so it rejects some of these.
        let stored = post(&pair, "kv/put", &format!(r#"{{"key":"YQ==","value":"{text}"}}"#));
        assert!(stored[0].is_some(), "{text}");
        for (read, _) in
            post(&pair, "kv/range", r#"{"key":"YQ=="}"#).into_iter().zip(stored).filter(|it| it.1.is_some())
        {
            assert_eq!(read.unwrap()["kvs"][0]["value"], BASE64_STANDARD.encode(&bytes), "{text}");
        }
    }
}
