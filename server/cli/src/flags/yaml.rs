//! A YAML and JSON reader that keeps scalars as text instead of inferring their types.
//!
//! A member name may be `007` and a token `1e3`. Only the caller, which knows what a key means, can decide whether
//! `010` is ten, eight or a string. The reader therefore resolves only null (`~`, `null` or no value) and, on request,
//! booleans.
//!
//! A duplicate key is an error, because it is unclear which value was intended.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput, Tag};

/// The maximum number of nodes in a file, including those that aliases repeat.
const NODES_MAX: usize = 10_000;

/// A node of a YAML document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Node {
    /// A scalar, verbatim.
    Text(Text),
    /// A list.
    List(Vec<Node>),
    /// A map in the order of the file. Its keys are unique.
    Map(Vec<(String, Node)>),
}

/// A scalar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Text {
    /// Its characters, without quotes.
    pub(super) text: String,
    /// Whether it is unquoted, and may therefore be a null, boolean or number.
    pub(super) is_plain: bool,
}

impl Text {
    /// Whether the scalar is null.
    pub(super) fn is_null(&self) -> bool {
        self.is_plain && matches!(self.text.as_str(), "" | "~" | "null" | "Null" | "NULL")
    }

    /// The scalar as a YAML 1.1 boolean, which is the syntax that etcd accepts.
    pub(super) fn truth(&self) -> Option<bool> {
        match self.text.as_str() {
            _ if !self.is_plain => None,
            "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "y" | "Y" => Some(true),
            "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "n" | "N" => Some(false),
            _ => None,
        }
    }

    /// If the scalar is an integer written with a decimal point or an exponent, returns it in plain digits. etcd does
    /// not distinguish these notations in a file.
    pub(super) fn whole(&self) -> Option<String> {
        let number = self.text.parse::<f64>().ok().filter(|_| self.is_plain && self.text.contains(['.', 'e', 'E']))?;
        (number.fract() == 0.0 && number.abs() < 1e18).then(|| format!("{number:.0}"))
    }
}

/// Parses a file, in which all documents after the first must be empty.
pub(super) fn read(text: &str) -> Result<Node, String> {
    let mut reader = Reader { events: Parser::new_from_str(text), anchors: BTreeMap::new(), nodes: 0 };
    let mut root = None;
    while let Some((event, span)) = reader.next()? {
        if !event.is_node() {
            continue;
        }
        let node = reader.node(event, span)?;
        if root.is_none() {
            root = Some(node);
        } else if !matches!(node, Node::Text(text) if text.is_null()) {
            return Err(format!(
                "a second document begins at line {}; only one is read: remove the others",
                span.start.line()
            ));
        }
    }
    Ok(match root {
        Some(Node::Text(text)) if text.is_null() => Node::Map(Vec::new()),
        root => root.unwrap_or(Node::Map(Vec::new())),
    })
}

struct Reader<'t> {
    events: Parser<'t, StrInput<'t>>,
    anchors: BTreeMap<usize, Node>,
    nodes: usize,
}

impl<'t> Reader<'t> {
    /// The next parser event.
    fn next(&mut self) -> Result<Option<(Event<'t>, Span)>, String> {
        self.events.next_event().transpose().map_err(|error| place(&error))
    }

    fn node(&mut self, event: Event<'t>, span: Span) -> Result<Node, String> {
        self.count(1)?;
        let (anchor, node) = match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                let is_text = tag.is_some_and(|tag| Tag::is_yaml_core_schema_tag(&tag, "str"));
                let is_plain = matches!(style, ScalarStyle::Plain { .. }) && !is_text;
                (anchor_id, Node::Text(Text { text: value.into_owned(), is_plain }))
            }
            Event::SequenceStart { anchor_id, .. } => (anchor_id, self.list()?),
            Event::MappingStart { anchor_id, .. } => (anchor_id, self.map()?),
            Event::Alias { anchor_id, .. } => {
                let node = self.anchors.get(&anchor_id).cloned();
                let node = node.ok_or_else(|| {
                    format!("an alias refers to a node that contains it at line {}", span.start.line())
                })?;
                self.count(size(&node))?;
                return Ok(node);
            }
            _ => return Err(format!("unexpected end at line {}", span.start.line())),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn count(&mut self, more: usize) -> Result<(), String> {
        self.nodes += more;
        if NODES_MAX < self.nodes { Err(format!("it has more than {NODES_MAX} values")) } else { Ok(()) }
    }

    /// The next node of a collection and its line number, or `None` at the end of the collection.
    fn item(&mut self) -> Result<Option<(Node, usize)>, String> {
        loop {
            match self.next()? {
                None | Some((Event::SequenceEnd { .. } | Event::MappingEnd { .. }, _)) => return Ok(None),
                Some((event, span)) if event.is_node() => {
                    return self.node(event, span).map(|node| Some((node, span.start.line())));
                }
                Some(_) => {}
            }
        }
    }

    fn list(&mut self) -> Result<Node, String> {
        let mut items = Vec::new();
        while let Some((item, _)) = self.item()? {
            items.push(item);
        }
        Ok(Node::List(items))
    }

