//! Selectors for members, links between members and message types.
//!
//! A selector is evaluated each time its step fires. To keep the result, a `bind` step can give it a name.

use crate::field::{Field, Plain, ResolveContext, Word, plain_fields, quote};
use crate::problem::{nearest, unknown};
use crate::read::{Cx, Reader};
use crate::tree::{Node, Tree};
use serde_json::{Value, json};
use std::fmt;

/// Selects one or more members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selector {
    /// `n2`: the member with this number, counted from 1.
    Node(u64),
    /// The leader of the highest term, when there is one.
    Leader,
    /// One follower: the one with the lowest number.
    Follower,
    /// Every member except the leader.
    Followers,
    /// Every member that is not on the other side of the link.
    Others,
    /// Every member.
    All,
    /// Any member. A client picks one at random for each connection. In an event filter, it matches every member.
    Any,
    /// `random(3)`: this many members, chosen at random.
    Random(u64),
    /// `random(follower)`: one follower, chosen at random.
    RandomFollower,
    /// A random set of members, as large as possible without being a majority.
    Minority,
    /// The member on which the step's trigger fired.
    SelfNode,
    /// A name defined by a `bind` step, or a site.
    Bound(Bound),
    /// `n1, n2`: the union of these selectors.
    Several(Vec<Selector>),
}

/// A name defined by a `bind` step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bound {
    /// The name.
    pub name: String,
    /// Whether the name refers to a set of members, such as those of one data center.
    pub many: bool,
}

const NAMED: &[(&str, Selector)] = &[
    ("leader", Selector::Leader),
    ("follower", Selector::Follower),
    ("followers", Selector::Followers),
    ("others", Selector::Others),
    ("all", Selector::All),
    ("any", Selector::Any),
    ("minority", Selector::Minority),
    ("self", Selector::SelfNode),
    ("random(follower)", Selector::RandomFollower),
];

/// Returns whether `name` is a selector keyword, which cannot name a client, step, binding or matrix parameter.
pub fn is_reserved(name: &str) -> bool {
    name == "random" || NAMED.iter().any(|(word, _)| *word == name) || node_number(name).is_some()
}

/// Returns the number in a member name such as `n2`.
pub(crate) fn node_number(text: &str) -> Option<u64> {
    let digits = text.strip_prefix('n')?;
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) { None } else { digits.parse().ok() }
}

/// The reason why a text is not a selector.
pub(crate) enum SelectorError {
    /// The selector needs more members than the cluster may have.
    TooFewMembers { what: String, nodes: u64 },
    /// The argument of `random` is invalid.
    BadRandom(String),
    /// The name is not one of the valid ones.
    Unknown { name: String, valid: Vec<String> },
}

impl SelectorError {
    /// Returns the unknown name, unless it looks like a typo of a valid one.
    pub(crate) fn unrelated_name(&self) -> Option<&str> {
        let SelectorError::Unknown { name, valid } = self else { return None };
        nearest(name, valid.iter().map(String::as_str)).is_none().then_some(name.as_str())
    }
}

impl fmt::Display for SelectorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooFewMembers { what, nodes } => {
                write!(f, "there is no {what}: the cluster may have only {nodes} members")
            }
            Self::BadRandom(text) => write!(f, "bad selector \"{text}\": write random(follower) or random(2)"),
            Self::Unknown { name, valid } => f.write_str(&unknown("selector", name, valid.iter().map(String::as_str))),
        }
    }
}

impl Selector {
    /// Parses a selector. `nodes` is the smallest cluster size, and `bound` lists the names that `bind` steps define.
    pub fn parse(text: &str, nodes: u64, bound: &[Bound]) -> Result<Selector, String> {
        Selector::try_parse(text, nodes, bound).map_err(|error| error.to_string())
    }

    /// Like [`Selector::parse`], for callers that depend on the kind of error.
    pub(crate) fn try_parse(text: &str, nodes: u64, bound: &[Bound]) -> Result<Selector, SelectorError> {
        let text = text.trim();
        if text.contains(',') {
            let parts = text.split(',').map(|part| Selector::try_parse(part, nodes, bound));
            return parts.collect::<Result<_, _>>().map(Selector::Several);
        }
        let exists = |number: u64, what: &str| {
            if (1..=nodes).contains(&number) {
                Ok(number)
            } else {
                Err(SelectorError::TooFewMembers { what: what.to_owned(), nodes })
            }
        };
        if let Some((_, selector)) = NAMED.iter().find(|(name, _)| *name == text) {
            return Ok(selector.clone());
        }
        if let Some(number) = node_number(text) {
            return exists(number, &format!("member n{number}")).map(Selector::Node);
        }
        if let Some(inner) = text.strip_prefix("random(").and_then(|rest| rest.strip_suffix(')')) {
            return match inner.trim() {
                "follower" => Ok(Selector::RandomFollower),
                number => match number.parse() {
                    Ok(count) => exists(count, &format!("set of {count}")).map(Selector::Random),
                    Err(_) => Err(SelectorError::BadRandom(text.to_owned())),
                },
            };
        }
        if let Some(bound) = bound.iter().find(|bound| bound.name == text) {
            return Ok(Selector::Bound(bound.clone()));
        }
        if is_reserved(&text.to_ascii_lowercase()) && text.contains(|c: char| c.is_ascii_uppercase()) {
            return Selector::try_parse(&text.to_ascii_lowercase(), nodes, bound);
        }
        let own = bound.iter().map(|bound| bound.name.as_str());
        let names = NAMED.iter().map(|(name, _)| *name).chain(["n1", "random(2)"]).chain(own);
        Err(SelectorError::Unknown { name: text.to_owned(), valid: names.map(str::to_owned).collect() })
    }

