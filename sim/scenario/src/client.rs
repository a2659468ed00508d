//! The `[[client]]` section: a workload of weighted operations, issued at a given rate.

use crate::cluster::Release;
use crate::field::{Bytes, Plain, Scalar, Share, Spread, Word, plain_fields, words};
use crate::ops::Ops;
use crate::permissions::Permissions;
use crate::read::{Cx, Reader};
use crate::section::{section, unset};
use crate::select::Selector;
use crate::time::Nanos;
use crate::tree::{Node, Tree};
use crate::verb::Name;
use serde_json::{Map, Value, json};

words! {
    /// A type of operation in a client's workload.
    pub enum Operation, "operation" {
        /// Writes one key.
        Put = "put",
        /// Reads one key.
        Get = "get",
        /// Reads a range of keys.
        Range = "range",
        /// A transaction of reads and writes without a condition that can fail.
        Txn = "txn",
        /// A compare-and-swap transaction, which writes a key only if it has not changed since it was read.
        TxnCas = "txn_cas",
        /// A transaction that can use every feature: all types of comparison, both branches, reads at past revisions
        /// and nested transactions.
        TxnAny = "txn_any",
        /// Deletes one key.
        Delete = "delete",
        /// Deletes a range of keys.
        DeleteRange = "delete_range",
        /// Opens a watch, keeps it open and resumes it after a failure.
        Watch = "watch",
        /// Grants a lease, attaches keys to it, keeps it alive and revokes it.
        Lease = "lease",
        /// Compacts history.
        Compact = "compact",
        /// Operates on the leases of any client: queries a lease's TTL and keys, lists the leases, or grants or revokes
        /// one.
        LeaseAny = "lease_any",
        /// Opens a session of the client library, and acquires and releases a lock a few times.
        Lock = "lock",
        /// Opens a session of the client library, observes an election, and campaigns in it a few times.
        Election = "election",
        /// Asks any member for its status, the members, hashes, alarms, users or roles, and checks the response.
        Inspect = "inspect",
        /// Sends an invalid request, and checks the error.
        Invalid = "invalid",
    }
}

words! {
    /// The distribution from which keys are chosen.
    pub enum KeyShape, "key shape" {
        /// All keys are equally likely.
        Uniform = "uniform",
        /// A few hot keys receive most operations.
        Skewed = "skewed",
        /// Keys are used in order.
        Sequential = "sequential",
        /// Keys are used in runs of adjacent keys.
        Clustered = "clustered",
    }
}

words! {
    /// The format of the generated keys.
    pub enum KeyForm, "key form" {
        /// All keys have the same length, so no key is a prefix of another.
        Plain = "plain",
        /// Many keys are prefixes of other keys.
        Nested = "nested",
        /// Keys are as short as possible and consist of bytes such as 0x00 and 0xff.
        Bytes = "bytes",
        /// Keys are hundreds of bytes long.
        Long = "long",
    }
}

words! {
    /// The padding that a value contains in addition to the name of its writer.
    pub enum ValueForm, "value form" {
        /// Dots.
        Dots = "dots",
        /// Arbitrary bytes.
        Bytes = "bytes",
    }
}

words! {
    /// How a client reaches the JSON gateway.
    #[non_exhaustive]
    pub enum GatewayProtocol, "gateway protocol" {
        /// HTTP/1.1, with connections that are reused.
        Http = "http",
        /// One WebSocket for each call.
        WebSocket = "websocket",
    }
}

/// Operations with their weights, in the order of `Operation`.
#[derive(Clone, Debug, PartialEq)]
pub struct Mix(pub Vec<(Operation, f64)>);

