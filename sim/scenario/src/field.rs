//! The types of scenario keys: how each is parsed, resolved for a seed and printed back.
//!
//! A key of type `u64` can be written as `5`, as the inclusive range `"3..7"` or as the choice `[3, 5, 7]`. Parsing
//! yields the unresolved or *open* form (`Setting`), from which a seed picks one value. A `Spread` instead remains a
//! range in a resolved file, because the simulator samples it repeatedly, for example for each message's latency or
//! each member's clock offset.

use crate::decision::Decisions;
use crate::matrix::Cell;
use crate::problem::unknown;
use crate::read::Cx;
use crate::renamed::KEYWORDS;
use crate::tree::{Node, Tree};
use serde_json::{Value, json};
use std::fmt::Debug;

pub use crate::scalar::{Bytes, Share};

/// The inputs from which a value is resolved.
pub struct ResolveContext<'d> {
    /// The random decisions of the seed.
    pub decisions: &'d mut Decisions,
    /// The matrix cell. It selects among alternatives but never affects a random choice.
    pub cell: &'d Cell,
}

/// A type that a key can have.
pub trait Field: Clone + Debug + PartialEq + Sized {
    /// The unresolved form, which can contain ranges and choices.
    type Open: Clone + Debug + PartialEq;
    /// Returns a description of the type, for error messages and the reference.
    fn kind() -> String;
    /// Returns the JSON Schema of the accepted values.
    fn schema() -> Value;
    /// Parses the unresolved form and reports errors to `cx`.
    fn read(cx: &mut Cx<'_>, node: &Node) -> Option<Self::Open>;
    /// Returns the unresolved form of a fixed value.
    fn open(self) -> Self::Open;
    /// Resolves the value for one seed. `path` is the label of the random decision.
    fn draw(open: &Self::Open, dice: &mut ResolveContext<'_>, path: &str) -> Self;
    /// Returns TOML that parses back to this value, or `None` if the key should be omitted.
    fn literal(&self) -> Option<String>;
}

/// A single value that can also be written as a choice or, if its type is ordered, as a range.
pub trait Scalar: Clone + Debug + PartialEq + Sized {
    /// A description of the type, for error messages and the reference.
    const KIND: &'static str;
    /// A regular expression that matches one bound of a range, or `None` if the type has no ranges.
    const END: Option<&'static str> = None;
    /// Returns the JSON Schema of a single value.
    fn single() -> Value;
    /// Parses a single value.
    fn read_one(cx: &mut Cx<'_>, node: &Node) -> Option<Self>;
    /// Parses one bound of a range. Returns `None` if the type has no ranges.
    fn range_end(_text: &str) -> Option<Result<Self, String>> {
        None
    }
    /// Maps the random number `drawn` to a value between the two bounds.
    fn between(_drawn: u64, low: &Self, _high: &Self) -> Self {
        low.clone()
    }
    /// Returns whether the range from `low` to `high` is not empty.
    fn in_order(_low: &Self, _high: &Self) -> bool {
        true
    }
    /// Returns the value as TOML.
    fn toml(&self) -> String;
}

/// A value as written in a file.
#[derive(Clone, Debug, PartialEq)]
pub enum Setting<T> {
    /// A fixed value.
    Fixed(T),
    /// An inclusive range.
    Range(T, T),
    /// A choice among these values.
    Choice(Vec<T>),
}

impl<T: Scalar> Setting<T> {
    /// Returns the values that validation must check: the fixed value, the bounds of a range, or all alternatives of a
    /// choice.
    pub fn extremes(&self) -> Vec<&T> {
        match self {
            Setting::Fixed(value) => vec![value],
            Setting::Range(low, high) => vec![low, high],
            Setting::Choice(values) => values.iter().collect(),
        }
    }

    fn read(cx: &mut Cx<'_>, node: &Node) -> Option<Setting<T>> {
        match &node.tree {
            Tree::List(items) if items.is_empty() => {
                cx.problem(node.span.clone(), "this choice is empty: list at least one value");
                None
            }
            Tree::List(items) => {
                let values: Vec<Option<T>> = items.iter().map(|item| T::read_one(cx, item)).collect();
                Some(Setting::Choice(values.into_iter().collect::<Option<Vec<T>>>()?))
            }
            Tree::Text(text) if text.contains("..") && T::range_end("").is_some() => {
                let (low, high) = read_range::<T>(cx, node, text)?;
                Some(Setting::Range(low, high))
            }
            _ => T::read_one(cx, node).map(Setting::Fixed),
        }
    }

    fn draw(&self, dice: &mut ResolveContext<'_>, path: &str) -> T {
        match self {
            Setting::Fixed(value) => value.clone(),
            Setting::Range(low, high) => T::between(dice.decisions.draw(path), low, high),
            Setting::Choice(values) => dice.decisions.pick(path, values).clone(),
        }
    }
}

/// Parses `LOW..HIGH`.
fn read_range<T: Scalar>(cx: &mut Cx<'_>, node: &Node, text: &str) -> Option<(T, T)> {
    let (low, high) = text.split_once("..")?;
    let mut end = |text: &str| match T::range_end(text.trim())? {
        Ok(value) => Some(value),
        Err(message) => {
            cx.problem(node.span.clone(), message);
            None
        }
    };
    let low = end(low);
    let high = end(high);
    let low = low?;
    let high = high?;
    if !T::in_order(&low, &high) {
        cx.problem(
            node.span.clone(),
            format!("empty range \"{text}\": the lower bound is greater than the upper bound"),
        );
        return None;
    }
    Some((low, high))
}

/// The bounds of a uniform distribution that the simulator samples at each use. A spread remains a range when a file is
/// resolved. From a choice of several spreads, one is picked per seed.
#[derive(Clone, Debug, PartialEq)]
pub struct Spread<T> {
    /// The smallest value.
    pub low: T,
    /// The largest value.
    pub high: T,
}

impl<T: Scalar> Spread<T> {
    /// Creates a spread that always yields `value`.
    pub fn fixed(value: T) -> Spread<T> {
        Spread { low: value.clone(), high: value }
    }

    /// Samples one value under `label`. A spread with equal bounds consumes no random number.
    pub fn draw(&self, decisions: &mut Decisions, label: &str) -> T {
        if self.low == self.high { self.low.clone() } else { self.at(decisions.draw(label)) }
    }

    /// Maps the random number `drawn` to a value of the spread.
    pub fn at(&self, drawn: u64) -> T {
        T::between(drawn, &self.low, &self.high)
    }
}

impl<T: Scalar> Scalar for Spread<T> {
    const KIND: &'static str = T::KIND;
    fn single() -> Value {
        json!({ "anyOf": [T::single(), range_schema::<T>()] })
    }
    fn read_one(cx: &mut Cx<'_>, node: &Node) -> Option<Self> {
        match &node.tree {
            Tree::Text(text) if text.contains("..") => {
                read_range::<T>(cx, node, text).map(|(low, high)| Spread { low, high })
            }
            _ => T::read_one(cx, node).map(Spread::fixed),
        }
    }
    fn toml(&self) -> String {
        let low = self.low.toml();
        let high = self.high.toml();
        if low == high { low } else { format!("\"{}..{}\"", low.trim_matches('"'), high.trim_matches('"')) }
    }
}

/// Returns `text` as a quoted TOML string.
pub fn quote(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            c if c.is_control() => quoted.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

impl<T: Field> Field for Option<T> {
    type Open = Option<T::Open>;
    fn kind() -> String {
        T::kind()
    }
    fn schema() -> Value {
        T::schema()
    }
    fn read(cx: &mut Cx<'_>, node: &Node) -> Option<Self::Open> {
        T::read(cx, node).map(Some)
    }
    fn open(self) -> Self::Open {
        self.map(T::open)
    }
    fn draw(open: &Self::Open, dice: &mut ResolveContext<'_>, path: &str) -> Self {
        open.as_ref().map(|open| T::draw(open, dice, path))
    }
    fn literal(&self) -> Option<String> {
        self.as_ref().and_then(T::literal)
    }
}

/// A type that involves no random choice when a file is resolved, such as a selector or a list of names.
pub trait Plain: Clone + Debug + PartialEq + Sized {
    /// A description of the type, for error messages and the reference.
    const KIND: &'static str;
    /// Returns the JSON Schema of the accepted values.
    fn plain_schema() -> Value;
    /// Parses the value and reports errors to `cx`.
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Self>;
    /// Returns the value as TOML, or `None` if the key should be omitted.
    fn toml_plain(&self) -> Option<String>;
}

/// Implements `Field` for types that implement `Plain`.
macro_rules! plain_fields {
    ($($ty:ty),*) => { $(
        impl $crate::field::Field for $ty {
            type Open = $ty;
            fn kind() -> String { <$ty as $crate::field::Plain>::KIND.to_owned() }
            fn schema() -> serde_json::Value { <$ty as $crate::field::Plain>::plain_schema() }
            fn read(cx: &mut $crate::read::Cx<'_>, node: &$crate::tree::Node) -> Option<$ty> {
                <$ty as $crate::field::Plain>::read_plain(cx, node)
            }
            fn open(self) -> $ty { self }
            fn draw(open: &$ty, _dice: &mut $crate::field::ResolveContext<'_>, _path: &str) -> $ty { open.clone() }
            fn literal(&self) -> Option<String> { $crate::field::Plain::toml_plain(self) }
        }
    )* };
}
pub(crate) use plain_fields;

/// An enum of keywords. A key of this type has one of the keywords, or a choice of several.
pub trait Word: Copy + Debug + PartialEq + 'static {
    /// What the keywords denote, for error messages.
    const WHAT: &'static str;
    /// All keywords with their values.
    const ALL: &'static [(&'static str, Self)];

    /// Returns the keyword as written in files.
    fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, word)| *word == self).expect("every word is listed").0
    }

    /// Looks up a keyword. The error suggests the closest valid one.
    fn find(text: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|(name, _)| *name == KEYWORDS.old(text));
        let names = Self::ALL.iter().map(|(name, _)| KEYWORDS.current(name));
        found.map(|(_, word)| *word).ok_or_else(|| unknown(Self::WHAT, text, names))
    }
}

