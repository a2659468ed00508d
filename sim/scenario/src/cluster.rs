//! The `[cluster]` section: the members' configuration and their simulated network, disks and clocks.

use crate::field::{Bytes, Plain, Setting, Share, Spread, plain_fields, quote, words};
use crate::limits::Limits;
use crate::problem::{Problem, Source, unknown};
use crate::read::{Cx, Reader};
use crate::section::{section, unset};
use crate::select::Selector;
use crate::sites::{RoundTrips, Sites};
use crate::time::Nanos;
use crate::tree::{Node, Tree};
use serde_json::{Value, json};
use std::ops::Range;

/// The maximum number of members in a cluster.
pub const NODES_MAX: u64 = 9;
/// The maximum value of `election_ticks` and `heartbeat_ticks`.
pub const TICKS_MAX: u64 = 1_000;
/// The maximum value of `watch_batch` and `watch_log`.
pub const WATCH_EVENTS_MAX: u64 = 1 << 24;

words! {
    /// The etcd release that a member behaves as, or that a client is written for.
    pub enum Release, "release" {
        /// 3.5
        V3_5 = "3.5",
        /// 3.6
        V3_6 = "3.6",
        /// 3.7
        V3_7 = "3.7",
    }
}

words! {
    /// The code that a member's process runs.
    #[non_exhaustive]
    pub enum Build, "build" {
        /// The current source.
        Current = "current",
        /// The previous release of Evenkeel.
        Previous = "previous",
        /// One of the two, chosen at random for each start.
        Either = "either",
    }
}

words! {
    /// How members exchange messages.
    #[non_exhaustive]
    pub enum Transport, "transport" {
        /// The simulated network carries each message separately.
        Messages = "messages",
        /// The server's peer transport runs over simulated connections.
        Connections = "connections",
        /// The same, through an HTTP/2 proxy beside each member, as in a service mesh.
        Proxied = "proxied",
    }
}

words! {
    /// The type of authentication token that a login returns.
    pub enum Tokens, "token type" {
        /// A random token, which members learn from the Raft log.
        Simple = "simple",
        /// A signed JSON Web Token.
        Jwt = "jwt",
    }
}

section! {
    /// The settings of every connection between members.
    NetSpec => Net, "net" {
        /// Network latency, sampled for each message.
        latency: Spread<Nanos> = Some(Spread { low: Nanos::from_millis(1), high: Nanos::from_millis(5) }),
        /// Fraction of messages that are lost.
        loss: Share = Some(Share(0.0)),
        /// Fraction of messages that are delivered twice.
        duplicate: Share = Some(Share(0.0)),
        /// Fraction of messages that are delayed so that later messages overtake them.
        reorder: Share = Some(Share(0.0)),
        /// Bytes per second that each link between two members carries in each direction. By default, it is unlimited.
        bandwidth: Option<Bytes> = unset(),
        /// Bytes per second that all clients of a member share in each direction. By default, it is unlimited.
        client_bandwidth: Option<Bytes> = unset(),
    }
}

section! {
    /// The settings of every member's disk.
    DiskSpec => Disk, "disk" {
        /// Latency of fsync, sampled for each call.
        fsync: Spread<Nanos> = Some(Spread { low: Nanos(200_000), high: Nanos::from_millis(2) }),
        /// Latency of a read that misses the cache, sampled for each read.
        read: Spread<Nanos> = Some(Spread::fixed(Nanos::ZERO)),
        /// Latency of listing a directory, or of opening, creating, renaming or removing a file, sampled for each call.
        names: Spread<Nanos> = Some(Spread::fixed(Nanos::ZERO)),
        /// Whether a power loss can leave a torn write, in which only part of the last unsynced write is on disk.
        torn: bool = Some(false),
        /// Whether a power loss discards data that was not synced.
        lose_unsynced: bool = Some(true),
        /// Fraction of writes and fsync calls that fail with EIO.
        error_rate: Share = Some(Share(0.0)),
        /// Maximum number of files that a member can have open at once.
        files: u64 = Some(1_024),
        /// Bytes per second that the disk writes. An fsync waits for the bytes that were written before it. By default,
        /// it is unlimited.
        bandwidth: Option<Bytes> = unset(),
    }
}