impl Mix {
    /// The operations that open a session and wait in a queue.
    pub const LOCKING: &[Operation] = &[Operation::Lock, Operation::Election];
    /// The operations that include requests which need no permission, such as the grant of a lease.
    pub const UNRESTRICTED: &[Operation] =
        &[Operation::Lease, Operation::LeaseAny, Operation::Lock, Operation::Election];
    /// The operations that a permission to read is enough for.
    pub const READING: &[Operation] = &[Operation::Get, Operation::Range, Operation::Watch];
    /// The operations whose successful response shows that a user has a permission.
    pub const PERMISSIONED: &[Operation] = {
        use Operation::*;
        &[Put, Get, Range, Txn, TxnCas, TxnAny, Delete, DeleteRange, Lock, Election]
    };
    /// The operations that can change a key.
    pub const WRITING: &[Operation] = {
        use Operation::*;
        &[Put, Txn, TxnCas, TxnAny, Delete, DeleteRange, Lease, LeaseAny, Lock, Election]
    };

    /// Returns whether any of these operations has a positive weight.
    pub fn includes(&self, operations: &[Operation]) -> bool {
        self.0.iter().any(|(operation, weight)| 0.0 < *weight && operations.contains(operation))
    }
}

impl Plain for Mix {
    const KIND: &'static str = "a table of weights such as { put = 2, get = 1 }";
    fn plain_schema() -> Value {
        let weight = json!({ "type": "number", "minimum": 0 });
        let weights = Operation::ALL.iter().map(|(name, _)| ((*name).to_owned(), weight.clone()));
        let properties = Map::from_iter(weights);
        json!({ "type": "object", "properties": properties, "additionalProperties": false, "minProperties": 1 })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Mix> {
        let Tree::Table(_) = &node.tree else { return cx.wrong_type(node, Self::KIND) };
        let mut reader = Reader::new(cx, node, "mix")?;
        let mut weights = Vec::new();
        let problems = cx.problems.len();
        for (name, operation) in Operation::ALL {
            if let Some(node) = reader.get(name)
                && let Some(weight) = f64::read_one(cx, node)
            {
                if weight < 0.0 {
                    cx.problem(node.span.clone(), format!("the weight {weight} is negative"));
                }
                weights.push((*operation, weight));
            }
        }
        reader.finish(cx);
        if problems < cx.problems.len() {
            return None;
        }
        if weights.iter().all(|(_, weight)| *weight <= 0.0) {
            cx.problem(node.span.clone(), "all weights are zero: give at least one operation a positive weight");
            return None;
        }
        Some(Mix(weights))
    }
    fn toml_plain(&self) -> Option<String> {
        let weights = self.0.iter().map(|(operation, weight)| format!("{} = {weight:?}", operation.name()));
        Some(format!("{{ {} }}", weights.collect::<Vec<_>>().join(", ")))
    }
}

plain_fields!(Mix);

section! {
    /// A group of clients with identical settings.
    ClientKnobsSpec => ClientKnobs, "[[client]]" {
        /// The operations of the workload, with their relative weights.
        mix: Mix = Some(Mix(vec![(Operation::Put, 1.0), (Operation::Get, 1.0)])),
        /// Number of distinct keys.
        keys: u64 = Some(16),
        /// Distribution from which keys are chosen: `uniform`, `skewed` (a few hot keys), `sequential`, or `clustered`
        /// (runs of adjacent keys).
        key_shape: KeyShape = Some(KeyShape::Uniform),
        /// Format of the keys: `plain` (equal length), `nested` (many are prefixes of others), `bytes` (short, with
        /// bytes such as 0x00 and 0xff), or `long` (hundreds of bytes).
        key_form: KeyForm = Some(KeyForm::Plain),
        /// Size of a value, sampled for each write.
        value_size: Spread<Bytes> = Some(Spread { low: Bytes(8), high: Bytes(64) }),
        /// Padding of the values: dots or arbitrary bytes.
        value_form: ValueForm = Some(ValueForm::Dots),
        /// Operations per simulated second, in total for the group.
        rate: f64 = Some(10.0),
        /// The rate while the cluster has recovered: from 0.5 s after `quiesce` and the last start of a member, whenever no
        /// `within` expectation or built-in check is waiting. It makes a long fault-free phase cheap. `stall` and `max_unavail`
        /// count the longer pauses between requests too. By default, it is `rate`.
        recovered_rate: Option<f64> = unset(),
        /// When the random workload begins. If `quiesce` comes first, it begins then. `stall` and `max_unavail` count the time
        /// before it too. A group that is still waiting when the faults or the run end is reported as never tested.
        start: Option<Nanos> = unset(),
        /// Number of concurrent clients in the group.
        count: u64 = Some(1),
        /// The members that the clients use, one at a time. With `leader` or `follower`, clients switch members when
        /// the leadership changes. With `random(2)` or `minority`, each client makes its own random choice. With a name
        /// from a `bind` step, clients wait until the name is bound.
        on: Selector = Some(Selector::Any),
        /// The member whose network links the clients share, so that the latency, bandwidth, cuts and resets of those
        /// links apply to their connections. If it selects several members, each client chooses one. A client at
        /// a site reaches the members of that site directly. By default, clients use none of the links between members.
        location: Option<Selector> = unset(),
        /// Whether each client passes all members in `on` to the client library, which then chooses among them, retries
        /// when that is safe, and resumes watches.
        balanced: bool = Some(false),
        /// Whether the clients reach the members through a gRPC proxy that runs beside them. Requires `balanced`, and in a
        /// scenario with a `users` step also `user`.
        proxy: bool = Some(false),
        /// Sends the calls as JSON to the members' gateway, over `http` (HTTP/1.1) or `websocket`. It cannot be combined
        /// with `balanced`. Locks, elections, `invalid` and most of `inspect` still use gRPC.
        gateway: Option<GatewayProtocol> = unset(),
        /// Whether `lock` and `election` call the members' Lock and Election services, instead of running the algorithm in the
        /// client library.
        lock_services: bool = Some(false),
        /// Fraction of reads that are serializable instead of linearizable.
        serializable: Share = Some(Share(0.0)),
        /// Request timeout.
        timeout: Nanos = Some(Nanos::from_secs(5)),
        /// Whether a failed read is retried on another member, as most clients do. Writes are never retried.
        retry: bool = Some(false),
        /// Maximum number of leases that each client holds at once.
        leases: u64 = Some(3),
        /// Requested lease TTL, in whole seconds, sampled for each lease.
        lease_ttl: Spread<Nanos> = Some(Spread { low: Nanos::from_secs(2), high: Nanos::from_secs(4) }),
        /// Number of keep-alives that a client sends for a lease before it stops renewing it, sampled for each lease.
        lease_renewals: Spread<f64> = Some(Spread { low: 0.0, high: 5.0 }),
        /// Delay before a keep-alive as a fraction of the lease's TTL, sampled for each keep-alive. 1 is the moment of
        /// expiry.
        lease_renew_at: Spread<f64> = Some(Spread::fixed(1.0 / 3.0)),
        /// If a keep-alive gets no response within this time, the client also sends it to another member. 0s disables
        /// this hedging.
        lease_hedge: Nanos = Some(Nanos::ZERO),
        /// Size of the pool from which the clients of all groups choose lease IDs. A small pool causes collisions. With
        /// 0, the server chooses the IDs.
        lease_names: u64 = Some(0),
        /// Fraction of puts that attach their key to a recently granted lease of any client.
        attach: Share = Some(Share(0.0)),
        /// Probability that a watcher cancels one of its watches when it sends a progress request. It then usually
        /// opens another watch on the same stream.
        watch_cancels: Share = Some(Share(0.0)),
        /// Time that a watcher waits before it reads the next response, sampled for each response. With 0s, most
        /// watchers read immediately and some pause occasionally.
        watch_pause: Spread<Nanos> = Some(Spread::fixed(Nanos::ZERO)),
        /// Fraction of the deletes in a `txn_any` transaction that cover a range of keys.
        txn_spans: Share = Some(Share(0.0)),
        /// For watches that start at a future revision, the number of revisions ahead, sampled for each watch.
        watch_ahead: Spread<f64> = Some(Spread { low: 1.0, high: 5.0 }),
        /// The user that the clients log in as, after a `users` step has created it. By default, they log in as root.
        user: Option<Name> = unset(),
        /// The user's permissions, such as `["read", "write 0..8"]`: `read`, `write` or `readwrite`, for all keys or for
        /// a range of the group's key numbers. By default, the user may access all keys. If the `users` step has `for`,
        /// or the scenario refers to the event `denied` outside a `never` expectation, the default is random permissions until
        /// `quiesce`. A user that several groups share has the permissions of all of them.
        permissions: Option<Permissions> = unset(),
        /// Fraction of requests that use a rare option: `RangeStream`, `ignore_value`, `ignore_lease`, `physical`,
        /// `hashedPassword`, or a watch ID that the client chooses.
        rare_options: Share = Some(Share(0.0)),
        /// The etcd release whose API the clients use; by default, the cluster's release. It has no effect and causes a
        /// warning, because every operation in `mix` exists in 3.5.
        api: Option<Release> = unset(),
        /// An explicit list of operations that replaces the random workload. Each operation is sent by a separate
        /// client. The reference describes the syntax under "Operations".
        ops: Ops = Some(Ops::default()),
    }
}

/// A `[[client]]` section with its ID. It is resolved to a `Client` once per seed.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientSpec {
    /// The ID by which expressions refer to the group.
    pub id: String,
    /// The group's settings.
    pub knobs: ClientKnobsSpec,
}

