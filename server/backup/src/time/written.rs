//! A time of day with a date and a zone in any usual order, as people, `date` and logs write it.

use jiff::civil::{Date, Time, Weekday};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

use super::zone::Zone;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const BAD_DATE: &str = "its date must have the form YEAR-MM-DD";
const BAD_TIME: &str = "its time of day is invalid";

#[derive(Default)]
pub(super) struct Written {
    clock: Time,
    is_afternoon: Option<bool>,
    zone: Zone,
    weekday: Option<Weekday>,
    days_ago: Option<i8>,
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
}

/// The place of a name that may be shortened to three letters.
fn place(names: &[&str], word: &str) -> Option<i8> {
    names.iter().position(|name| word == *name || word == &name[..3]).map(|place| place as i8)
}

fn set<T>(field: &mut Option<T>, value: T) -> Result<(), &'static str> {
    field.replace(value).map_or(Ok(()), |_| Err(BAD_DATE))
}

impl Written {
    pub fn parse(text: &str) -> Result<Written, &'static str> {
        let colon = text.find(':').ok_or("it has neither a time of day, nor \"ago\", nor \"@\"")?;
        let (before, rest) = text.split_at(text[..colon].trim_end_matches(|it: char| it.is_ascii_digit()).len());
        let (clock, after) =
            rest.split_at(rest.find(|it: char| !it.is_ascii_digit() && !":.,".contains(it)).unwrap_or(rest.len()));
        let padding = if clock.find(':') == Some(1) { "0" } else { "" };
        let clock = format!("{padding}{}", clock.trim_end_matches(',')).parse().map_err(|_| BAD_TIME)?;
        let mut written = Written { clock, ..Written::default() };
        let before = before.strip_suffix(['T', '_']).filter(|it| it.ends_with(char::is_numeric)).unwrap_or(before);
        let words = [before, after].into_iter().flat_map(|it| it.split([' ', '\t', '\u{202f}', ',', '(', ')']));
        words.filter(|word| !word.is_empty()).try_for_each(|word| written.add(word))?;
        Ok(written)
    }

    fn add(&mut self, word: &str) -> Result<(), &'static str> {
        let lower = &*word.to_lowercase();
        if let Some(month) = place(&MONTHS, lower) {
            return set(&mut self.month, month + 1);
        }
        if let Some(weekday) = place(&WEEKDAYS, lower) {
            return set(&mut self.weekday, Weekday::Monday.wrapping_add(weekday));
        }
        match lower {
            "today" | "yesterday" => set(&mut self.days_ago, (lower == "yesterday").into()),
            "am" | "pm" => set(&mut self.is_afternoon, lower == "pm"),
            _ if !word.starts_with(char::is_numeric) => self.zone.add(word),
            _ if word.len() <= 2 => set(&mut self.day, word.parse().map_err(|_| BAD_DATE)?),
            _ if word.len() == 4 => set(&mut self.year, word.parse().map_err(|_| BAD_DATE)?),
            _ => {
                let date: Date = word.replace('/', "-").parse().map_err(|_| BAD_DATE)?;
                set(&mut self.year, date.year())?;
                set(&mut self.month, date.month())?;
                set(&mut self.day, date.day())
            }
        }
    }

    fn clock(&self) -> Result<Time, &'static str> {
        let Some(is_afternoon) = self.is_afternoon else { return Ok(self.clock) };
        let hour = self.clock.hour() % 12 + if is_afternoon { 12 } else { 0 };
        self.clock.with().hour(hour).build().ok().filter(|_| self.clock.hour() <= 12).ok_or(BAD_TIME)
    }

    fn date(&self, today: Date) -> Option<Date> {
        match (self.days_ago, self.year, self.month, self.day) {
            (days_ago, None, None, None) => today.checked_sub(days_ago.unwrap_or(0).days()).ok(),
            (None, Some(year), Some(month), Some(day)) => Date::new(year, month, day).ok(),
            // journald prints no year.
            (None, None, Some(month), Some(day)) => {
                [0, 1].into_iter().flat_map(|ago| Date::new(today.year() - ago, month, day)).find(|date| *date <= today)
            }
            _ => None,
        }
    }

    pub fn resolve(&self, now: Timestamp, local: Option<&TimeZone>) -> Result<Timestamp, &'static str> {
        let clock = self.clock()?;
        let wall = |zone: &TimeZone| {
            let date = self.date(zone.to_datetime(now).date()).ok_or(BAD_DATE)?;
            let fits = self.weekday.is_none_or(|weekday| weekday == date.weekday());
            if fits { Ok(date.to_datetime(clock)) } else { Err("its day of the week does not match its date") }
        };
        let time = self.zone.resolve(local, &wall)?;
        let has_date = self.days_ago.is_some() || self.day.is_some();
        if !has_date && now < time { Err("that time is still to come today, so it needs a date") } else { Ok(time) }
    }
}
