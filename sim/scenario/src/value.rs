//! The values that probes return and expressions compute.

use crate::time::Nanos;
use std::cmp::Ordering;
use std::fmt;

/// The value of a probe or an expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// No value, for example because there is no leader or an event never occurred. Every comparison with it is false.
    Missing,
    /// True or false.
    Bool(bool),
    /// A number, such as a count, a term or a fraction.
    Number(f64),
    /// A duration.
    Duration(Nanos),
    /// A string, such as a name, a release or a role. Strings of digits and dots compare as versions, so `3.10` is
    /// greater than `3.9`.
    Text(String),
    /// One value for each of several members, or the elements of a list.
    List(Vec<Value>),
}

impl Value {
    /// Creates a string value.
    pub fn text(text: impl Into<String>) -> Value {
        Value::Text(text.into())
    }

    /// Compares two scalar values. Returns `None` if they are not comparable.
    pub fn order(&self, other: &Value) -> Option<Ordering> {
        match (self, other) {
            (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
            (Value::Number(a), Value::Number(b)) => a.partial_cmp(b),
            (Value::Duration(a), Value::Duration(b)) => Some(a.cmp(b)),
            (Value::Text(a), Value::Text(b)) => Some(match (version(a), version(b)) {
                (Some(a), Some(b)) => a.cmp(&b),
                _ => a.cmp(b),
            }),
            _ => None,
        }
    }

    /// Returns the value of a number, or of a duration in seconds.
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Value::Number(value) => Some(*value),
            Value::Duration(value) => Some(value.as_secs_f64()),
            _ => None,
        }
    }

    /// Returns the value with its durations rounded for display by `Nanos::rounded`.
    #[must_use]
    pub fn rounded(&self) -> Value {
        match self {
            Value::Duration(value) => Value::Duration(value.rounded()),
            Value::List(items) => Value::List(items.iter().map(Value::rounded).collect()),
            other => other.clone(),
        }
    }

    /// Returns whether the value counts as true when it is used as a condition.
    pub fn is_true(&self) -> bool {
        match self {
            Value::Missing => false,
            Value::Bool(value) => *value,
            Value::Number(_) | Value::Duration(_) | Value::Text(_) => true,
            Value::List(items) => !items.is_empty(),
        }
    }
}

/// Parses a version such as `3.6` into its components.
fn version(text: &str) -> Option<Vec<u64>> {
    if !text.contains('.') {
        return None;
    }
    text.split('.').map(|part| part.parse().ok()).collect()
}

impl fmt::Display for Value {
    /// Formats the value in the syntax of the expression language.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Missing => f.write_str("missing"),
            Value::Bool(value) => write!(f, "{value}"),
            Value::Number(value) => write!(f, "{value}"),
            Value::Duration(value) => write!(f, "{value}"),
            Value::Text(value) => write!(f, "'{value}'"),
            Value::List(items) => {
                f.write_str("[")?;
                for (i, item) in items.iter().enumerate() {
                    if i > 0 {
                        f.write_str(", ")?;
                    }
                    write!(f, "{item}")?;
                }
                f.write_str("]")
            }
        }
    }
}