/// One group of clients in one run.
#[derive(Clone, Debug, PartialEq)]
pub struct Client {
    /// The ID by which expressions refer to the group.
    pub id: String,
    /// The group's settings.
    pub knobs: ClientKnobs,
}

/// The maximum number of clients in one group.
pub const CLIENTS_MAX: u64 = 10_000;

const LOCATION_ADVICE: &str = "name members such as \"n2\" or a site, or give a role a name with a `bind` step";

pub(crate) fn read(cx: &mut Cx<'_>, node: &Node) -> Option<ClientSpec> {
    let mut reader = Reader::new(cx, node, "[[client]]")?;
    let id = reader.need(cx, "id").and_then(|node| cx.ident(node, "client id"));
    let knobs = ClientKnobsSpec::read_keys(cx, &mut reader);
    if let Some(entry) = reader.entry("location")
        && let Tree::Text(text) = &entry.value.tree
        && let Err(error) = Selector::try_parse(text, cx.names.nodes, &cx.names.bound)
        && let Some(name) = error.unrelated_name()
    {
        // The general message suggests roles, which a location cannot be.
        let general = cx.source.problem(entry.value.span.clone(), error.to_string());
        for problem in cx.problems.iter_mut().filter(|problem| **problem == general) {
            problem.message = format!("unknown selector \"{name}\": {LOCATION_ADVICE}");
        }
    }
    if let Some(knobs) = &knobs {
        let mut positive = |key: &str, bad: bool, bound: &str| {
            if let Some(entry) = reader.entry(key)
                && bad
            {
                cx.problem(entry.value.span.clone(), format!("{key} must be {bound}"));
            }
        };
        positive("rate", knobs.rate.extremes().into_iter().any(|rate| *rate <= 0.0), "greater than 0");
        positive(
            "recovered_rate",
            knobs.recovered_rate.iter().flat_map(|it| it.extremes()).any(|rate| *rate <= 0.0),
            "greater than 0",
        );
        positive("keys", knobs.keys.extremes().contains(&&0), "at least 1");
        let counts = knobs.count.extremes();
        positive("count", counts.into_iter().any(|n| !(1..=CLIENTS_MAX).contains(n)), "between 1 and 10000");
        positive("timeout", knobs.timeout.extremes().into_iter().any(|time| *time <= Nanos::ZERO), "longer than 0s");
        positive("start", knobs.start.iter().flat_map(|it| it.extremes()).any(|at| *at < Nanos::ZERO), "at least 0s");
        positive("start", !knobs.ops.0.is_empty(), "omitted with `ops`, which have their own times");
        positive(
            "user",
            knobs.user.as_ref().is_some_and(|user| user.0 == "root"),
            "omitted for root, which is the default",
        );
        positive(
            "proxy",
            knobs.proxy.extremes().contains(&&true) && knobs.balanced.extremes().contains(&&false),
            "combined with `balanced = true`, because the proxy chooses the member",
        );
        positive(
            "gateway",
            knobs.balanced.extremes().contains(&&true),
            "omitted with `balanced = true`, because the client library balances only gRPC calls",
        );
        positive("permissions", knobs.user.is_none(), "omitted without `user`, because root has all permissions");
        if let Some(entry) = reader.entry("on")
            && matches!(knobs.on, Selector::SelfNode | Selector::Others)
        {
            let message = format!("\"{}\" selects no member here, because a client has no trigger or link", knobs.on);
            cx.problem(entry.value.span.clone(), message);
        }
        if let Some(entry) = reader.entry("location")
            && !knobs.location.iter().all(is_place)
        {
            cx.problem(entry.value.span.clone(), format!("a client does not move: {LOCATION_ADVICE}"));
        }
    }
    reader.finish(cx);
    Some(ClientSpec { id: id?, knobs: knobs? })
}