section! {
    /// The settings of every member's clock.
    ClockSpec => Clock, "clock" {
        /// Initial offset of the clock from simulated time, sampled for each member.
        offset: Spread<Nanos> = Some(Spread::fixed(Nanos::ZERO)),
        /// Clock drift in seconds gained per second (0.01 is 1% fast), sampled for each member.
        drift: Spread<f64> = Some(Spread::fixed(0.0)),
    }
}

section! {
    /// The cluster at the start of a run.
    ClusterSpec => Cluster, "[cluster]" {
        /// Number of members.
        nodes: u64 = Some(3),
        /// Duration of one Raft tick.
        tick: Nanos = Some(Nanos::from_millis(100)),
        /// Election timeout in ticks. For a value of n, the actual timeout is randomized between n and 2n-1.
        election_ticks: u64 = Some(10),
        /// Heartbeat interval in ticks.
        heartbeat_ticks: u64 = Some(1),
        /// Whether members use Raft pre-vote, which checks that a member can win an election before it increases its
        /// term.
        pre_vote: bool = Some(true),
        /// Whether a leader steps down when it loses contact with a quorum, and members reject vote requests while they
        /// hear from a leader.
        check_quorum: bool = Some(true),
        /// Whether a member of a multi-member cluster shortens its first election timeout after it starts.
        tick_advance: bool = Some(true),
        /// Whether members relay messages for each other where a direct link is broken. With `scn = 1`, the default is
        /// false.
        indirect_paths: bool = Some(true),
        /// The number of one member that runs with `indirect_paths = false`, like a build without relaying. 0 means none.
        direct_only: u64 = Some(0),
        /// Number of applied entries between checkpoints. The smaller of this value and `checkpoint_every` is used.
        snapshot_count: u64 = Some(10_000),
        /// Number of Raft log entries retained so that slow followers can catch up without a Raft snapshot.
        snapshot_catchup: u64 = Some(5_000),
        /// The etcd release that every member behaves as when the run starts.
        release: Release = Some(Release::V3_7),
        /// The code that members run until a `restart` changes it: the current source, which is the default, the previous
        /// release of Evenkeel, or either at random for each start. The previous release needs `scripts/sim-mixed`.
        build: Option<Build> = unset(),
        /// How members exchange messages: separately, which is the default, or through the server's own peer transport.
        /// With connections, a fault of the link `a -> b` affects both directions of the connections that `a` opens, as a
        /// firewall does. Messages can still be dropped, but not duplicated, reordered or delayed by their type.
        /// With `proxied`, a proxy accepts each connection, answers its pings, and drains it after a while.
        transport: Option<Transport> = unset(),
        /// How long the peer port of a process that has ended still accepts connections, as it does on a busy machine, whose
        /// kernel closes the sockets one by one. By default, the port closes at once. It needs a `transport` with connections.
        port_linger: Option<Nanos> = unset(),
        /// Whether a slow leader transfers leadership to a much faster voter. The default is the value of `indirect_paths`, so
        /// that a scenario which keeps a bad link in use also keeps its leader.
        transfer_slow_leader: Option<bool> = unset(),
        /// Size of a WAL segment.
        segment_bytes: Bytes = Some(Bytes(1 << 20)),
        /// Number of applied entries between checkpoints. The smaller of this value and `snapshot_count` is used.
        checkpoint_every: u64 = Some(1_000),
        /// Maximum rate, in bytes per second, at which a member sends Raft snapshots. 0 means no limit.
        snapshot_rate: Bytes = Some(Bytes(64 << 20)),
        /// Size of one chunk of a Raft snapshot.
        snapshot_piece: Bytes = Some(Bytes(256 << 10)),
        /// Maximum total payload size of the applied Raft log entries that are kept in memory.
        raft_log_bytes: Bytes = Some(Bytes(64 << 20)),
        /// Storage quota for keys and values, including old revisions. When it is reached, the cluster raises an alarm
        /// and rejects writes. 0 means no limit.
        quota: Bytes = Some(Bytes(2 << 30)),
        /// Retention period for automatic compaction: the leader compacts older history. 0s disables periodic
        /// compaction.
        auto_compaction: Nanos = Some(Nanos::ZERO),
        /// Number of revisions that automatic compaction retains, as an alternative to `auto_compaction`. In the
        /// simulator, the leader compacts once per second. 0 disables compaction by revision.
        auto_compaction_revisions: u64 = Some(0),
        /// Interval between lease checkpoints, which persist the remaining TTL of each lease. 0s disables them.
        lease_checkpoint: Nanos = Some(Nanos::from_secs(300)),
        /// Interval between corruption checks. If it is set, members compare their data at startup and at this
        /// interval, read back all values, and repair themselves. 0s disables the checks.
        corrupt_check: Nanos = Some(Nanos::ZERO),
        /// Interval between progress notifications on an idle watch that requested them.
        watch_progress: Nanos = Some(Nanos::from_secs(5)),
        /// Size above which a watch response is split into fragments, for watches that allow fragmentation.
        watch_fragment: Bytes = Some(Bytes(2 << 20)),
        /// Maximum number of events in a watch response, except that a revision is never split. It also limits the
        /// batches in which history is scanned.
        watch_batch: u64 = Some(1_000),
        /// Number of recent events buffered for watches that are slightly behind. Watches that are further behind read
        /// from the revision history.
        watch_log: u64 = Some(32_768),
        /// Type of authentication token that a login returns.
        auth_token: Tokens = Some(Tokens::Simple),
        /// Lifetime of an authentication token, counted from the last use for a simple token and from the login for a
        /// JWT.
        auth_token_ttl: Nanos = Some(Nanos::from_secs(300)),
        /// Overrides for a member's internal limits, such as queue lengths and batch sizes. `cargo sim limits` lists
        /// them. Times are in milliseconds.
        limits: Limits = Some(Limits::default()),
        /// Settings of the connections between members.
        net: Net = Net::defaults(),
        /// The sites of the members, such as regions. A list of names gets the members in turn: n1 is in the first site,
        /// and n2 in the second. Each name is a selector, and so is `site(leader)`.
        sites: Option<Sites> = unset(),
        /// The round-trip time between each pair of sites, sampled for each message. Each direction takes half of it, instead
        /// of `net.latency`. A distance is not a fault, so it outlasts `quiesce`.
        round_trips: Option<RoundTrips> = unset(),
        /// Settings of the members' disks.
        disk: Disk = Disk::defaults(),
        /// Settings of the members' clocks.
        clock: Clock = Clock::defaults(),
        /// Mutants (deliberate bugs) to enable.
        mutants: MutantList = Some(MutantList::default()),
        /// Server mechanisms to disable.
        switches: MutantList = Some(MutantList::default()),
    }
}

