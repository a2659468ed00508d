//! Validation errors. Each error shows the file, line, column and message, followed by the source line with the
//! offending part underlined. Errors about unknown names suggest the closest valid name.

use crate::paths::{OVERRIDES, OVERRIDES_HEADER};
use std::fmt;
use std::ops::Range;

/// One validation error in a scenario file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The file name that the caller supplied.
    pub file: String,
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
    /// The error message.
    pub message: String,
    /// The text of the line.
    pub source_line: String,
    /// The number of characters to underline, at least 1.
    pub width: usize,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.line.to_string();
        let margin = " ".repeat(number.len());
        writeln!(f, "{}:{}:{}: {}", self.file, self.line, self.column, self.message)?;
        writeln!(f, " {number} | {}", self.source_line)?;
        write!(f, " {margin} | {}{}", " ".repeat(self.column - 1), "^".repeat(self.width))
    }
}

/// A file's name and text, used to convert byte offsets to lines and columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// The name used in messages.
    pub file: String,
    /// The file's contents.
    pub text: String,
}

impl Source {
    /// Creates an error with `message` for the byte range `span`.
    pub fn problem(&self, span: Range<usize>, message: impl Into<String>) -> Problem {
        let start = floor_boundary(&self.text, span.start);
        let line_start = self.text[..start].rfind('\n').map_or(0, |at| at + 1);
        let line_end = self.text[start..].find('\n').map_or(self.text.len(), |at| start + at);
        let end = floor_boundary(&self.text, span.end).clamp(start, line_end);
        let overrides = self.text[..start].rfind(OVERRIDES_HEADER).map(|at| at + OVERRIDES_HEADER.len());
        Problem {
            file: if overrides.is_some() { OVERRIDES.to_owned() } else { self.file.clone() },
            line: self.line_of(start) - overrides.map_or(0, |at| self.line_of(at) - 1),
            column: self.text[line_start..start].chars().count() + 1,
            message: message.into(),
            source_line: self.text[line_start..line_end].trim_end().replace('\t', " "),
            width: self.text[start..end].trim_end().chars().count().max(1),
        }
    }

    /// Returns the line number of a byte offset, starting at 1.
    pub fn line_of(&self, at: usize) -> usize {
        self.text[..floor_boundary(&self.text, at)].matches('\n').count() + 1
    }
}

fn floor_boundary(text: &str, at: usize) -> usize {
    let mut at = at.min(text.len());
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    at
}

/// The maximum number of valid names that an error lists when none of them is close.
const LISTED_NAMES_MAX: usize = 30;

/// Returns a message such as `unknown action "restrat", did you mean "restart"?`. If no valid name is close, the
/// message lists the valid names instead, unless there are too many.
pub fn unknown<'a>(what: &str, name: &str, valid: impl IntoIterator<Item = &'a str>) -> String {
    let valid: Vec<&str> = valid.into_iter().collect();
    match nearest(name, valid.iter().copied()) {
        Some(near) => format!("unknown {what} \"{name}\", did you mean \"{near}\"?"),
        None if valid.is_empty() => format!("unknown {what} \"{name}\": there are none to choose from"),
        None if valid.len() <= LISTED_NAMES_MAX => {
            format!("unknown {what} \"{name}\", expected one of: {}", valid.join(", "))
        }
        None => format!("unknown {what} \"{name}\""),
    }
}

/// Returns the valid name with the smallest edit distance, if it is close enough for `name` to be a typo of it.
pub fn nearest<'a>(name: &str, valid: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let limit = match name.chars().count() {
        // A number is never treated as a typo of another number.
        _ if !name.contains(char::is_alphabetic) => 0,
        0..=1 => 0,
        2..=4 => 1,
        5..=8 => 2,
        _ => 3,
    };
    valid
        .into_iter()
        .map(|candidate| (distance(name, candidate), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// Returns the case-insensitive edit distance, which counts insertions, deletions, substitutions and transpositions.
fn distance(a: &str, b: &str) -> usize {
    strsim::osa_distance(&a.to_lowercase(), &b.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_finds_the_name_that_was_meant() {
        let verbs = ["restart", "reorder", "cut", "slow"];
        for (typed, near) in [
            ("restrat", Some("restart")),
            ("Cut", Some("cut")),
            ("slwo", Some("slow")),
            ("teleport", None),
            ("x", None),
        ] {
            assert_eq!(nearest(typed, verbs), near, "{typed}");
        }
    }

    #[test]
    fn positions_count_characters_and_marks_stay_on_the_line() {
        let source = Source { file: "f".into(), text: "é = 1\nab = 'x\ny'".into() };
        let problem = source.problem(7..20, "m");
        assert_eq!((problem.line, problem.column, problem.width), (2, 1, 7));
        assert_eq!(source.problem(3..4, "m").column, 3);
        assert_eq!(problem.to_string(), "f:2:1: m\n 2 | ab = 'x\n   | ^^^^^^^");
    }
}
