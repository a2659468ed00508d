//! The scalar types of the language: numbers, fractions, sizes, durations and booleans.

use crate::decision::{between, nanos_between, unit};
use crate::field::{Field, ResolveContext, Scalar, Setting, Spread, draw_setting, read_setting, setting_schema};
use crate::read::Cx;
use crate::time::{Nanos, scaled, split_quantity};
use crate::tree::{Node, Tree};
use serde_json::{Value, json};

fn bad_number(text: &str, kind: &str) -> String {
    format!("bad range bound \"{text}\": expected {kind}")
}

impl Scalar for u64 {
    const KIND: &'static str = "a whole number";
    const END: Option<&'static str> = Some(r"\+?[0-9]+");
    fn single() -> Value {
        json!({ "type": "integer", "minimum": 0 })
    }
    fn read_one(cx: &mut Cx<'_>, node: &Node) -> Option<u64> {
        match &node.tree {
            Tree::Integer(number) => match u64::try_from(*number) {
                Ok(number) => Some(number),
                Err(_) => {
                    cx.problem(node.span.clone(), format!("{number} must not be negative"));
                    None
                }
            },
            _ => cx.wrong_type(node, Self::KIND),
        }
    }
    fn range_end(text: &str) -> Option<Result<u64, String>> {
        Some(text.parse().map_err(|_| bad_number(text, Self::KIND)))
    }
    fn between(drawn: u64, low: &u64, high: &u64) -> u64 {
        between(drawn, *low, *high)
    }
    fn in_order(low: &u64, high: &u64) -> bool {
        low <= high
    }
    fn toml(&self) -> String {
        self.to_string()
    }
}

impl Scalar for f64 {
    const KIND: &'static str = "a number";
    const END: Option<&'static str> = Some(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?");
    fn single() -> Value {
        json!({ "type": "number" })
    }
    fn read_one(cx: &mut Cx<'_>, node: &Node) -> Option<f64> {
        match &node.tree {
            Tree::Integer(number) => Some(*number as f64),
            Tree::Float(number) => Some(*number),
            _ => cx.wrong_type(node, Self::KIND),
        }
    }
    fn range_end(text: &str) -> Option<Result<f64, String>> {
        let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
        Some(number.ok_or_else(|| bad_number(text, Self::KIND)))
    }
    fn between(drawn: u64, low: &f64, high: &f64) -> f64 {
        (low + unit(drawn) * (high - low)).clamp(*low, *high)
    }
    fn in_order(low: &f64, high: &f64) -> bool {
        low <= high
    }
    fn toml(&self) -> String {
        format!("{self:?}")
    }
}

impl Scalar for Nanos {
    const KIND: &'static str = "a duration such as \"10ms\"";
    const END: Option<&'static str> = Some(concat!(
        r"-?([0-9]+(\.[0-9]{1,9})? *",
        r"([nuµμm]?s|[num]sec|secs?|millis|(nano|micro|milli)?seconds?|m|mins?|minutes?|h|hrs?|hours?|d|days?) *)+"
    ));
    fn single() -> Value {
        json!({ "type": "string", "pattern": format!("^{}$", Self::END.unwrap_or_default()) })
    }
    fn read_one(cx: &mut Cx<'_>, node: &Node) -> Option<Nanos> {
        let text = cx.text(node, Self::KIND)?;
        Nanos::parse(text).map_err(|message| cx.problem(node.span.clone(), message)).ok()
    }
    fn range_end(text: &str) -> Option<Result<Nanos, String>> {
        Some(Nanos::parse(text))
    }
    fn between(drawn: u64, low: &Nanos, high: &Nanos) -> Nanos {
        nanos_between(drawn, *low, *high)
    }
    fn in_order(low: &Nanos, high: &Nanos) -> bool {
        low <= high
    }
    fn toml(&self) -> String {
        format!("\"{self}\"")
    }
}