/// Returns all keywords of a type in their current spelling, followed by the old spellings.
pub(crate) fn spellings<W: Word>() -> Vec<&'static str> {
    let names = || W::ALL.iter().map(|(name, _)| *name);
    names().map(|name| KEYWORDS.current(name)).chain(names().filter(|name| KEYWORDS.current(name) != *name)).collect()
}

/// Declares an enum of keywords and implements `Field` for it.
macro_rules! words {
    ($(#[$attribute:meta])* pub enum $name:ident, $what:literal { $($(#[doc = $wdoc:literal])* $word:ident = $text:literal,)* }) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name { $($(#[doc = $wdoc])* $word,)* }
        impl $name {
            /// The description of each word.
            #[allow(dead_code, reason = "the reference has a table only for some types")]
            pub(crate) const DOCS: &'static [&'static str] = &[$(concat!($($wdoc),*),)*];
        }
        impl $crate::field::Word for $name {
            const WHAT: &'static str = $what;
            const ALL: &'static [(&'static str, Self)] = &[$(($text, $name::$word),)*];
        }
        impl $crate::field::Scalar for $name {
            const KIND: &'static str = concat!("one of", $(" \"", $text, "\""),*);
            fn single() -> serde_json::Value { serde_json::json!({ "enum": $crate::field::spellings::<$name>() }) }
            fn read_one(cx: &mut $crate::read::Cx<'_>, node: &$crate::tree::Node) -> Option<Self> {
                let text = cx.text(node, &<Self as $crate::field::Field>::kind())?;
                <Self as $crate::field::Word>::find(text).map_err(|message| cx.problem(node.span.clone(), message)).ok()
            }
            fn toml(&self) -> String { $crate::field::quote($crate::field::Word::name(*self)) }
        }
        $crate::field::word_field!($name);
    };
}
macro_rules! word_field {
    ($name:ident) => {
        impl $crate::field::Field for $name {
            type Open = $crate::field::Setting<$name>;
            fn kind() -> String {
                $crate::renamed::respell(<$name as $crate::field::Scalar>::KIND, &$crate::renamed::KEYWORDS)
            }
            fn schema() -> serde_json::Value {
                $crate::field::setting_schema::<$name>()
            }
            fn read(cx: &mut $crate::read::Cx<'_>, node: &$crate::tree::Node) -> Option<Self::Open> {
                $crate::field::read_setting(cx, node)
            }
            fn open(self) -> Self::Open {
                $crate::field::Setting::Fixed(self)
            }
            fn draw(open: &Self::Open, dice: &mut $crate::field::ResolveContext<'_>, path: &str) -> Self {
                $crate::field::draw_setting(open, dice, path)
            }
            fn literal(&self) -> Option<String> {
                Some($crate::field::Scalar::toml(self))
            }
        }
    };
}
pub(crate) use {word_field, words};

/// Returns the schema of a `Setting`: a value, a choice or, if the type supports it, a range.
pub(crate) fn setting_schema<T: Scalar>() -> Value {
    let mut forms = vec![T::single()];
    if T::END.is_some() {
        forms.push(range_schema::<T>());
    }
    forms.push(json!({ "type": "array", "items": T::single(), "minItems": 1 }));
    json!({ "anyOf": forms })
}

/// Returns the schema of `LOW..HIGH`.
fn range_schema<T: Scalar>() -> Value {
    let end = T::END.expect("the type has ranges");
    json!({ "type": "string", "pattern": format!(r"^\s*{end}\s*\.\.\s*{end}\s*$") })
}

pub(crate) fn read_setting<T: Scalar>(cx: &mut Cx<'_>, node: &Node) -> Option<Setting<T>> {
    Setting::read(cx, node)
}

pub(crate) fn draw_setting<T: Scalar>(open: &Setting<T>, dice: &mut ResolveContext<'_>, path: &str) -> T {
    open.draw(dice, path)
}
