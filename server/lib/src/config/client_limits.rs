//! The rules of `--client-limits-file`, which can be replaced while the member runs.
//!
//! A line is one rule, such as `user=batch bytes-per-second=10MiB`. `docs/incidents.md` describes the format.

use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};

use ipnet::IpNet;

/// Every call is compared with all rules, so their number is limited.
const RULES_MAX: usize = 1_000;
const UNITS: [(&str, u64); 7] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("", 1),
];

/// The calls to which a rule applies only if it names them.
pub(crate) const EXEMPT_CALLS: [&str; 3] = ["LeaseKeepAlive", "Health", "Top"];
/// The names of all other calls.
#[rustfmt::skip]
pub(crate) const CALLS: &[&str] = &[
    "Range", "Put", "DeleteRange", "Txn", "Compact", "Watch",
    "LeaseGrant", "LeaseRevoke", "LeaseTimeToLive", "LeaseLeases",
    "Lock", "Unlock", "Campaign", "Proclaim", "Leader", "Observe", "Resign",
    "MemberAdd", "MemberRemove", "MemberUpdate", "MemberList", "MemberPromote",
    "Alarm", "Status", "Defragment", "Hash", "HashKV", "Snapshot", "MoveLeader", "Downgrade", "Backup",
    "Authenticate", "AuthEnable", "AuthDisable", "AuthStatus",
    "UserAdd", "UserGet", "UserList", "UserDelete", "UserChangePassword", "UserGrantRole", "UserRevokeRole",
    "RoleAdd", "RoleGet", "RoleList", "RoleDelete", "RoleGrantPermission", "RoleRevokePermission",
];

/// One line of the file. It applies to the calls that match all of its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rule {
    /// A name, or `*` for each one.
    pub user: Option<String>,
    pub certificate: Option<String>,
    pub address: Option<IpNet>,
    pub call: Option<&'static str>,
    pub calls_per_second: Option<u64>,
    pub bytes_per_second: Option<u64>,
}

/// A mistake in the text of the rules.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleError {
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong, and how to correct it.
    pub problem: String,
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.problem)
    }
}

impl std::error::Error for RuleError {}

/// The current rules. All clones share them.
#[derive(Clone, Debug, Default)]
pub struct ClientLimits(Arc<Current>);

#[derive(Debug, Default)]
struct Current {
    rules: RwLock<Arc<[Rule]>>,
    is_outdated: AtomicBool,
}

impl ClientLimits {
    /// Replaces the rules, and returns their number. After an error, the previous rules stay.
    pub fn replace(&self, text: &str) -> Result<usize, RuleError> {
        let rules = parse(text).inspect_err(|_| self.mark_outdated())?;
        *self.0.rules.write().expect("not poisoned") = rules[..].into();
        self.0.is_outdated.store(false, Ordering::Relaxed);
        Ok(rules.len())
    }

    /// Records that the newest rules cannot be read. A metric shows that until they are replaced.
    pub fn mark_outdated(&self) {
        self.0.is_outdated.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.0.is_outdated.load(Ordering::Relaxed)
    }

    pub(crate) fn rules(&self) -> Arc<[Rule]> {
        self.0.rules.read().expect("not poisoned").clone()
    }
}

fn parse(text: &str) -> Result<Vec<Rule>, RuleError> {
    let mut rules = Vec::new();
    for (line, text) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        rules.extend(rule(text).map_err(|problem| RuleError { line, problem })?);
        if RULES_MAX < rules.len() {
            return Err(RuleError { line, problem: format!("there are more than {RULES_MAX} rules; use ranges or *") });
        }
    }
    Ok(rules)
}

/// Returns `None` for a line that is empty or a comment.
fn rule(mut line: &str) -> Result<Option<Rule>, String> {
    let mut rule = Rule::default();
    let mut is_empty = true;
    while let Some((key, value)) = next_setting(&mut line)? {
        is_empty = false;
        let is_repeated = match key {
            "user" => rule.user.replace(value).is_some(),
            "certificate" => rule.certificate.replace(value).is_some(),
            "address" | "call" if value == "*" => false,
            "address" => rule.address.replace(address(&value)?).is_some(),
            "call" => rule.call.replace(call(&value)?).is_some(),
            "calls-per-second" => rule.calls_per_second.replace(number(&value, &UNITS[6..], "100")?).is_some(),
            "bytes-per-second" => rule.bytes_per_second.replace(number(&value, &UNITS, "4096 or 10MiB")?).is_some(),
            _ => {
                let known = "user, certificate, address, call, calls-per-second or bytes-per-second";
                return Err(format!("{key:?} is unknown; use {known}"));
            }
        };
        if is_repeated {
            return Err(format!("{key} is set twice; write one rule on each line"));
        }
    }
    match rule {
        _ if is_empty => Ok(None),
        Rule { calls_per_second: None, bytes_per_second: None, .. } => {
            Err("the rule has no limit; add calls-per-second or bytes-per-second".into())
        }
        _ => Ok(Some(rule)),
    }
}