    fn map(&mut self) -> Result<Node, String> {
        let (mut entries, mut merged): (Vec<(String, Node)>, _) = (Vec::new(), Vec::new());
        while let Some((key, line)) = self.item()? {
            let Node::Text(key) = key else { return Err(format!("a key is not a string at line {line}")) };
            let value = self.item()?.map_or(Node::Map(Vec::new()), |(value, _)| value);
            if key.is_plain && key.text == "<<" {
                merged.push((value, line));
            } else if entries.iter().any(|(known, _)| *known == key.text) {
                return Err(format!("duplicate key {} at line {line}; remove one", key.text));
            } else {
                entries.push((key.text, value));
            }
        }
        // The map's own keys take precedence, followed by the merged maps in order.
        for (value, line) in merged {
            for map in if let Node::List(maps) = value { maps } else { vec![value] } {
                let Node::Map(more) = map else { return Err(format!("<< must name a map at line {line}")) };
                for (key, value) in more {
                    if entries.iter().all(|(known, _)| *known != key) {
                        entries.push((key, value));
                    }
                }
            }
        }
        Ok(Node::Map(entries))
    }
}

fn size(node: &Node) -> usize {
    match node {
        Node::Text(_) => 0,
        Node::List(items) => items.iter().map(|item| 1 + size(item)).sum(),
        Node::Map(entries) => entries.iter().map(|(_, value)| 2 + size(value)).sum(),
    }
}

fn place(error: &ScanError) -> String {
    format!("{} at line {}, column {}", error.info(), error.marker().line(), error.marker().col() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(text: &str) -> Text {
        match read(text) {
            Ok(Node::Map(entries)) => match &entries[..] {
                [(_, Node::Text(text))] => text.clone(),
                _ => panic!("{entries:?}"),
            },
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn scalars_stay_as_they_stand() {
        for text in [
            "007",
            "7.0",
            "1e3",
            "0x10",
            "0o17",
            "1_000",
            "+1",
            "-0",
            ".5",
            ".inf",
            "yes",
            "no",
            "True",
            "n",
            "2026-01-02",
            "12:30:45",
            "99999999999999999999999",
            "a b",
            "http://[::1]:2380",
            "a=b,c=d",
            "é",
        ] {
            assert_eq!(one(&format!("k: {text}")), Text { text: text.into(), is_plain: true }, "{text}");
            assert_eq!(one(&format!("k: '{text}'")), Text { text: text.into(), is_plain: false }, "{text}");
            assert_eq!(one(&format!("{{\"k\": \"{text}\"}}")).text, text);
            assert!(!one(&format!("k: !!str {text}")).is_plain, "{text}");
        }
    }

    #[test]
    fn nothing_is_nothing_unless_quoted() {
        for text in ["", "~", "null", "NULL"] {
            assert!(one(&format!("k: {text}")).is_null(), "{text}");
            assert!(!one(&format!("k: \"{text}\"")).is_null(), "{text}");
        }
    }

    #[test]
    fn numbers_of_any_notation_can_be_whole() {
        for (text, whole) in [("1e3", Some("1000")), ("10.0", Some("10")), ("10", None), ("1.5", None), ("x.e", None)] {
            assert_eq!(one(&format!("k: {text}")).whole().as_deref(), whole, "{text}");
        }
        assert_eq!(one("k: '1e3'").whole(), None);
    }

    #[test]
    fn aliases_and_merges_repeat_what_they_name() {
        let text = "a: &a {x: 1, y: 2}\nb: *a\nc: {<<: *a, y: 3}\n";
        let same = "a: {x: 1, y: 2}\nb: {x: 1, y: 2}\nc: {y: 3, x: 1}\n";
        assert_eq!(read(text), read(same));
    }

    #[test]
    fn empty_documents_may_follow() {
        for end in ["---\n", "---\n# The end.\n", "...\n---\n---\n"] {
            assert_eq!(read(&format!("a: 1\n{end}")), read("a: 1\n"), "{end}");
        }
    }

    #[test]
    fn what_would_be_a_guess_is_refused_with_its_place() {
        let bomb = (1..9).fold("l0: &l0 [x,x,x,x,x,x,x,x,x,x]\n".to_owned(), |text, n| {
            let before = vec![format!("*l{}", n - 1); 10].join(",");
            format!("{text}l{n}: &l{n} [{before}]\n")
        });
        for (text, why) in [
            ("a: 1\nb: 2\na: 3\n", "duplicate key a at line 3"),
            ("a: 1\n---\nb: 2\n", "a second document begins at line 3"),
            ("a: 1\n---\n---\nb: 2\n", "a second document begins at line 4"),
            ("a:\n\tb: 1\n", "at line 2"),
            ("a: [", "at line 1"),
            ("[a]: b", "a key is not a string at line 1"),
            (bomb.as_str(), "it has more than 10000 values"),
        ] {
            let found = read(text).expect_err(text);
            assert!(found.contains(why), "{text}: {found}");
        }
    }

    #[test]
    fn an_empty_file_says_nothing() {
        for text in ["", "# nothing\n", "---\n...\n"] {
            assert_eq!(read(text), Ok(Node::Map(Vec::new())), "{text:?}");
        }
    }
}
