//! The flags of etcd 3.4 to 3.6 that have no successor. A member that replaces such an etcd gets the same command line, so it
//! ignores them with a warning. As variables or as keys of a file they need no entry, because unknown ones are tolerated there.

use super::ConfigError;
use super::table::Effect::Noop;
use super::table::Kind::{self, Bool, OneOf, Text, Uint};
use super::table::{Flag, flag};
use super::values::Values;

const V2: &str = "Evenkeel has no v2 API";
const DISCOVERY: &str = "Evenkeel has no v2 discovery; a new member needs --discovery-endpoints or --initial-cluster";

const fn removed(name: &'static str, kind: Kind, why: &'static str) -> Flag {
    flag(name, kind, "", Noop(why), "")
}

const REMOVED: &[Flag] = &[
    removed("enable-v2", Bool, V2),
    removed("experimental-enable-v2v3", Text, V2),
    removed("proxy", OneOf(&["off", "on", "readonly"]), V2),
    removed("proxy-failure-wait", Uint, V2),
    removed("proxy-refresh-interval", Uint, V2),
    removed("proxy-dial-timeout", Uint, V2),
    removed("proxy-write-timeout", Uint, V2),
    removed("proxy-read-timeout", Uint, V2),
    removed("discovery", Text, DISCOVERY),
    removed("discovery-proxy", Text, DISCOVERY),
    removed("debug", Bool, "use --log-level"),
    removed("log-package-levels", Text, "use --log-level"),
    removed("log-output", Text, "use --log-outputs"),
    removed("experimental-backend-bbolt-freelist-type", Text, "Evenkeel does not use bbolt"),
];

pub(super) fn find(name: &str) -> Option<&'static Flag> {
    REMOVED.iter().find(|flag| flag.name == name)
}

/// Records the warning for a removed flag, and prevents that ignoring it creates an unintended cluster.
pub(super) fn ignore(values: &mut Values, flag: &Flag, value: &str) -> Result<(), ConfigError> {
    if flag.name == "proxy" && value != "off" {
        return Err(ConfigError::usage(format!(
            "--proxy={value} is not supported, because {V2}; remove the flag from a member, or run `evenkeel gateway` \
             as a proxy"
        )));
    }
    values.wants_v2_discovery |= flag.name == "discovery" && !value.is_empty();
    if let Noop(why) = flag.effect {
        values.warnings.push(format!("--{} has no effect: {why}", flag.name));
    }
    Ok(())
}
