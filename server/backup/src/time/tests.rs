//! Tests of the spellings of a time.

use super::*;

const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

fn parsed_in(zone: Option<&str>, text: &str) -> Result<String, &'static str> {
    let zone = zone.map(|zone| TimeZone::posix(zone).unwrap());
    parse_at(text, "2027-01-02T14:00:00Z".parse().unwrap(), zone.as_ref()).map(|it| it.to_string())
}

fn parsed(text: &str) -> Result<String, &'static str> {
    parsed_in(Some(BERLIN), text)
}

#[test]
fn the_usual_spellings_mean_the_same_time() {
    let people = "2027-01-02 14:05|2027/01/02 14:05:00|14:05|today 14:05|13:05 UTC|2:05pm|55m ago|-55m|55 minutes ago|\
        @1798895100|8:05 -05:00|2027-01-02T14:05|2 Jan 2027 14:05 CET|January 2, 2027 2:05 PM|22:05 Asia/Tokyo|22:05 JST";
    let date = "Sat Jan  2 13:05:00 UTC 2027|Sat Jan  2 01:05:00 PM UTC 2027|Sat 02 Jan 2027 02:05:00 PM CET|\
        Sat Jan  2 16:05:00 +03 2027|Sat Jan  2 08:05:00 EST 2027|Sat, 02 Jan 2027 14:05:00 +0100|2027-01-02 14:05:00+01:00";
    let journald = "Jan 02 14:05:00|Jan 02 14:05:00.000000|Sat 2027-01-02 13:05:00 UTC|Sat 2027-01-02 14:05:00 CET|\
        2027-01-02T14:05:00+0100|1798895100.000000";
    let logs = "2027-01-02T13:05:00Z|2027-01-02T14:05:00.000000+0100|2027-01-02 14:05:00 +0100 CET";
    for text in [people, date, journald, logs].into_iter().flat_map(|texts| texts.split('|')) {
        assert_eq!(parsed(text).as_deref(), Ok("2027-01-02T13:05:00Z"), "{text}");
    }
    assert_eq!(parsed("yesterday 12:30 am").unwrap(), "2026-12-31T23:30:00Z");
    assert_eq!(parsed("Dec 31 23:00:00").unwrap(), "2026-12-31T22:00:00Z");
    assert_eq!(parsed("now").unwrap(), "2027-01-02T14:00:00Z");
    assert_eq!(parse_start("2027-01-02").unwrap(), parse("2027-01-02 0:00").unwrap());
    assert_eq!(parse(&show(1_798_895_100_007)), Ok(1_798_895_100_007));
}

#[test]
fn an_abbreviation_has_its_local_meaning_or_its_only_one() {
    assert_eq!(parsed_in(Some("UTC0"), "2 Jan 2027 14:05 CET").unwrap(), "2027-01-02T13:05:00Z");
    assert_eq!(parsed_in(Some("CST-8"), "Sat, 02 Jan 2027 21:05:00 CST").unwrap(), "2027-01-02T13:05:00Z");
    assert_eq!(parsed("2026-10-25 02:30 CEST").unwrap(), "2026-10-25T00:30:00Z");
    assert_eq!(parsed("2026-10-25 02:30 CET").unwrap(), "2026-10-25T01:30:00Z");
    for text in ["2 Jan 2027 10:00 CST", "2 Jan 2027 10:00 IST", "2 Jan 2027 10:00 XYZ", "2 Jul 2026 10:00 CET"] {
        assert!(parsed(text).is_err() && parsed_in(Some("UTC0"), text).is_err(), "{text}");
    }
}

#[test]
fn an_unknown_local_zone_is_not_utc() {
    assert!(parsed_in(None, "2027-01-02 13:05").is_err());
    assert!(parsed_in(Some("UTC+3"), "2027-01-02 10:05 UTC").is_err());
    assert_eq!(parsed_in(None, "2027-01-02 13:05 UTC").unwrap(), "2027-01-02T13:05:00Z");
}

#[test]
fn ambiguous_times_are_refused() {
    let texts = "|2027-01-02|01/02/2027 10:00|2026-10-25 02:30|2026-03-29 02:30|23:00|12345|10m|13:00 am|é:|1 month ago|\
        Fri 2027-01-02 10:00|Fri 10:00|2 Jan 27 10:00|10:00 UTC+1|10:00 UTC +1|Jan 10:00|yesterday 2027-01-01 10:00|10:00 +0100 ago|\
        10:00 +01:00 yesteday|1:46 +02:00 evening";
    for text in texts.split('|') {
        assert!(parsed(text).is_err(), "{text}");
    }
}
