//! The time zone of a written time. An abbreviation counts only if it can have one meaning at that time.

use std::collections::BTreeSet;

use jiff::civil::DateTime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

const UNKNOWN: &str = "it has an unknown word, or a time zone that is ambiguous without an offset";
const ABBREVIATION_MAX: usize = 5;
const HALF_YEAR: SignedDuration = SignedDuration::from_hours(183 * 24);

/// Returns the written date and time. The date of "today" depends on the zone.
type Wall<'a> = &'a dyn Fn(&TimeZone) -> Result<DateTime, &'static str>;

#[derive(Default)]
pub(super) enum Zone {
    #[default]
    Local,
    Offset(TimeZone),
    Named(TimeZone),
    /// UTC, under this name.
    Universal(String),
    Abbreviation(String),
}

impl Zone {
    /// Takes the next word.
    pub fn add(&mut self, word: &str) -> Result<(), &'static str> {
        let is_abbreviation = 2 < word.len() && word.chars().all(|it| it.is_ascii_alphabetic());
        *self = match self {
            // Go's logs and emails have both.
            Zone::Offset(_) if is_abbreviation && word.len() <= ABBREVIATION_MAX && word == word.to_uppercase() => {
                return Ok(());
            }
            Zone::Local if word.starts_with(['+', '-']) => {
                Zone::Offset(DateTimeParser::new().parse_time_zone(word).or(Err(UNKNOWN))?)
            }
            Zone::Local if ["z", "ut", "utc", "gmt"].contains(&&*word.to_lowercase()) => {
                Zone::Universal(word.to_uppercase())
            }
            Zone::Local if word.contains('/') => Zone::Named(TimeZone::get(word).or(Err(UNKNOWN))?),
            Zone::Local if is_abbreviation => Zone::Abbreviation(word.to_owned()),
            _ => return Err(UNKNOWN),
        };
        Ok(())
    }

    pub fn resolve(&self, local: Option<&TimeZone>, wall: Wall<'_>) -> Result<Timestamp, &'static str> {
        let zone = match self {
            Zone::Local => local.ok_or("the variable TZ names no known time zone")?,
            Zone::Offset(zone) | Zone::Named(zone) => zone,
            Zone::Universal(name) => {
                // With TZ=UTC+3, `date` prints that name for the local time.
                let local = local.map(|zone| zone.to_offset_info(Timestamp::UNIX_EPOCH));
                if local.is_some_and(|it| it.abbreviation() == name && !it.offset().is_zero()) {
                    return Err(UNKNOWN);
                }
                &TimeZone::UTC
            }
            Zone::Abbreviation(name) => return resolve_abbreviation(name, local, wall),
        };
        zone.to_ambiguous_timestamp(wall(zone)?)
            .unambiguous()
            .or(Err("the clocks changed at that time, so it needs an offset"))
    }
}

/// The local zone decides if it uses the name. Otherwise all zones that use it must agree.
fn resolve_abbreviation(name: &str, local: Option<&TimeZone>, wall: Wall<'_>) -> Result<Timestamp, &'static str> {
    let is_used = |zone: &TimeZone, time| zone.to_offset_info(time).abbreviation().eq_ignore_ascii_case(name);
    // A zone that uses the name only in the other season gives `None`, because people also write CET for summer time.
    let meaning = |zone: &TimeZone| {
        let times = zone.to_ambiguous_timestamp(wall(zone).ok()?);
        let times = [times.earlier().ok()?, times.later().ok()?];
        let exact = times.into_iter().find(|time| is_used(zone, *time) && Ok(zone.to_datetime(*time)) == wall(zone));
        (exact.is_some() || is_used(zone, times[0].checked_sub(HALF_YEAR).ok()?)).then_some(exact)
    };
    let meanings = match local.and_then(meaning) {
        Some(local) => BTreeSet::from([local]),
        None => jiff::tz::db().available().flat_map(|name| meaning(&TimeZone::get(name.as_str()).ok()?)).collect(),
    };
    match Vec::from_iter(meanings)[..] {
        [Some(time)] => Ok(time),
        _ => Err(wall(&TimeZone::UTC).err().unwrap_or(UNKNOWN)),
    }
}
