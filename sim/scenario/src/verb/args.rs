//! The arguments of each step action (the verb in a step's `do` key).

use crate::cluster::{Build, Release};
use crate::field::{Bytes, Plain, ResolveContext, Share, Spread, plain_fields, quote, words};
use crate::read::{Cx, Reader, is_ident};
use crate::section::{KeyDoc, needed, section, unset};
use crate::select::{Link, Messages, Selector, is_reserved};
use crate::time::Nanos;
use crate::tree::Node;
use serde_json::{Value, json};

words! {
    /// The way in which a member is stopped for a restart.
    pub enum RestartKind, "restart kind" {
        /// The process is killed immediately. The data that it wrote is preserved.
        Kill = "kill",
        /// The process shuts down gracefully.
        Clean = "clean",
        /// The machine loses power, so the process ends and unsynced data is lost.
        PowerLoss = "power_loss",
    }
}
words! {
    /// The release with which a member restarts during a `roll`.
    pub enum Boot, "release to boot" {
        /// The release that the member ran before.
        Same = "same",
        /// The older of the two releases.
        Old = "old",
        /// The newer of the two releases.
        New = "new",
        /// One of the two releases, chosen at random.
        Either = "either",
    }
}
words! {
    /// The error that a failing disk returns.
    pub enum DiskError, "disk error" {
        /// An I/O error.
        Eio = "eio",
        /// No space is left on the device.
        Enospc = "enospc",
    }
}
words! {
    /// The way in which the newest write of a WAL is corrupted.
    pub enum TailFault, "WAL corruption type" {
        /// One of its bits is flipped.
        Flip = "flip",
        /// Its first block reads as zeros.
        Zero = "zero",
        /// Its segment file is deleted.
        Delete = "delete",
    }
}
words! {
    /// The order in which a `roll` restarts the members.
    pub enum Order, "order" {
        /// The followers first, then the leader.
        FollowersThenLeader = "followers-then-leader",
        /// The leader first, then the followers.
        LeaderFirst = "leader-first",
        /// In order of member number.
        ByNumber = "by-number",
        /// In random order.
        Random = "random",
    }
}
words! {
    /// The condition that a step waits for after it has changed a member.
    pub enum Wait, "condition to wait for" {
        /// All members are up and agree on a leader.
        Healthy = "healthy",
        /// The step does not wait.
        None = "none",
    }
}
words! {
    /// The action of a downgrade request.
    pub enum DowngradeAction, "downgrade action" {
        /// Checks whether the downgrade is possible.
        Validate = "validate",
        /// Starts the downgrade.
        Enable = "enable",
        /// Cancels the downgrade.
        Cancel = "cancel",
    }
}
words! {
    /// A membership change.
    pub enum MemberChange, "member change" {
        /// Adds a voting member.
        Add = "add",
        /// Adds a learner.
        AddLearner = "add-learner",
        /// Promotes a learner to a voting member.
        Promote = "promote",
        /// Removes a member.
        Remove = "remove",
        /// Updates a member's peer URLs.
        Update = "update",
        /// Replaces a member with a new one that has an empty disk.
        Replace = "replace",
    }
}
words! {
    /// A direction of traffic between clients and a member.
    pub enum Way, "direction" {
        /// Both directions.
        Both = "both",
        /// Requests from the clients.
        Requests = "requests",
        /// Responses to the clients.
        Answers = "answers",
    }
}

/// A name that later steps and expressions can refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name(pub String);