impl Cluster {
    /// Returns whether the member with this number uses indirect paths.
    pub fn has_indirect_paths(&self, number: u64) -> bool {
        self.indirect_paths && self.direct_only != number
    }

    /// Returns the round-trip time between two members, if they are in different sites with a stated distance.
    pub fn round_trip(&self, one: u64, other: u64) -> Option<&Spread<Nanos>> {
        let sites = self.sites.as_ref()?;
        self.round_trips.as_ref()?.between(sites.of(one)?, sites.of(other)?)
    }
}

/// One mutant or switch, and the members in which it is enabled.
#[derive(Clone, Debug)]
pub struct MutantSelection {
    /// The name of the mutant or switch, such as `ack-before-fsync`.
    pub name: String,
    /// The members in which it is enabled.
    pub on: Selector,
    span: Range<usize>,
}

#[doc(hidden)]
pub use self::MutantSelection as Plant;

impl MutantSelection {
    /// Enables `name` in the members that `on` selects.
    pub fn new(name: impl Into<String>, on: Selector) -> MutantSelection {
        MutantSelection { name: name.into(), on, span: 0..0 }
    }
}

impl PartialEq for MutantSelection {
    fn eq(&self, other: &MutantSelection) -> bool {
        self.name == other.name && self.on == other.on
    }
}

/// A list of mutants or switches, each enabled in all members or in selected ones: `["a", { name = "b", on = "n2" }]`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MutantList(pub Vec<MutantSelection>);

#[doc(hidden)]
pub use self::MutantList as Planted;

impl MutantList {
    /// Returns the list as TOML, or `None` if it is empty.
    pub fn toml(&self) -> Option<String> {
        self.toml_plain()
    }