impl Scalar for bool {
    const KIND: &'static str = "true or false";
    fn single() -> Value {
        json!({ "type": "boolean" })
    }
    fn read_one(cx: &mut Cx<'_>, node: &Node) -> Option<bool> {
        match &node.tree {
            Tree::Bool(value) => Some(*value),
            _ => cx.wrong_type(node, Self::KIND),
        }
    }
    fn toml(&self) -> String {
        self.to_string()
    }
}

/// A fraction or probability between 0 and 1. A file can also give it as a percentage, such as `"5%"`.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct Share(pub f64);

impl Share {
    fn check(number: f64) -> Result<Share, String> {
        if (0.0..=1.0).contains(&number) {
            Ok(Share(number))
        } else {
            Err(format!("{number} is not a fraction between 0 and 1"))
        }
    }
}

impl Scalar for Share {
    const KIND: &'static str = "a fraction between 0 and 1";
    const END: Option<&'static str> = Some(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?( *%)?");
    fn single() -> Value {
        json!({ "type": ["number", "string"], "minimum": 0, "maximum": 1, "pattern": r"^[0-9]+(\.[0-9]+)? *%$" })
    }
    fn read_one(cx: &mut Cx<'_>, node: &Node) -> Option<Share> {
        match &node.tree {
            Tree::Integer(_) | Tree::Float(_) => {
                let number = f64::read_one(cx, node)?;
                Share::check(number).map_err(|message| cx.problem(node.span.clone(), message)).ok()
            }
            Tree::Text(text) if text.ends_with('%') => {
                Share::range_end(text)?.map_err(|message| cx.problem(node.span.clone(), message)).ok()
            }
            _ => cx.wrong_type(node, Self::KIND),
        }
    }
    fn range_end(text: &str) -> Option<Result<Share, String>> {
        let (number, whole) = text.strip_suffix('%').map_or((text, 1.0), |percent| (percent.trim_end(), 100.0));
        Some(f64::range_end(number)?.and_then(|number| Share::check(number / whole)))
    }
    fn between(drawn: u64, low: &Share, high: &Share) -> Share {
        Share(f64::between(drawn, &low.0, &high.0))
    }
    fn in_order(low: &Share, high: &Share) -> bool {
        low.0 <= high.0
    }
    fn toml(&self) -> String {
        self.0.toml()
    }
}

/// A number of bytes, written as a number or as text with a unit. As in Kubernetes, `kB`, `MB`, `GB` and `TB` are
/// powers of 1,000, `KiB`, `MiB`, `GiB` and `TiB` are powers of 1,024, and the `B` can be omitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bytes(pub u64);

const RATE_SUFFIXES: [&str; 2] = ["/s", "ps"];

/// Reports a rate such as `10MB/s` in the value of a key that takes a size. Sizes and rates share the type [`Bytes`], so
/// only the key's name tells them apart.
pub(crate) fn reject_rate_as_size(cx: &mut Cx<'_>, key: &str, type_name: &str, node: &Node) {
    if !type_name.contains("Bytes") || key.ends_with("bandwidth") || key.ends_with("rate") {
        return;
    }
    let is_rate = |text: &str| RATE_SUFFIXES.iter().any(|suffix| text.trim().ends_with(suffix));
    match &node.tree {
        Tree::Text(text) if text.split("..").any(is_rate) => {
            cx.problem(node.span.clone(), format!("\"{text}\" is a rate, but this key takes a size such as \"10MB\""));
        }
        Tree::List(nodes) => nodes.iter().for_each(|node| reject_rate_as_size(cx, key, type_name, node)),
        Tree::Table(entries) => entries.iter().for_each(|entry| reject_rate_as_size(cx, key, type_name, &entry.value)),
        _ => {}
    }
}

