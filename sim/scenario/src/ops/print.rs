//! Prints operations in the syntax that the parser accepts.

use std::fmt;

use super::{
    CompareTarget, Guard, Keys, Op, Read, Relation, RevisionSpec, SIZE_DEFAULT, ScriptedRequest, ScriptedWatch, Txn,
    WATCH_FOR,
};

/// Returns whether a byte of a key is printed without escaping.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"%;()=\"\\'".contains(&byte)
}

struct Key<'k>(&'k [u8]);

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dots = self.0.windows(2).any(|pair| pair == b"..");
        let stays = |byte: &u8| is_plain(*byte) && !(dots && *byte == b'.');
        if let (true, Ok(text)) = (self.0.iter().all(stays), str::from_utf8(self.0)) {
            return f.write_str(text);
        }
        for byte in self.0 {
            if stays(byte) {
                write!(f, "{}", char::from(*byte))?;
            } else {
                write!(f, "%{byte:02X}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from: &[u8] = if self.from == b"\0" { b"" } else { &self.from };
        match self.to.as_slice() {
            b"" => write!(f, "{}", Key(&self.from)),
            b"\0" => write!(f, "{}..", Key(from)),
            to => write!(f, "{}..{}", Key(from), Key(to)),
        }
    }
}

impl fmt::Display for RevisionSpec {
    /// Formats the option with a leading space.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RevisionSpec::Now => Ok(()),
            RevisionSpec::Revision(revision) => write!(f, " rev={revision}"),
            RevisionSpec::Back(back) => write!(f, " back={back}"),
            RevisionSpec::Ahead(ahead) => write!(f, " ahead={ahead}"),
        }
    }
}

fn flags(f: &mut fmt::Formatter<'_>, flags: &[(bool, &str)]) -> fmt::Result {
    flags.iter().filter(|(set, _)| *set).try_for_each(|(_, name)| write!(f, " {name}"))
}

impl fmt::Display for Read {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.keys.is_one() { "get" } else { "range" }, self.keys)?;
        if self.limit != 0 {
            write!(f, " limit={}", self.limit)?;
        }
        let set = [
            (self.serializable, "serializable"),
            (self.count_only, "count_only"),
            (self.keys_only, "keys_only"),
            (self.descending, "descending"),
        ];
        flags(f, &set)?;
        write!(f, "{}", self.when)
    }
}

impl fmt::Display for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = match self.of {
            CompareTarget::Version => "version",
            CompareTarget::Created => "created",
            CompareTarget::Modified => "modified",
        };
        let relation = match self.relation {
            Relation::Equal => "=",
            Relation::Greater => ">",
            Relation::Less => "<",
            Relation::NotEqual => "!=",
        };
        write!(f, "if {} {of} {relation} {}", Key(&self.key), self.number)
    }
}

impl fmt::Display for Txn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clause = |ask: &ScriptedRequest| match ask {
            ScriptedRequest::Txn(inner) => format!("( {inner} )"),
            ask => ask.to_string(),
        };
        let mut clauses: Vec<String> = self.guards.iter().map(Guard::to_string).collect();
        clauses.extend(self.then.iter().map(clause));
        if !self.otherwise.is_empty() {
            clauses.push("else".to_owned());
            clauses.extend(self.otherwise.iter().map(clause));
        }
        f.write_str(&clauses.join(" ; "))
    }
}

impl fmt::Display for ScriptedWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "watch {}{}", self.keys, self.when)?;
        if self.hold != WATCH_FOR {
            write!(f, " for={}", self.hold)?;
        }
        let set = [
            (self.prev_kv, "prev_kv"),
            (self.progress, "progress"),
            (self.fragment, "fragment"),
            (self.no_put, "no_put"),
            (self.no_delete, "no_delete"),
        ];
        flags(f, &set)
    }
}

impl fmt::Display for ScriptedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ScriptedRequest::Put { key, lease, size, prev_kv } => {
                write!(f, "put {}", Key(key))?;
                if let Some(lease) = lease {
                    write!(f, " lease={lease}")?;
                }
                if *size != SIZE_DEFAULT {
                    write!(f, " size={size}")?;
                }
                flags(f, &[(*prev_kv, "prev_kv")])
            }
            ScriptedRequest::Read(read) => read.fmt(f),
            ScriptedRequest::Delete { keys, prev_kv } => {
                write!(f, "delete {keys}")?;
                flags(f, &[(*prev_kv, "prev_kv")])
            }
            ScriptedRequest::Cas { key, delete } => {
                write!(f, "cas {}", Key(key))?;
                flags(f, &[(*delete, "delete")])
            }
            ScriptedRequest::Txn(txn) => write!(f, "txn {txn}"),
            ScriptedRequest::Compact(when) => write!(f, "compact{when}"),
            ScriptedRequest::Grant { name, ttl, id: 0 } => write!(f, "grant {name} ttl={ttl}"),
            ScriptedRequest::Grant { name, ttl, id } => write!(f, "grant {name} ttl={ttl} id={id}"),
            ScriptedRequest::KeepAlive(name) => write!(f, "keep_alive {name}"),
            ScriptedRequest::Revoke(name) => write!(f, "revoke {name}"),
            ScriptedRequest::TimeToLive(name) => write!(f, "time_to_live {name}"),
            ScriptedRequest::Leases => f.write_str("leases"),
            ScriptedRequest::Watch(watch) => watch.fmt(f),
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.at, self.on.to_string().replace(", ", ","), self.ask)
    }
}