    /// Returns an error for each name that is not in `known`.
    pub fn check(&self, source: &Source, what: &str, known: &[&str]) -> Vec<Problem> {
        let unknown_names = self.0.iter().filter(|selection| !known.contains(&selection.name.as_str()));
        unknown_names
            .map(|selection| {
                source.problem(selection.span.clone(), unknown(what, &selection.name, known.iter().copied()))
            })
            .collect()
    }
}

impl Plain for MutantList {
    const KIND: &'static str = "a list of names, or of tables { name, on }";
    fn plain_schema() -> Value {
        let name = json!({ "type": "string", "minLength": 1 });
        let table = json!({
            "type": "object",
            "properties": { "name": name, "on": Selector::plain_schema() },
            "required": ["name"],
            "additionalProperties": false,
        });
        json!({ "type": "array", "items": { "anyOf": [name, table] } })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<MutantList> {
        let Tree::List(items) = &node.tree else { return cx.wrong_type(node, Self::KIND) };
        let selections: Vec<Option<MutantSelection>> = items
            .iter()
            .map(|item| match &item.tree {
                Tree::Text(name) => {
                    Some(MutantSelection { name: name.clone(), on: Selector::All, span: item.span.clone() })
                }
                _ => {
                    let mut reader = Reader::new(cx, item, "mutants and switches")?;
                    let name = reader
                        .need(cx, "name")
                        .and_then(|node| Some((cx.text(node, "a name")?.to_owned(), node.span.clone())));
                    let on = match reader.get("on") {
                        Some(node) => Selector::read_plain(cx, node),
                        None => Some(Selector::All),
                    };
                    reader.finish(cx);
                    let (name, span) = name?;
                    Some(MutantSelection { name, on: on?, span })
                }
            })
            .collect();
        selections.into_iter().collect::<Option<Vec<MutantSelection>>>().map(MutantList)
    }
    fn toml_plain(&self) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let selections = self.0.iter().map(|selection| match selection.on {
            Selector::All => quote(&selection.name),
            _ => format!("{{ name = {}, on = {} }}", quote(&selection.name), quote(&selection.on.to_string())),
        });
        Some(format!("[{}]", selections.collect::<Vec<_>>().join(", ")))
    }
}

plain_fields!(MutantList);

/// Checks the constraints that the types cannot express: value ranges and relations between keys.
pub(crate) fn check_limits(cx: &mut Cx<'_>, reader: &mut Reader<'_>, spec: &ClusterSpec) {
    let mut limit = |cx: &mut Cx<'_>, key: &str, values: Vec<&u64>, low: u64, high: u64| {
        if let Some(entry) = reader.entry(key)
            && let Some(value) = values.into_iter().find(|value| !(low..=high).contains(*value))
        {
            cx.problem(
                entry.value.span.clone(),
                format!("{} = {value} is out of range: it must be between {low} and {high}", entry.key),
            );
        }
    };
    limit(cx, "nodes", spec.nodes.extremes(), 1, NODES_MAX);
    limit(cx, "election_ticks", spec.election_ticks.extremes(), 2, TICKS_MAX);
    limit(cx, "heartbeat_ticks", spec.heartbeat_ticks.extremes(), 1, TICKS_MAX);
    limit(cx, "snapshot_count", spec.snapshot_count.extremes(), 1, u64::MAX);
    limit(cx, "watch_batch", spec.watch_batch.extremes(), 1, WATCH_EVENTS_MAX);
    limit(cx, "watch_log", spec.watch_log.extremes(), 0, WATCH_EVENTS_MAX);
    limit(cx, "checkpoint_every", spec.checkpoint_every.extremes(), 1, u64::MAX);
    if let Some(entry) = reader.entry("tick")
        && spec.tick.extremes().into_iter().any(|tick| *tick <= Nanos::ZERO)
    {
        cx.problem(entry.value.span.clone(), "tick must be longer than 0s");
    }
    if let Some(entry) = reader.entry("auto_compaction_revisions")
        && spec.auto_compaction_revisions.extremes().into_iter().any(|count| 0 < *count)
        && spec.auto_compaction.extremes().into_iter().any(|time| Nanos::ZERO < *time)
    {
        cx.problem(
            entry.value.span.clone(),
            "auto_compaction and auto_compaction_revisions cannot both be set: remove one of them",
        );
    }
    check_bandwidth(cx, reader, "net", spec.net.bandwidth.as_ref());
    check_bandwidth(cx, reader, "net", spec.net.client_bandwidth.as_ref());
    check_bandwidth(cx, reader, "disk", spec.disk.bandwidth.as_ref());
    let slowest_heartbeat = spec.heartbeat_ticks.extremes().into_iter().max();
    let fastest_election = spec.election_ticks.extremes().into_iter().min();
    if slowest_heartbeat >= fastest_election {
        let at = reader.entry("heartbeat_ticks").or(reader.entry("election_ticks"));
        let span = at.map_or(reader.span(), |entry| entry.value.span.clone());
        cx.problem(span, "heartbeat_ticks must be less than election_ticks for every possible value of both");
    }
}