    /// Returns whether the selector `text` of a `bind` step can select several members. An invalid selector is reported
    /// later.
    pub(crate) fn text_means_several(text: &str, bound: &[Bound]) -> bool {
        Selector::parse(text, crate::cluster::NODES_MAX, bound).is_ok_and(|selector| !selector.is_single())
    }

    /// Returns whether the selector selects at most one member.
    pub fn is_single(&self) -> bool {
        match self {
            Selector::Node(_)
            | Selector::Leader
            | Selector::Follower
            | Selector::RandomFollower
            | Selector::SelfNode
            | Selector::Random(1) => true,
            Selector::Bound(bound) => !bound.many,
            Selector::Followers
            | Selector::Others
            | Selector::All
            | Selector::Any
            | Selector::Random(_)
            | Selector::Minority
            | Selector::Several(_) => false,
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Selector::Node(number) => write!(f, "n{number}"),
            Selector::Random(count) => write!(f, "random({count})"),
            Selector::Bound(bound) => f.write_str(&bound.name),
            Selector::Several(parts) => {
                f.write_str(&parts.iter().map(Selector::to_string).collect::<Vec<_>>().join(", "))
            }
            named => f.write_str(
                NAMED.iter().find(|(_, selector)| selector == named).expect("every other selector has a name").0,
            ),
        }
    }
}

impl Plain for Selector {
    const KIND: &'static str = "a selector such as \"leader\", \"n2\" or \"n1, n2\"";
    fn plain_schema() -> Value {
        let words: Vec<&str> = NAMED.iter().map(|(word, _)| *word).collect();
        let one = r"\s*([a-zA-Z][a-zA-Z0-9_]*|random\(\s*([0-9]+|follower)\s*\)|site\(leader\))\s*";
        let pattern = format!("^{one}(,{one})*$");
        json!({ "anyOf": [{ "enum": words }, { "type": "string", "pattern": pattern }] })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Selector> {
        let text = cx.text(node, Self::KIND)?;
        let parsed = Selector::parse(text, cx.names.nodes, &cx.names.bound);
        parsed.map_err(|message| cx.problem(node.span.clone(), message)).ok()
    }
    fn toml_plain(&self) -> Option<String> {
        Some(quote(&self.to_string()))
    }
}

/// The directed connections from some members to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The senders.
    pub from: Selector,
    /// The receivers.
    pub to: Selector,
    /// Whether the link includes the opposite direction (`<->` or `-/-`).
    pub both: bool,
}

/// The spellings of a link in both directions.
const BOTH_WAYS: [&str; 7] = ["-/-", "<->", "<-->", "<-/->", "<=>", "--", "↔"];
/// The spellings of a link from left to right.
const RIGHTWARDS: [&str; 5] = ["->", "-->", "-/->", "=>", "→"];
/// The spellings of a link from right to left.
const LEFTWARDS: [&str; 4] = ["<-", "<--", "<-/-", "←"];

impl Link {
    fn parse(text: &str, nodes: u64, bound: &[Bound]) -> Result<Link, String> {
        let is_name = |c: char| !"<>-/=↔→←".contains(c);
        let arrow = text.trim_matches(is_name);
        let both = BOTH_WAYS.contains(&arrow);
        let leftwards = LEFTWARDS.contains(&arrow);
        let sides = text.split_once(arrow).filter(|_| both || leftwards || RIGHTWARDS.contains(&arrow));
        let (left, right) = sides
            .ok_or_else(|| format!("bad link \"{text}\": write \"a -> b\" for one way or \"a <-> b\" for both ways"))?;
        let (from, to) = if leftwards { (right, left) } else { (left, right) };
        let from = Selector::parse(from, nodes, bound)?;
        let to = Selector::parse(to, nodes, bound)?;
        if from == to && from.is_single() {
            return Err(format!("the link \"{text}\" has the same member on both sides"));
        }
        Ok(Link { from, to, both })
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.from, if self.both { "-/-" } else { "->" }, self.to)
    }
}

/// A link, or one per value of a matrix parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkSpec {
    /// The same in every cell.
    One(Link),
    /// `link.by`: chosen by the value of a matrix parameter.
    By {
        /// The parameter.
        param: String,
        /// The link for each value of the parameter, keyed by the printed value.
        links: Vec<(String, Link)>,
    },
}

impl Field for Link {
    type Open = LinkSpec;

