//! The description of an etcd-compatible server: how to start a member, and what it lacks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use evenkeel_sim_base::os::executables::{beside_this_program, find};
use serde::{Deserialize, Serialize};

/// The descriptions that are built in, by name.
pub const BUILT_IN: [(&str, &str); 2] = [
    ("evenkeel", include_str!("../../../../stores/evenkeel.toml")),
    ("etcd", include_str!("../../../../stores/etcd.toml")),
];

/// The placeholders that a description may use.
pub const PLACEHOLDERS: [&str; 27] = [
    "name",
    "data_dir",
    "client_port",
    "listen_client_urls",
    "advertise_client_urls",
    "listen_peer_urls",
    "advertise_peer_urls",
    "initial_cluster",
    "initial_cluster_state",
    "cluster_token",
    "heartbeat_ms",
    "election_ms",
    "pre_vote",
    "tick_advance",
    "snapshot_count",
    "snapshot_catchup",
    "snapshot_rate",
    "quota",
    "watch_progress_ms",
    "auth_token_ttl_s",
    "release",
    "replace",
    "indirect_paths",
    "certificates",
    "server",
    "snapshot",
    "bump_revision",
];

/// A store file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Store {
    /// The name in reports.
    pub name: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Additional environment variables.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// The arguments that make a member also serve clients with certificates. The test connects that way while a program
    /// runs, so that it keeps its access if the program enables authentication.
    #[serde(default)]
    pub tls_arguments: Vec<String>,
    /// The command that restores a snapshot file into a member's data directory.
    #[serde(default)]
    pub restore_command: Vec<String>,
    /// The verbs of the steps that the store does not support, and the names of the checks that do not apply to it.
    #[serde(default)]
    pub lacks: Vec<String>,
    /// Whether a member's status has the term of its last applied entry instead of its current term, as in etcd.
    #[serde(default)]
    pub reports_applied_term: bool,
    /// Whether the program of `command` also provides the proxies of client groups, with `grpc-proxy start`.
    #[serde(default)]
    has_grpc_proxy: bool,
}

impl Store {
    /// Parses and validates a store file.
    pub fn parse(text: &str) -> Result<Store, String> {
        let store: Store = toml::from_str(text).map_err(|error| error.to_string())?;
        for name in store.templates().flat_map(|template| placeholders(template)) {
            if !PLACEHOLDERS.contains(&name) {
                return Err(format!(
                    "unknown placeholder {{{name}}}; the placeholders are {}",
                    PLACEHOLDERS.join(", ")
                ));
            }
        }
        let known = || evenkeel_scenario::verb::names().chain(evenkeel_scenario::defaults::check_names());
        if let Some(name) = store.lacks.iter().find(|name| known().all(|known| known != *name)) {
            let near = evenkeel_scenario::nearest(name, known()).map(|near| format!("; did you mean \"{near}\"?"));
            return Err(format!(
                "`lacks` has \"{name}\", which is neither a step nor a check{}",
                near.unwrap_or_default()
            ));
        } else if store.command.is_empty() || !store.uses("listen_client_urls") && !store.uses("client_port") {
            return Err("`command` must name a program, and use {listen_client_urls} or {client_port}".to_owned());
        }
        Ok(store)
    }

    /// Returns the built-in description of Evenkeel, with this binary.
    pub fn evenkeel(binary: &Path) -> Store {
        let mut store = Store::parse(BUILT_IN[0].1).expect("a built-in description is valid");
        store.command[0] = binary.display().to_string();
        store
    }

    /// Returns the binary that provides gRPC proxies: the store's own, or `evenkeel` beside this program or on the
    /// `PATH`.
    pub(crate) fn proxy_binary(&self) -> Option<PathBuf> {
        if self.has_grpc_proxy {
            return Some(self.command[0].clone().into());
        }
        beside_this_program("evenkeel").or_else(|| find("evenkeel".as_ref()))
    }

    /// Returns the program of `restore_command`, which may be beside the server or on the `PATH`.
    #[allow(clippy::disallowed_methods, reason = "looks for a real program")]
    pub fn restore_binary(&self) -> Option<PathBuf> {
        let name = expand(self.restore_command.first()?, &[("server", self.command[0].clone())]);
        let beside =
            std::fs::canonicalize(&self.command[0]).ok().and_then(|server| find(&server.with_file_name(&name)));
        beside.or_else(|| find(name.as_ref())).filter(|_| self.lacks.iter().all(|verb| verb != "restore"))
    }

    fn templates(&self) -> impl Iterator<Item = &String> {
        self.command.iter().chain(self.environment.values()).chain(&self.tls_arguments).chain(&self.restore_command)
    }

    /// Returns whether the description uses a placeholder. If it does not, the store lacks that setting.
    pub fn uses(&self, placeholder: &str) -> bool {
        self.templates().any(|template| placeholders(template).any(|name| name == placeholder))
    }
}

/// Returns the words in braces. A word after `$` belongs to a shell.
fn placeholders(template: &str) -> impl Iterator<Item = &str> {
    let starts = template.match_indices('{').filter(|(at, _)| !template[..*at].ends_with('$'));
    let words = starts.filter_map(|(at, _)| Some(template[at + 1..].split_once('}')?.0));
    words.filter(|word| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'))
}

/// Replaces the placeholders in a template.
pub fn expand(template: &str, values: &[(&str, String)]) -> String {
    let mut text = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('{') {
        text.push_str(before);
        let named = after.split_once('}').filter(|_| !before.ends_with('$'));
        match named.and_then(|(name, after)| Some((&values.iter().find(|(known, _)| *known == name)?.1, after))) {
            Some((value, after)) => (text, rest) = (text + value, after),
            None => (text, rest) = (text + "{", after),
        }
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_with_additional_flags_still_provides_its_own_proxy() {
        let mut store = Store::evenkeel("/opt/server".as_ref());
        store.command.push("--log-level=debug".to_owned());
        assert_eq!(store.proxy_binary(), Some("/opt/server".into()));
    }

    #[test]
    fn only_placeholders_are_replaced_and_only_once() {
        let values = [("name", "{quota}".to_owned()), ("quota", "5".to_owned())];
        assert_eq!(expand(r#"{name} ${name} {"a": {quota}} {"#, &values), r#"{quota} ${name} {"a": 5} {"#);
    }

    #[test]
    fn a_mistake_in_a_store_file_is_explained() {
        for (text, error) in [
            ("command = ['s', '{client_prot}']", "unknown placeholder {client_prot}"),
            ("command = ['s']", "must name a program, and use"),
            ("command = ['s', '{client_port}']\nlacks = ['trasnfer']", "did you mean \"transfer\"?"),
            ("comand = []", "unknown field `comand`"),
        ] {
            let found = Store::parse(&format!("name = 's'\n{text}")).unwrap_err();
            assert!(found.contains(error), "{found}");
        }
        BUILT_IN.iter().for_each(|(name, text)| assert_eq!(Store::parse(text).unwrap().name, *name));
    }
}