/// Reports a `direct_only` that names a member which exists in no run. The cluster sizes must be known.
pub(crate) fn check_direct_only(cx: &mut Cx<'_>, cluster: &Node, spec: &ClusterSpec) {
    let (Tree::Table(entries), last) = (&cluster.tree, cx.names.nodes_max) else { return };
    if let Some(entry) = entries.iter().find(|entry| entry.key == "direct_only")
        && let Some(number) = spec.direct_only.extremes().into_iter().find(|number| last < **number)
    {
        cx.problem(entry.value.span.clone(), format!("there is no member n{number}: the last member is n{last}"));
    }
}

/// Reports a bandwidth that can be zero as a problem of `key`.
pub(crate) fn check_bandwidth(cx: &mut Cx<'_>, reader: &mut Reader<'_>, key: &str, bandwidth: Option<&Setting<Bytes>>) {
    if bandwidth.is_some_and(|bandwidth| bandwidth.extremes().contains(&&Bytes(0)))
        && let Some(entry) = reader.entry(key)
    {
        cx.problem(entry.value.span.clone(), "a bandwidth must be at least 1 byte per second: omit it for no limit");
    }
}

#[cfg(test)]
mod tests {
    use crate::Scenario;

    #[test]
    fn bandwidths_and_locations_that_cannot_work_are_rejected() {
        let step = "[[step]]\nat = '1s'\ndo =";
        for (text, expected) in [
            ("[cluster]\nnet = { bandwidth = 0 }".to_owned(), "at least 1 byte"),
            ("[cluster]\nnet = { client_bandwidth = '0..5' }".to_owned(), "at least 1 byte"),
            ("[cluster]\ndisk = { bandwidth = [0, 5] }".to_owned(), "at least 1 byte"),
            (format!("{step} 'disk'\nnode = 'n1'\nbandwidth = 0"), "at least 1 byte"),
            (format!("{step} 'slow_clients'\nnode = 'n1'\nbandwidth = 0"), "at least 1 byte"),
            (format!("{step} 'slow_clients'\nnode = 'n1'"), "needs the key `add` or `bandwidth`"),
            (format!("{step} 'slow'\nlink = 'n1 -> n2'"), "needs the key `add` or `bandwidth`"),
            (format!("{step} 'slow'\nlink = 'n1 -> n2'\nbandwidth = 5\nmatch = 'raft.vote'"), "the whole link"),
            ("[cluster]\nsnapshot_rate = '1MB/s'\nquota = '10MB/s'".to_owned(), "\"10MB/s\" is a rate"),
            ("[[client]]\nid = 'w'\nvalue_size = '1kBps..2kB'".to_owned(), "is a rate"),
            ("[[client]]\nid = 'w'\nlocation = 'n1, leader'".to_owned(), "a client does not move"),
            ("[[client]]\nid = 'w'\nlocation = 'east'".to_owned(), "\"east\": name members such as \"n2\""),
        ] {
            let problems = Scenario::parse(&format!("scn = 1\nname = 'f'\nabout = 'a'\n{text}"), "f").unwrap_err();
            assert!(problems[0].message.contains(expected), "{text}: {}", problems[0].message);
        }
    }

    #[test]
    fn direct_only_must_name_a_member() {
        let parse = |rest| Scenario::parse(&format!("scn = 2\nname = 'f'\n[cluster]\ndirect_only = 4\n{rest}"), "f");
        assert_eq!(parse("").unwrap_err()[0].message, "there is no member n4: the last member is n3");
        for rest in ["nodes = 4", "[matrix]\nnodes = [3, 5]", "[[step]]\nat = '1s'\ndo = 'member'\nchange = 'add'"] {
            parse(rest).expect(rest);
        }
    }
}
