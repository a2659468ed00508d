//! Converts the value of a flag to the value of its key.
//!
//! Only the forms that the key does not accept, or reads differently, are converted. All others are left to the reader
//! of the key, which accepts ranges and units, and reports errors.

use crate::tree::{Node, Tree};

/// The server's quota if `--quota-backend-bytes` is 0.
const DEFAULT_QUOTA_BYTES: i64 = 2 << 30;
/// The server's interval if `--watch-progress-notify-interval` is 0.
const DEFAULT_PROGRESS_INTERVAL: &str = "10m";

/// How a flag's values differ from those of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// They do not differ.
    Same,
    /// A number means seconds.
    Seconds,
    /// A number means hours.
    Hours,
    /// A duration, which needs no unit if it is 0.
    Duration,
    /// A duration, where 0 selects the server's default.
    ProgressInterval,
    /// A number of bytes, where 0 selects the server's default and a negative number disables the quota.
    Quota,
}

impl Unit {
    /// Converts a value, or each alternative of a choice.
    pub fn convert(self, node: &Node) -> Node {
        let number = match &node.tree {
            Tree::Integer(number) => Some(*number),
            Tree::Text(text) => text.parse().ok(),
            _ => None,
        };
        let tree = match (self, number, &node.tree) {
            (_, _, Tree::List(items)) => Tree::List(items.iter().map(|item| self.convert(item)).collect()),
            (Unit::Seconds, Some(seconds), _) => Tree::Text(format!("{seconds}s")),
            (Unit::Hours, Some(hours), _) => Tree::Text(format!("{hours}h")),
            (Unit::Duration, Some(0), _) => Tree::Text("0s".to_owned()),
            (Unit::ProgressInterval, Some(0), _) => Tree::Text(DEFAULT_PROGRESS_INTERVAL.to_owned()),
            (Unit::ProgressInterval, _, Tree::Text(text)) if text == "0s" => {
                Tree::Text(DEFAULT_PROGRESS_INTERVAL.to_owned())
            }
            (Unit::Quota, Some(0), _) => Tree::Integer(DEFAULT_QUOTA_BYTES),
            (Unit::Quota, Some(..0), _) => Tree::Integer(0),
            _ => node.tree.clone(),
        };
        Node { span: node.span.clone(), tree }
    }
}