impl Bytes {
    /// Parses a size such as `4096`, `1MB` or `1.5 KiB`, or a bandwidth such as `10MB/s` or `100Mbit`. The error is a
    /// message for the user.
    pub fn parse(text: &str) -> Result<Bytes, String> {
        let per_second = RATE_SUFFIXES.into_iter().find_map(|suffix| text.trim().strip_suffix(suffix));
        let (number, unit, rest) = split_quantity(per_second.unwrap_or(text.trim()));
        if per_second.is_none() && unit.starts_with(char::is_uppercase) && unit.ends_with('b') {
            let prefix = &unit[..unit.len() - 1];
            return Err(format!("\"{text}\" is ambiguous: write {prefix}B for bytes, or {prefix}bit for bits"));
        }
        let of_bits = unit.strip_suffix("bit").or(per_second.and(unit.strip_suffix('b')));
        let (unit, divisor) = of_bits.map_or((unit, 1), |prefix| (prefix, 8));
        let lowercase = unit.to_ascii_lowercase();
        let prefix = lowercase.strip_suffix('b').unwrap_or(&lowercase);
        let (letter, base) = prefix.strip_suffix('i').map_or((prefix, 1_000u64), |letter| (letter, 1_024));
        let scale = match prefix {
            "" | "byte" | "bytes" => (!number.contains('.')).then_some(1),
            // A lone `m` means minutes.
            _ if unit == "m" => None,
            _ => (1..).zip(["k", "m", "g", "t"]).find(|(_, known)| *known == letter).map(|(power, _)| base.pow(power)),
        };
        let size = scale.filter(|_| rest.is_empty()).and_then(|scale| scaled(number, scale)).map(|size| size / divisor);
        // A resolved scenario prints the size as a TOML integer.
        let size = size.filter(|size| i64::try_from(*size).is_ok());
        size.map(Bytes).ok_or_else(|| {
            format!("bad size \"{text}\": write a number of bytes, or a size such as \"64KiB\" or \"1MiB\"")
        })
    }
}

impl Scalar for Bytes {
    const KIND: &'static str = "a size such as 4096 or \"64KiB\"";
    const END: Option<&'static str> = Some(r"[0-9]+(\.[0-9]{1,9})?\s*(([kKmMgGtT]i?)?([bB]|bit)?|bytes?)(/s|ps)?");
    fn single() -> Value {
        let text = format!(r"^{}\s*$", Self::END.unwrap_or_default());
        json!({ "anyOf": [{ "type": "integer", "minimum": 0 }, { "type": "string", "pattern": text }] })
    }
    fn read_one(cx: &mut Cx<'_>, node: &Node) -> Option<Bytes> {
        match &node.tree {
            Tree::Integer(_) => u64::read_one(cx, node).map(Bytes),
            Tree::Text(text) => Bytes::parse(text).map_err(|message| cx.problem(node.span.clone(), message)).ok(),
            _ => cx.wrong_type(node, Self::KIND),
        }
    }
    fn range_end(text: &str) -> Option<Result<Bytes, String>> {
        Some(Bytes::parse(text))
    }
    fn between(drawn: u64, low: &Bytes, high: &Bytes) -> Bytes {
        Bytes(between(drawn, low.0, high.0))
    }
    fn in_order(low: &Bytes, high: &Bytes) -> bool {
        low <= high
    }
    fn toml(&self) -> String {
        self.0.to_string()
    }
}

macro_rules! scalar_fields {
    ($($ty:ty),*) => { $(
        impl Field for $ty {
            type Open = Setting<$ty>;
            fn kind() -> String { <$ty as Scalar>::KIND.to_owned() }
            fn schema() -> Value { setting_schema::<$ty>() }
            fn read(cx: &mut Cx<'_>, node: &Node) -> Option<Self::Open> { read_setting(cx, node) }
            fn open(self) -> Self::Open { Setting::Fixed(self) }
            fn draw(open: &Self::Open, dice: &mut ResolveContext<'_>, path: &str) -> Self {
                draw_setting(open, dice, path)
            }
            fn literal(&self) -> Option<String> { Some(self.toml()) }
        }
    )* };
}
scalar_fields!(u64, f64, bool, Nanos, Share, Bytes, Spread<Nanos>, Spread<f64>, Spread<Bytes>);