/// Removes `key=value` from the start of `line`. A value in double quotes is a JSON string.
fn next_setting<'a>(line: &mut &'a str) -> Result<Option<(&'a str, String)>, String> {
    let rest = line.trim_start();
    let Some(word) = rest.split_whitespace().next().filter(|word| !word.starts_with('#')) else { return Ok(None) };
    let (key, value) = word.split_once('=').filter(|(_, value)| !value.is_empty()).ok_or_else(|| {
        format!("{word:?} is not a setting; write KEY=VALUE without spaces, such as calls-per-second=100")
    })?;
    if value.starts_with(['\'', '“']) {
        return Err(format!("the value of {key} has the wrong quotes; use \""));
    }
    if !value.starts_with('"') {
        if value.contains(',') {
            return Err(format!("{key} takes one value; write one rule on each line, or quote a name with a comma"));
        }
        *line = &rest[word.len()..];
        return Ok(Some((key, value.to_owned())));
    }
    let quoted = &rest[key.len() + 1..];
    let mut strings = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
    let value = strings.next().and_then(Result::ok).ok_or_else(|| format!("the quoted value of {key} is not valid"))?;
    *line = &quoted[strings.byte_offset()..];
    Ok(Some((key, value)))
}

fn address(text: &str) -> Result<IpNet, String> {
    let single = || text.parse().map(|address: IpAddr| address.to_canonical().into());
    text.parse()
        .or_else(|_| single())
        .map_err(|_| format!("{text:?} is not an IP address or a range such as 10.0.3.0/24"))
}

fn call(text: &str) -> Result<&'static str, String> {
    let mut all = CALLS.iter().copied().chain(EXEMPT_CALLS);
    all.find(|name| name.eq_ignore_ascii_case(text)).ok_or_else(|| {
        format!("{text:?} is not a call; use a name that `evenkeel top` shows, such as Range, Put or LeaseGrant")
    })
}

fn number(text: &str, units: &[(&str, u64)], example: &str) -> Result<u64, String> {
    let with_unit = |(unit, factor): &(&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(*factor);
    units.iter().find_map(with_unit).ok_or_else(|| format!("{text:?} is not a whole number such as {example}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_have_comments_quotes_units_and_the_line_ends_of_any_system() {
        let text = "\u{feff}# Limits\r\n\r\n\tuser=\"Ann #1\" call=range bytes-per-second=2MiB # lists\r\naddress=::ffff:10.0.0.1 calls-per-second=0";
        let user = Some("Ann #1".into());
        let call = Some("Range");
        let first = Rule { user, call, bytes_per_second: Some(2 << 20), ..Rule::default() };
        let second = Rule { address: "10.0.0.1/32".parse().ok(), calls_per_second: Some(0), ..Rule::default() };
        assert_eq!(parse(text), Ok(vec![first, second]));
    }

    #[test]
    fn a_mistake_names_its_line_and_changes_no_rule() {
        let limits = ClientLimits::default();
        assert_eq!(limits.replace("calls-per-second=5"), Ok(1));
        for (line, problem) in [
            ("user=a", "no limit"),
            ("call=*", "no limit"),
            ("user=ann,bob calls-per-second=1", "one value"),
            ("user: a", "not a setting"),
            ("user= a", "not a setting"),
            ("usr=a calls-per-second=1", "unknown"),
            ("user='a' calls-per-second=1", "wrong quotes"),
            ("user=\"a calls-per-second=1", "not valid"),
            ("user=a user=b calls-per-second=1", "twice"),
            ("address=host calls-per-second=1", "not an IP address"),
            ("call=Get calls-per-second=1", "not a call"),
            ("calls-per-second=-1", "not a whole number"),
            ("calls-per-second=1kB", "not a whole number"),
            ("bytes-per-second=99999999999GiB", "not a whole number"),
        ] {
            let error = limits.replace(&format!("# Limits\ncalls-per-second=0\n{line}")).unwrap_err();
            assert!(error.line == 3 && error.problem.contains(problem), "{line}: {error}");
            assert!(limits.is_outdated() && limits.rules()[0].calls_per_second == Some(5));
        }
        assert_eq!(limits.replace(&"calls-per-second=1\n".repeat(RULES_MAX + 1)).unwrap_err().line, RULES_MAX + 1);
        assert_eq!((limits.replace(""), limits.is_outdated()), (Ok(0), false));
    }
}
