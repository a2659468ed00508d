//! The typed values of a generated scenario, and how they are printed.
//!
//! A number is rounded when its value is built, so the generator computes with exactly what the scenario will say.

use std::fmt;
use std::ops::Range;

use evenkeel_scenario::renamed::LIMITS;
use evenkeel_scenario::{Bound, Link, MutantSelection, Selector, quote};

use super::draft::Table;
use super::verb::Verb;

/// The value of a key. `Display` prints it without quotes, for use in an expression.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Bool(bool),
    /// A number, and how many decimals are printed.
    Number(f64, usize),
    /// A duration or a size.
    Quantity(f64, Unit),
    Range(Box<Range<Value>>),
    Verb(Verb),
    Members(Selector),
    Link(Link),
    /// An entry of `ops`: its time in milliseconds, the operation, and the size of the value that it writes.
    Request(f64, String, Option<u64>),
    /// A name, a keyword or an expression. The generator never looks inside it.
    Text(String),
    List(Vec<Value>),
    Table(Table),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Unit {
    Micros,
    Millis,
    Seconds,
    Hours,
    KiB,
}

impl Unit {
    /// The units with their symbols, in the order of their declaration.
    pub const ALL: [(Unit, &str); 5] =
        [(Unit::Micros, "us"), (Unit::Millis, "ms"), (Unit::Seconds, "s"), (Unit::Hours, "h"), (Unit::KiB, "KiB")];

    pub const fn of(self, amount: f64) -> Value {
        Value::Quantity(amount, self)
    }
}

impl Value {
    /// Returns the amount of a quantity that has this unit. Other units are not converted.
    pub fn amount(&self, unit: Unit) -> Option<f64> {
        match self {
            Value::Quantity(amount, own) if *own == unit => Some(*amount),
            _ => None,
        }
    }

    /// Works like [`Value::amount`] for both ends of a range. A single quantity is both ends.
    pub fn bounds(&self, unit: Unit) -> Option<(f64, f64)> {
        let (low, high) = if let Value::Range(range) = self { (&range.start, &range.end) } else { (self, self) };
        low.amount(unit).zip(high.amount(unit))
    }

    pub fn toml(&self) -> String {
        match self {
            Value::Bool(_) | Value::Number(..) | Value::List(_) | Value::Table(_) => self.to_string(),
            _ => quote(&self.to_string()),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Bool(value) => value.fmt(f),
            Value::Number(number, decimals) => write!(f, "{number:.decimals$}"),
            Value::Quantity(amount, unit) => write!(f, "{amount}{}", Unit::ALL[*unit as usize].1),
            Value::Range(range) => write!(f, "{}..{}", range.start, range.end),
            Value::Verb(verb) => verb.fmt(f),
            Value::Members(selector) => selector.fmt(f),
            Value::Link(link) => link.fmt(f),
            Value::Request(at, operation, None) => write!(f, "{at}ms {operation}"),
            Value::Request(at, operation, Some(size)) => write!(f, "{at}ms {operation} size={size}"),
            Value::Text(text) => text.fmt(f),
            Value::List(items) => write!(f, "[{}]", Vec::from_iter(items.iter().map(Value::toml)).join(", ")),
            Value::Table(table) => {
                let pairs = table.entries().map(|(key, value)| format!("{} = {}", LIMITS.current(key), value.toml()));
                write!(f, "{{ {} }}", Vec::from_iter(pairs).join(", "))
            }
        }
    }
}

macro_rules! conversions {
    ($($name:ident: $source:ty => $value:expr,)*) => {
        $(impl From<$source> for Value {
            fn from($name: $source) -> Value {
                $value
            }
        })*
    };
}