/// Returns whether a selector can be a client's location, which must not depend on a role, a trigger or a link.
fn is_place(selector: &Selector) -> bool {
    use Selector::*;
    match selector {
        Several(parts) => parts.iter().all(is_place),
        Bound(bound) => bound.name != crate::sites::LEADERS_SITE,
        Node(_) | All | Any | Random(_) | Minority => true,
        Leader | Follower | Followers | RandomFollower | Others | SelfNode => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::Scenario;

    fn problems(keys: &str) -> Vec<String> {
        let text = format!("scn = 2\nname = 'f'\n[[step]]\nat = '1s'\ndo = 'users'\n[[client]]\nid = 'w'\n{keys}");
        Scenario::parse(&text, "f").err().into_iter().flatten().map(|problem| problem.message).collect()
    }

    #[test]
    fn a_misspelled_operation_is_the_only_problem_of_its_mix() {
        assert_eq!(problems("mix = { locks = 1 }"), ["unknown key in mix \"locks\", did you mean \"lock\"?"]);
    }

    #[test]
    fn a_start_that_would_be_ignored_is_rejected() {
        assert_eq!(problems("start = '-3s'"), ["start must be at least 0s"]);
        let with_ops = problems("start = '5s'\nops = ['2s put a']");
        assert_eq!(with_ops, ["start must be omitted with `ops`, which have their own times"]);
        assert_eq!(problems("start = '0s..5s'"), [""; 0]);
    }

    #[test]
    fn a_range_of_permissions_must_cover_keys_that_the_group_uses() {
        let problems = |keys: &str| problems(&format!("user = 'u'\n{keys}")).concat();
        assert!(problems("permissions = ['read', 'write 16..20']").contains("covers none of the keys of `w`"));
        assert!(problems("mix = { lock = 1 }\npermissions = ['readwrite 0..16']").contains("have no numbers"));
        assert_eq!(problems("permissions = ['write 15..20']"), "");
        assert_eq!(problems("mix = { lock = 1 }\npermissions = ['read', 'write', 'read 3']"), "");
        assert_eq!(problems("mix = { lock = 1 }\npermissions = []"), "");
    }

    #[test]
    fn permissions_may_come_from_another_group_or_a_step() {
        let problems = |more: &str| {
            problems(&format!("user = 'u'\nmix = {{ lock = 1 }}\npermissions = ['read 3']\n{more}")).concat()
        };
        let group = |user: &str| format!("[[client]]\nid = 'x'\nuser = '{user}'\npermissions = ['readwrite']");
        let permit = |list: &str| format!("[[step]]\nat = '2s'\ndo = 'permit'\nuser = 'u'\npermissions = [{list}]");
        assert_eq!(problems(&group("u")), "");
        assert!(problems(&group("v")).contains("have no numbers"));
        assert_eq!(problems(&permit("'readwrite'")), "");
        assert!(problems(&permit("'readwrite', 'write 16..20'")).contains("\"write 16..20\" covers none"));
    }
}