    fn kind() -> String {
        "a link such as \"leader -> n2\" or \"n1 -/- others\"".to_owned()
    }

    fn schema() -> Value {
        let arrows = [&BOTH_WAYS[..], &RIGHTWARDS, &LEFTWARDS].concat().join("|");
        let one = json!({ "type": "string", "pattern": format!(r"^[\w\s,()]+({arrows})[\w\s,()]+$") });
        let by = json!({ "type": "string", "description": "The matrix parameter that chooses the link." });
        let each = json!({
            "type": "object",
            "properties": { "by": by },
            "required": ["by"],
            "additionalProperties": one,
        });
        json!({ "anyOf": [one, each] })
    }

    fn read(cx: &mut Cx<'_>, node: &Node) -> Option<LinkSpec> {
        let Tree::Table(_) = node.tree else {
            return read_link(cx, node).map(LinkSpec::One);
        };
        let mut reader = Reader::new(cx, node, "link")?;
        let by = reader.entry("by");
        let Some(by) = by else {
            cx.problem(
                reader.span(),
                "a link with several choices needs `link.by = \"PARAMETER\"`, a matrix parameter",
            );
            return None;
        };
        let name = &*crate::flags::with_underscores(cx.text(&by.value, "the name of a matrix parameter")?);
        let Some(param) = cx.names.params.iter().find(|param| param.name == name).cloned() else {
            let names: Vec<String> = cx.names.params.iter().map(|param| param.name.clone()).collect();
            cx.problem(by.value.span.clone(), unknown("matrix parameter", name, names.iter().map(String::as_str)));
            return None;
        };
        let mut links = Vec::new();
        for value in &param.values {
            let text = value.plain();
            match reader.get(&text) {
                Some(node) => links.extend(read_link(cx, node).map(|link| (text, link))),
                None => {
                    cx.problem(by.key_span.clone(), format!("no link for {name} = {text}: add the key `link.{text}`"))
                }
            }
        }
        reader.finish(cx);
        Some(LinkSpec::By { param: param.name, links })
    }

    fn open(self) -> LinkSpec {
        LinkSpec::One(self)
    }

    fn draw(open: &LinkSpec, dice: &mut ResolveContext<'_>, _path: &str) -> Link {
        match open {
            LinkSpec::One(link) => link.clone(),
            LinkSpec::By { param, links } => {
                let value = dice.cell.get(param).expect("the parameter was checked when the file was read").plain();
                links.iter().find(|(text, _)| *text == value).expect("every value has its link").1.clone()
            }
        }
    }

    fn literal(&self) -> Option<String> {
        Some(quote(&self.to_string()))
    }
}

fn read_link(cx: &mut Cx<'_>, node: &Node) -> Option<Link> {
    let text = cx.text(node, &Link::kind())?;
    let parsed = Link::parse(text, cx.names.nodes, &cx.names.bound);
    parsed.map_err(|message| cx.problem(node.span.clone(), message)).ok()
}

crate::field::words! {
    /// The type of a network message.
    pub enum MessageKind, "message type" {
        /// Heartbeats, their responses, and the probes that test links.
        Heartbeat = "raft.heartbeat",
        /// Appended Raft log entries and their acknowledgements.
        Append = "raft.append",
        /// Vote and pre-vote requests and their responses.
        Vote = "raft.vote",
        /// Raft snapshots, sent to a member that is too far behind.
        Snapshot = "raft.snapshot",
        /// Leadership confirmations for linearizable reads.
        Read = "raft.read",
        /// Proposals forwarded to the leader.
        Propose = "raft.propose",
        /// Peer RPCs outside Raft, such as forwarded lease keep-alives.
        Ask = "peer.ask",
        /// Client requests and their responses.
        Client = "client",
    }
}

/// The message types that a network fault is restricted to, written as `"raft.heartbeat, raft.append"` or as a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Messages(pub Vec<MessageKind>);

impl Plain for Messages {
    const KIND: &'static str = "message types such as \"raft.heartbeat, raft.append\"";
    fn plain_schema() -> Value {
        let words = crate::field::spellings::<MessageKind>();
        let word = words.join("|").replace('.', r"\.");
        let several = json!({ "type": "string", "pattern": format!(r"^\s*({word})(\s*,\s*({word}))*\s*$") });
        json!({ "anyOf": [{ "enum": words }, several, { "type": "array", "items": several, "minItems": 1 }] })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Messages> {
        let mut kinds = Vec::new();
        for (text, node) in cx.texts(node, Self::KIND)? {
            for word in text.split(',').map(str::trim) {
                match MessageKind::find(word) {
                    Ok(kind) => kinds.push(kind),
                    Err(message) => cx.problem(node.span.clone(), message),
                }
            }
        }
        kinds.sort_unstable();
        kinds.dedup();
        if kinds.is_empty() { None } else { Some(Messages(kinds)) }
    }
    fn toml_plain(&self) -> Option<String> {
        Some(quote(&self.0.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ")))
    }
}

plain_fields!(Selector, Messages);