conversions! {
    value: &Value => value.clone(),
    value: bool => Value::Bool(value),
    count: i32 => Value::Number(count.into(), 0),
    count: u32 => Value::Number(count.into(), 0),
    count: u64 => Value::Number(count as f64, 0),
    number: f64 => shortest(number, 0),
    range: Range<Value> => Value::Range(Box::new(range)),
    range: Range<i32> => (Value::from(range.start)..range.end.into()).into(),
    range: Range<f64> => (shortest(range.start, 1)..shortest(range.end, 1)).into(),
    verb: Verb => Value::Verb(verb),
    selector: Selector => Value::Members(selector),
    link: Link => Value::Link(link),
    text: &str => Value::Text(text.to_owned()),
    text: String => Value::Text(text),
    table: Table => Value::Table(table),
    mutant: &MutantSelection => match &mutant.on {
        Selector::All => mutant.name.clone().into(),
        on => Table::new().with("name", mutant.name.clone()).with("on", on.clone()).into(),
    },
}

/// Rounds a number to this many decimals.
pub(super) fn decimal(number: f64, decimals: usize) -> Value {
    let scale = 10_u64.pow(decimals as u32) as f64;
    Value::Number((number * scale).round_ties_even() / scale, decimals)
}

/// Returns a number with as many decimals as it needs, up to nine.
fn shortest(number: f64, decimals_min: usize) -> Value {
    let is_exact = |decimals: &usize| decimal(number, *decimals) == Value::Number(number, *decimals);
    decimal(number, (decimals_min..9).find(is_exact).unwrap_or(9))
}

/// Rounds a fraction to at most three decimals.
pub(super) fn fraction(value: f64) -> Value {
    shortest((value * 1000.0).round() / 1000.0, 1)
}

pub(super) fn micros(micros: f64) -> Value {
    Unit::Micros.of(micros.round())
}

/// Rounds a duration to whole milliseconds, and to at least one.
pub(super) fn ms(millis: f64) -> Value {
    Unit::Millis.of(millis.round().max(1.0))
}

/// Returns a range of milliseconds, or only `low` if the rounded range is empty.
pub(super) fn ms_range(low: f64, high: f64) -> Value {
    if low.round().max(1.0) < high.round() { (ms(low)..ms(high)).into() } else { ms(low) }
}

pub(super) const fn secs(seconds: f64) -> Value {
    Unit::Seconds.of(seconds)
}

pub(super) fn list(items: impl IntoIterator<Item: Into<Value>>) -> Value {
    Value::List(items.into_iter().map(Into::into).collect())
}

pub(super) fn request(at_ms: f64, operation: impl Into<String>) -> Value {
    Value::Request(at_ms.round(), operation.into(), None)
}

pub(super) fn sized_put(at_ms: f64, key: &str, bytes: u64) -> Value {
    Value::Request(at_ms.round(), format!("put {key}"), Some(bytes))
}

/// Selects the members with these numbers.
pub(super) fn numbered(numbers: &[u64]) -> Selector {
    match numbers {
        [number] => Selector::Node(*number),
        _ => Selector::Several(numbers.iter().copied().map(Selector::Node).collect()),
    }
}

/// Selects the members that a `bind` step has given this name.
pub(super) fn bound(name: &str) -> Selector {
    Selector::Bound(Bound { name: name.to_owned(), many: true })
}

pub(super) fn one_way(from: Selector, to: Selector) -> Link {
    Link { from, to, both: false }
}

pub(super) fn two_way(from: Selector, to: Selector) -> Link {
    Link { from, to, both: true }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_rounded_and_printed_as_toml() {
        let values = [ms(0.2), ms_range(3.0, 20.4), ms_range(5.0, 5.2), fraction(0.12345), fraction(1.0)];
        assert_eq!(list(values).toml(), r#"["1ms", "3ms..20ms", "5ms", 0.123, 1.0]"#);
    }

    #[test]
    fn text_is_escaped_and_otherwise_unchanged() {
        for text in ["007ms", "1.50", "n01", "answers", "a\"b\\c\n\0\u{7f}é\u{200b}", "{ log_queue = 1 }"] {
            assert_eq!(Value::from(text).toml().parse::<toml::Value>().unwrap().as_str(), Some(text));
        }
    }
}