impl Plain for Name {
    const KIND: &'static str = "a name";
    fn plain_schema() -> Value {
        json!({ "type": "string", "pattern": "^[a-zA-Z][a-zA-Z0-9_]*$" })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Name> {
        cx.ident(node, "name").map(Name)
    }
    fn toml_plain(&self) -> Option<String> {
        Some(quote(&self.0))
    }
}
plain_fields!(Name);

/// The name of a failpoint, or a pattern such as `wal.*` that matches all failpoints of one component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failpoint(pub String);

#[doc(hidden)]
pub use self::Failpoint as Point;

/// Returns whether `name`, a failpoint name or a pattern such as `wal.*`, matches the failpoint `point`.
pub fn covers(name: &str, point: &str) -> bool {
    match name.strip_suffix('*') {
        Some(part) => part.ends_with('.') && point.starts_with(part),
        None => name == point,
    }
}

impl Plain for Failpoint {
    const KIND: &'static str = "a failpoint (see `cargo sim failpoints`) or a pattern such as `wal.*`";
    fn plain_schema() -> Value {
        json!({ "type": "string", "minLength": 1 })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Failpoint> {
        let name = cx.text(node, Self::KIND)?;
        cx.points.push((name.to_owned(), node.span.clone()));
        Some(Failpoint(crate::renamed::FAILPOINTS.current(name).to_owned()))
    }
    fn toml_plain(&self) -> Option<String> {
        Some(quote(&self.0))
    }
}
plain_fields!(Failpoint);

section! {
    /// The arguments of `cut`, which drops all messages on a link.
    CutSpec => Cut, "the step `cut`" {
        /// The affected link.
        link: Link = needed(),
        /// The affected message types. By default, all peer messages are affected.
        matching as "match": Option<Messages> = unset(),
        /// Drops only messages above this size, as a link with a wrong MTU does. A connection stalls at its first larger write.
        /// A step can have only one of `match`, `larger_than` and `connections`.
        larger_than: Option<Bytes> = unset(),
        /// Affects only this fraction of the existing connections, which hang while new ones work. They are reset when the fault
        /// ends. Members have connections only with `transport = "connections"`.
        connections: Option<Share> = unset(),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `slow`, which delays the messages on a link.
    SlowSpec => Slow, "the step `slow`" {
        /// The affected link.
        link: Link = needed(),
        /// The affected message types. By default, all peer messages are affected.
        matching as "match": Option<Messages> = unset(),
        /// Latency added to each message. The delay builds up gradually, by at most 0.5 s per second. With
        /// `transport = "connections"` it applies at once, so a long one begins like a cut.
        add: Spread<Nanos> = Some(Spread::fixed(Nanos::ZERO)),
        /// Bytes per second that each affected link carries. It cannot be combined with `match`.
        bandwidth: Option<Bytes> = unset(),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `drop`, which drops a fraction of the messages on a link.
    DropSpec => Drop, "the step `drop`" {
        /// The affected link.
        link: Link = needed(),
        /// The affected message types. By default, all peer messages are affected.
        matching as "match": Option<Messages> = unset(),
        /// Fraction of messages that are dropped.
        share: Share = needed(),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `dup`, which duplicates a fraction of the messages on a link.
    DupSpec => Dup, "the step `dup`" {
        /// The affected link.
        link: Link = needed(),
        /// The affected message types. By default, all peer messages are affected.
        matching as "match": Option<Messages> = unset(),
        /// Fraction of messages that are delivered twice.
        share: Share = Some(Share(1.0)),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `reorder`, which delivers a fraction of the messages on a link out of order.
    ReorderSpec => Reorder, "the step `reorder`" {
        /// The affected link.
        link: Link = needed(),
        /// The affected message types. By default, all peer messages are affected.
        matching as "match": Option<Messages> = unset(),
        /// Fraction of messages that are reordered.
        share: Share = Some(Share(0.5)),
        /// Delay of a reordered message.
        by: Spread<Nanos> = Some(Spread { low: Nanos::from_millis(1), high: Nanos::from_millis(50) }),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `reset`, which breaks the connections on a link. Messages in flight are lost, and the members
    /// reconnect immediately.
    ResetSpec => Reset, "the step `reset`" {
        /// The affected link.
        link: Link = needed(),
        /// Whether the next connection attempt is refused, as if the process had exited.
        refused: bool = Some(false),
    }
}
section! {
    /// The arguments of `cut_clients`, which silently blocks traffic between members and their clients. A connection
    /// that neither end has closed resumes afterwards.
    CutClientsSpec => CutClients, "the step `cut_clients`" {
        /// The affected members.
        node: Selector = needed(),
        /// The blocked direction. No new connection can be established while either
        /// direction is blocked.
        way: Way = Some(Way::Both),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `slow_clients`, which delays traffic between members and their clients.
    SlowClientsSpec => SlowClients, "the step `slow_clients`" {
        /// The affected members.
        node: Selector = needed(),
        /// The delayed direction.
        way: Way = Some(Way::Both),
        /// Added latency, sampled for each write to a connection.
        add: Spread<Nanos> = Some(Spread::fixed(Nanos::ZERO)),
        /// Bytes per second that all clients of a member share in each affected direction.
        bandwidth: Option<Bytes> = unset(),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `reset_clients`, which breaks the connections between members and their clients. Data in flight
    /// is lost, and new connections work.
    ResetClientsSpec => ResetClients, "the step `reset_clients`" {
        /// The affected members.
        node: Selector = needed(),
        /// Time until the two ends are notified, as when a firewall has dropped the connection's state. By default,
        /// both are notified immediately.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `restart`, which stops members and starts them again.
    RestartSpec => Restart, "the step `restart`" {
        /// The affected members.
        node: Selector = needed(),
        /// How the members are stopped: `kill` ends the process immediately, `clean` shuts it down gracefully, and
        /// `power_loss` also loses unsynced data.
        kind: RestartKind = Some(RestartKind::Kill),
        /// Downtime, sampled for each member.
        down: Spread<Nanos> = Some(Spread::fixed(Nanos::from_millis(100))),
        /// Delay between stopping one member and stopping the next, sampled for each member.
        stagger: Spread<Nanos> = Some(Spread::fixed(Nanos::ZERO)),
        /// The release with which the members restart during a `roll`: the same as before, the older one, the newer
        /// one, or either at random.
        boot: Boot = Some(Boot::Same),
        /// The code that the members run from now on. See `build` in `[cluster]`.
        build: Option<Build> = unset(),
    }
}
section! {
    /// The arguments of `pause`, which suspends members and later resumes them.
    PauseSpec => Pause, "the step `pause`" {
        /// The affected members.
        node: Selector = needed(),
        /// Duration of the pause.
        hold as "for": Nanos = needed(),
    }
}
section! {
    /// The arguments of `stall`, which delays tasks that reach a failpoint.
    StallSpec => Stall, "the step `stall`" {
        /// The failpoint, or a pattern such as `wal.*` for all failpoints of a component.
        point: Failpoint = needed(),
        /// The affected members.
        node: Selector = Some(Selector::All),
        /// Fraction of the failpoint's hits that are delayed.
        share: Share = Some(Share(1.0)),
        /// Delay, sampled for each hit.
        by: Spread<Nanos> = Some(Spread { low: Nanos::from_millis(1), high: Nanos::from_millis(50) }),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `disk`, which makes members' disks slow, fail or corrupt data.
    DiskStepSpec => DiskStep, "the step `disk`" {
        /// The affected members.
        node: Selector = needed(),
        /// Latency of fsync, sampled for each call.
        fsync: Option<Spread<Nanos>> = unset(),
        /// Whether no fsync completes until the fault ends.
        hangs: Option<bool> = unset(),
        /// Latency of a read that misses the cache, sampled for each read.
        read: Option<Spread<Nanos>> = unset(),
        /// Latency of listing a directory, or of opening, creating, renaming or removing a file, sampled for each call.
        names: Option<Spread<Nanos>> = unset(),
        /// Bytes per second that the disk writes.
        bandwidth: Option<Bytes> = unset(),
        /// The error to inject: `eio` fails writes and fsync calls, and `enospc` makes the disk full.
        error: Option<DiskError> = unset(),
        /// Fraction of writes and fsync calls that fail with `error = "eio"`.
        share: Share = Some(Share(1.0)),
        /// Whether a power loss can tear the last write. The setting applies to all members.
        torn: Option<bool> = unset(),
        /// Whether a power loss discards data that was not synced. The setting applies to all members.
        lose_unsynced: Option<bool> = unset(),
        /// Whether the member is killed, its disk is erased, and it restarts without its data.
        wiped: Option<bool> = unset(),
        /// Fraction of large reads, such as reads of the WAL at startup, that return a flipped bit (bit rot). The
        /// newest write is never affected.
        rot: Option<Share> = unset(),
        /// Number of written bytes to corrupt, each at a random location on the disk. The corruption is permanent, so a
        /// member that needs these bytes must be replaced before the run ends.
        damaged: Option<u64> = unset(),
        /// Whether to copy the disk in its current state, like a volume snapshot.
        copied: Option<bool> = unset(),
        /// Whether the member is killed and restarts from the copy that an earlier step made with `save_copy`.
        put_back: Option<bool> = unset(),
        /// Kills the member, corrupts the newest durable write of its WAL, and restarts it. `flip` flips one bit,
        /// `zero` zeroes the first block, and `delete` deletes the segment file. If the member refuses to start, the
        /// corruption is undone. A member that may be the only voter is stopped gracefully instead of killed.
        corrupt_tail: Option<TailFault> = unset(),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `clock`, which makes members' clocks jump or drift.
    ClockStepSpec => ClockStep, "the step `clock`" {
        /// The affected members.
        node: Selector = needed(),
        /// Size of the clock jump. A positive value moves the clock forward.
        offset: Option<Nanos> = unset(),
        /// Clock drift in seconds gained per second.
        drift: Option<f64> = unset(),
        /// Duration of the drift. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `quiesce`, which ends all faults and starts the phase in which the cluster must recover.
    QuiesceSpec => Quiesce, "the step `quiesce`" {
        /// Requires full service from a random quorum first: writes, reads, watches, lease expiry and locks on each of its members.
        /// Clients of the library that know all members must be served too.
        /// With `lasting_faults`, only the faults within that quorum end, and all others stay as they are. With `minority_loss`,
        /// all faults end, and the members outside the quorum lose power once the cluster has converged. With `relayed`, that
        /// quorum has at least three members if possible, two of which can reach each other only through the others.
        /// The step's event follows this check, which can take two minutes. The quota must leave room for its writes, and
        /// `lasting_faults` assumes that the membership is not changing and that no member of the quorum has lost data.
        liveness: Option<Liveness> = unset(),
        /// The members that `liveness` leaves out of its quorum, as far as they are a minority. By default, they are random.
        faulty: Option<Selector> = unset(),
    }
}
words! {
    /// The state of the other members while a quorum must provide full service.
    #[non_exhaustive]
    pub enum Liveness, "liveness check" {
        /// They keep their current faults. If a voter has not finished its first start, `minority_loss` is used instead.
        LastingFaults = "lasting_faults",
        /// They recover, and then lose power.
        MinorityLoss = "minority_loss",
        /// The same, but two members of the quorum also lose their direct link, unless relaying is turned off.
        Relayed = "relayed",
    }
}

impl Liveness {
    /// The time that the check allows for the recovery, and then again for the service.
    pub const PHASE_MAX: Nanos = Nanos::from_secs(60);
    /// The longest time that the whole check takes.
    pub const CHECK_MAX: Nanos = Nanos(2 * Self::PHASE_MAX.0 + Nanos::from_secs(1).0);
}

section! {
    /// The arguments of `mark`, which records a marker in the event log or defines a period that expectations can refer
    /// to, as in `max_unavail(w) < 1s during STEP`.
    MarkSpec => Mark, "the step `mark`" {
        /// The text of the marker.
        name: Name = needed(),
        /// Length of the period.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `compact`, which compacts the revision history.
    CompactSpec => Compact, "the step `compact`" {
        /// Number of revisions to retain before the current revision.
        keep: u64 = Some(0),
        /// Whether the request has the `physical` flag, which delays the response, and the end of the step, until the
        /// leader has removed the compacted revisions.
        physical: bool = Some(false),
    }
}
section! {
    /// The arguments of `stop`, which shuts members down gracefully and leaves them down until `quiesce`.
    StopSpec => Stop, "the step `stop`" {
        /// The affected members.
        node: Selector = needed(),
    }
}
section! {
    /// The arguments of `roll`, which performs a rolling upgrade or downgrade.
    RollSpec => Roll, "the step `roll`" {
        /// The target release.
        to: Release = needed(),
        /// The order in which the members are restarted.
        order: Order = Some(Order::FollowersThenLeader),
        /// What to wait for after each member: `healthy` waits until all members are up and agree on a leader.
        wait: Wait = Some(Wait::Healthy),
    }
}
section! {
    /// The arguments of `downgrade`, which validates, enables or cancels a cluster downgrade.
    DowngradeSpec => Downgrade, "the step `downgrade`" {
        /// The downgrade request to send.
        action: DowngradeAction = Some(DowngradeAction::Enable),
        /// The target release. It is required unless the action is `cancel`.
        to: Option<Release> = unset(),
    }
}
section! {
    /// The arguments of `member`, which changes the cluster membership.
    MemberSpec => Member, "the step `member`" {
        /// The membership change. `replace` replaces a member with a new one that has an empty disk.
        change: MemberChange = needed(),
        /// The member to change. It is required unless the change adds a member.
        node: Option<Selector> = unset(),
        /// Whether to start the new member. A member that is added but not started still counts toward the quorum size,
        /// and it starts at `quiesce`.
        start: bool = Some(true),
        /// With `healthy`, the step retries a rejected change and then waits until all members are up and agree on a
        /// leader. Other membership changes wait for it.
        wait: Wait = Some(Wait::None),
        /// With `replace`, corrupts the member's checkpoint instead of erasing its disk. The member must then rejoin
        /// automatically.
        rejoin: Option<bool> = unset(),
    }
}
section! {
    /// The arguments of `transfer`, which transfers leadership.
    TransferSpec => Transfer, "the step `transfer`" {
        /// The member that should become the leader.
        to: Selector = Some(Selector::RandomFollower),
    }
}
section! {
    /// The arguments of `disarm`, which clears all alarms like `etcdctl alarm disarm`. If the store is still over its
    /// quota, the alarm is raised again immediately.
    DisarmSpec => Disarm, "the step `disarm`" {
        /// Whether to compact the history first. A failed compaction is retried.
        compact: bool = Some(false),
        /// Whether the operator also clears every later alarm, until the workload ends.
        keep_watching: Option<bool> = unset(),
    }
}
section! {
    /// The arguments of `defrag`, which sends a defragmentation request to members.
    DefragSpec => Defrag, "the step `defrag`" {
        /// The affected members.
        node: Selector = Some(Selector::All),
    }
}
section! {
    /// The arguments of `users`, which creates the users that the clients name, grants them roles and enables
    /// authentication.
    UsersSpec => Users, "the step `users`" {
        /// Period during which the step then changes permissions, roles and passwords at random, and deletes and adds
        /// users and roles. This affects only the users whose client groups state no `permissions`.
        hold as "for": Option<Nanos> = unset(),
        /// Time between two changes.
        gap: Spread<Nanos> = Some(Spread { low: Nanos::from_millis(20), high: Nanos::from_millis(400) }),
    }
}
section! {
    /// The arguments of `backup`, which saves a snapshot file, restores it into a new three-member cluster, and
    /// compares the restored data with the history.
    BackupSpec => Backup, "the step `backup`" {
        /// The members from which a backup is taken.
        node: Selector = Some(Selector::Any),
    }
}
section! {
    /// The arguments of `swizzle`, which isolates members one at a time and reconnects them one at a time, each in
    /// random order.
    SwizzleSpec => Swizzle, "the step `swizzle`" {
        /// The affected members.
        node: Selector = Some(Selector::Minority),
        /// Time between isolating or reconnecting one member and the next.
        gap: Spread<Nanos> = Some(Spread { low: Nanos::from_millis(100), high: Nanos::from_secs(2) }),
        /// Time from isolating the last member until the first one is reconnected.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `attrition`, which restarts members repeatedly.
    AttritionSpec => Attrition, "the step `attrition`" {
        /// The member to restart. The selector is evaluated again for each restart.
        node: Selector = Some(Selector::Random(1)),
        /// How the members are stopped: `kill` ends the process immediately, `clean` shuts it down gracefully, and
        /// `power_loss` also loses unsynced data.
        kind: RestartKind = Some(RestartKind::Kill),
        /// Time between two restarts.
        gap: Spread<Nanos> = Some(Spread { low: Nanos::from_secs(1), high: Nanos::from_secs(5) }),
        /// Period during which members are restarted.
        hold as "for": Nanos = needed(),
    }
}

/// The arguments of `bind`, which names the members that selectors currently select. The names are valid for the rest
/// of the run.
#[derive(Clone, Debug, PartialEq)]
pub struct Bind {
    /// The names and their selectors, in file order. Each selector can use the names before it.
    pub names: Vec<(String, Selector)>,
}

/// `Bind` has no random values, so its unresolved form is the same type.
pub type BindSpec = Bind;

impl Bind {
    pub(super) fn read_keys(cx: &mut Cx<'_>, reader: &mut Reader<'_>) -> Option<Bind> {
        let mut names = Vec::new();
        let given = reader.rest();
        for entry in &given {
            if !is_ident(&entry.key) || is_reserved(&entry.key) {
                cx.problem(
                    entry.key_span.clone(),
                    format!("\"{}\" cannot be bound: use a name, such as L, that is not already a selector", entry.key),
                );
            } else if let Some(selector) = Selector::read_plain(cx, &entry.value) {
                names.push((entry.key.clone(), selector));
            }
        }
        if given.is_empty() {
            cx.problem(reader.span(), "the step `bind` binds no name: add one such as L = \"leader\"");
        }
        Some(Bind { names })
    }

    pub(super) fn draw(&self, _dice: &mut ResolveContext<'_>, _path: &str) -> Bind {
        self.clone()
    }

    pub(super) fn literals(&self) -> Vec<(&str, Option<String>)> {
        self.names.iter().map(|(name, selector)| (name.as_str(), selector.toml_plain())).collect()
    }

    pub(super) fn keys() -> Vec<KeyDoc> {
        let doc = "Names the members that the selector currently selects: one member or a set.".to_owned();
        let kind = Selector::KIND.to_owned();
        let schema = Selector::plain_schema();
        vec![KeyDoc { key: "NAME", kind, default: String::new(), needed: true, doc, schema }]
    }
}
