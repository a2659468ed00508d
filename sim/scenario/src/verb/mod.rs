//! Step actions: every verb that a step's `do` key accepts, with its arguments.
//!
//! A fault with `for` ends automatically after that time. A fault without `for` lasts until `quiesce`.

mod args;
mod clients;
mod operator;
mod programs;
mod recovery;

use crate::field::quote;
use crate::problem::unknown;
use crate::read::{Cx, Reader};
use crate::renamed::{FAILPOINTS, current_entry};
use crate::section::KeyDoc;
use crate::select::Selector;
use crate::time::Nanos;
use crate::tree::Node;
pub use args::*;
pub use clients::*;
pub use operator::*;
pub use programs::*;
pub use recovery::*;

macro_rules! verbs {
    ($($(#[doc = $doc:literal])* $name:ident, $open:ident, $text:literal;)*) => {
        /// The action of a step in one run, with all random values resolved.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Action { $($(#[doc = $doc])* $name($name),)* }

        /// The action of a step as written in the file.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(clippy::large_enum_variant, reason = "a file has few steps")]
        pub enum ActionSpec { $($(#[doc = $doc])* $name($open),)* }

        const VERBS: &[(&str, &str)] = &[$(($text, concat!($($doc),*)),)*];

        impl ActionSpec {
            /// Returns the action's name as written in the `do` key.
            pub fn verb(&self) -> &'static str {
                match self { $(ActionSpec::$name(_) => $text,)* }
            }

            pub(crate) fn read(cx: &mut Cx<'_>, reader: &mut Reader<'_>, verb: &str) -> Option<ActionSpec> {
                match verb {
                    $($text => $open::read_keys(cx, reader).map(ActionSpec::$name),)*
                    _ => unreachable!("the caller checked the verb"),
                }
            }

            pub(crate) fn draw(&self, dice: &mut crate::field::ResolveContext<'_>, path: &str) -> Action {
                match self { $(ActionSpec::$name(args) => Action::$name(args.draw(dice, path)),)* }
            }
        }

        impl Action {
            /// Returns the action's name as written in the `do` key.
            pub fn verb(&self) -> &'static str {
                match self { $(Action::$name(_) => $text,)* }
            }

            pub(crate) fn literals(&self) -> Vec<(String, String)> {
                match self {
                    $(Action::$name(args) => args
                        .literals()
                        .into_iter()
                        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
                        .collect(),)*
                }
            }
        }

        /// Returns every action with its keys, for the reference.
        pub fn docs() -> Vec<VerbDoc> {
            vec![$(VerbDoc { verb: $text, doc: concat!($($doc),*).trim(), keys: $name::keys() },)*]
        }
    };
}

/// The reference entry of one action.
#[derive(Clone, Debug)]
pub struct VerbDoc {
    /// The action's name.
    pub verb: &'static str,
    /// A short description.
    pub doc: &'static str,
    /// The action's keys.
    pub keys: Vec<KeyDoc>,
}

verbs! {
    /// Drops all messages on a link (a network partition).
    Cut, CutSpec, "cut";
    /// Delays the messages on a link.
    Slow, SlowSpec, "slow";
    /// Drops a fraction of the messages on a link.
    Drop, DropSpec, "drop";
    /// Duplicates messages on a link.
    Dup, DupSpec, "dup";
    /// Delivers messages on a link out of order.
    Reorder, ReorderSpec, "reorder";
    /// Breaks the connections on a link. Messages in flight are lost, and the members reconnect immediately.
    Reset, ResetSpec, "reset";
    /// Silently blocks traffic between members and their clients. A connection that neither end has closed resumes
    /// afterwards.
    CutClients, CutClientsSpec, "cut_clients";
    /// Delays traffic between members and their clients.
    SlowClients, SlowClientsSpec, "slow_clients";
    /// Breaks the existing connections between members and their clients. New connections work.
    ResetClients, ResetClientsSpec, "reset_clients";
    /// Stops members and starts them again.
    Restart, RestartSpec, "restart";
    /// Suspends members' processes and later resumes them.
    Pause, PauseSpec, "pause";
    /// Delays tasks that reach a failpoint.
    Stall, StallSpec, "stall";
    /// Makes members' disks slow, fail or corrupt data.
    DiskStep, DiskStepSpec, "disk";
    /// Makes members' clocks jump or drift.
    ClockStep, ClockStepSpec, "clock";
    /// Ends all faults. No step starts afterwards, and the cluster must recover.
    Quiesce, QuiesceSpec, "quiesce";
    /// Binds names to the members that selectors currently select, for use in later steps and in expressions.
    Bind, BindSpec, "bind";
    /// Records a marker in the event log, or defines a period for `during` and `while`.
    Mark, MarkSpec, "mark";
    /// Compacts the revision history.
    Compact, CompactSpec, "compact";
    /// Shuts members down gracefully and leaves them down until `quiesce`.
    Stop, StopSpec, "stop";
    /// Performs a rolling upgrade or downgrade: restarts the members one at a time with another release.
    Roll, RollSpec, "roll";
    /// Validates, enables or cancels a cluster downgrade.
    Downgrade, DowngradeSpec, "downgrade";
    /// Adds, promotes, removes, updates or replaces a member.
    Member, MemberSpec, "member";
    /// Transfers leadership to another member.
    Transfer, TransferSpec, "transfer";
    /// Clears all alarms, like `etcdctl alarm disarm`.
    Disarm, DisarmSpec, "disarm";
    /// Sends a defragmentation request to members.
    Defrag, DefragSpec, "defrag";
    /// Creates the users that the clients name, grants them permissions and enables authentication.
    Users, UsersSpec, "users";
    /// Saves a snapshot file, restores it into a separate new cluster, and checks the restored data against the
    /// history.
    Backup, BackupSpec, "backup";
    /// Runs one or two backup agents, which crash and whose storage fails. Then checks restores from their archive, and an undo.
    Archive, ArchiveSpec, "archive";
    /// Isolates members one at a time, then reconnects them one at a time, each in random order.
    Swizzle, SwizzleSpec, "swizzle";
    /// Restarts members repeatedly.
    Attrition, AttritionSpec, "attrition";
    /// Suspends the process of a client group, including its client library, and later resumes it.
    PauseClients, PauseClientsSpec, "pause_clients";
    /// Makes members reject the calls of their clients above a rate.
    LimitClients, LimitClientsSpec, "limit_clients";
    /// Replaces the permissions of a user.
    Permit, PermitSpec, "permit";
    /// Corrupts one member's data, and requires that this member detects the corruption in time and repairs it.
    Corrupt, CorruptSpec, "corrupt";
    /// Saves a snapshot file, and then restores the cluster from it while the clients keep running.
    Restore, RestoreSpec, "restore";
    /// Copies a member's disk, optionally corrupts the copy, and recovers a new cluster from it with the offline tools.
    Recover, RecoverSpec, "recover";
    /// Connects a client that violates the protocol, or that stops in the middle of large calls.
    Misbehave, MisbehaveSpec, "misbehave";
    /// Causes an incident in a separate cluster, and checks the members' reaction and the manual's recovery procedure.
    Drill, DrillSpec, "drill";
    /// Performs an operator's action on separate machines, even if it is a mistake, and checks every cluster that results.
    Operate, OperateSpec, "operate";
    /// Moves members from Evenkeel to a stand-in for etcd or back, through etcd's file formats.
    Move, MoveSpec, "move";
    /// Waits for a call of the program under test, lets the member execute it, and breaks the connection instead of
    /// delivering the response.
    LoseResponse, LoseResponseSpec, "lose_response";
    /// Waits for a call of the program under test, and delays its request.
    DelayRequest, DelayRequestSpec, "delay_request";
    /// Waits until the program under test has a lease with a key, and revokes the lease.
    EndLease, EndLeaseSpec, "end_lease";
    /// Waits until the program under test has a watch, and ends its stream with the status `Unavailable`.
    EndWatch, EndWatchSpec, "end_watch";
    /// Silently blocks the traffic between an instance of the program under test and all members.
    CutInstance, CutInstanceSpec, "cut_instance";
    /// Suspends an instance of the program under test, and later resumes it.
    PauseInstance, PauseInstanceSpec, "pause_instance";
    /// Kills an instance of the program under test, and starts it again.
    RestartInstance, RestartInstanceSpec, "restart_instance";
}

/// Action names from other fault injection tools, each with the equivalent to suggest in the error message.
const OTHER_WORDS: [(&str, &str); 8] = [
    ("kill", "`restart` with `kind = \"kill\"`"),
    ("crash", "`restart` with `kind = \"kill\"`"),
    ("stop", "`restart` with `kind = \"clean\"`"),
    ("power_loss", "`restart` with `kind = \"power_loss\"`"),
    ("partition", "`cut`, with a `link` such as \"leader -/- others\""),
    ("isolate", "`cut`, with a `link` such as \"leader -/- others\""),
    ("heal", "`quiesce` to end all faults, or the key `for` to end a single fault"),
    ("delay", "`slow`"),
];

/// Returns the names of all actions.
pub fn names() -> impl Iterator<Item = &'static str> {
    VERBS.iter().map(|(name, ..)| *name)
}

/// Returns whether `name` is an action.
pub fn is_verb(name: &str) -> bool {
    names().any(|verb| verb == name)
}

/// Parses a step's action and its arguments. The caller must already have read the keys that all steps share.
pub(crate) fn read(cx: &mut Cx<'_>, reader: &mut Reader<'_>) -> Option<ActionSpec> {
    let node = reader.need(cx, "do")?;
    let verb = cx.text(node, "an action")?;
    if !is_verb(verb) {
        let other = OTHER_WORDS.iter().find(|(word, _)| *word == verb);
        let message = other.map(|(_, how)| format!("unknown action \"{verb}\": use {how}"));
        cx.problem(node.span.clone(), message.unwrap_or_else(|| unknown("action", verb, names())));
        // The other keys cannot be validated without a known action.
        reader.rest();
        return None;
    }
    reader.rename(format!("the step `{verb}`"));
    let action = ActionSpec::read(cx, reader, verb)?;
    check(cx, node, reader, &action);
    Some(action)
}

/// Checks the constraints on arguments that the types cannot express.
fn check(cx: &mut Cx<'_>, node: &Node, reader: &mut Reader<'_>, action: &ActionSpec) {
    let span = node.span.clone();
    match action {
        ActionSpec::Slow(SlowSpec { bandwidth, .. }) | ActionSpec::SlowClients(SlowClientsSpec { bandwidth, .. }) => {
            crate::cluster::check_bandwidth(cx, reader, "bandwidth", bandwidth.as_ref());
            if bandwidth.is_none() && reader.entry("add").is_none() {
                cx.problem(span, format!("{} needs the key `add` or `bandwidth`", reader.what()));
            } else if bandwidth.is_some() && matches!(action, ActionSpec::Slow(slow) if slow.matching.is_some()) {
                cx.problem(span, "`bandwidth` limits the whole link: remove `match`, or use a separate step");
            }
        }
        ActionSpec::Cut(CutSpec { matching, larger_than, connections, .. }) => {
            let given = [matching.is_some(), larger_than.is_some(), connections.is_some()];
            if 1 < given.into_iter().filter(|is_given| *is_given).count() {
                cx.problem(
                    span,
                    "`match`, `larger_than` and `connections` exclude each other: use a separate step for each",
                );
            }
        }
        ActionSpec::Quiesce(QuiesceSpec { liveness: None, faulty: Some(_) }) => {
            cx.problem(span, "`faulty` needs the key `liveness`");
        }
        ActionSpec::DiskStep(disk) => {
            crate::cluster::check_bandwidth(cx, reader, "bandwidth", disk.bandwidth.as_ref());
            let effects = disk.fsync.is_some()
                || disk.hangs.is_some()
                || disk.read.is_some()
                || disk.names.is_some()
                || disk.bandwidth.is_some()
                || disk.error.is_some()
                || disk.torn.is_some()
                || disk.lose_unsynced.is_some()
                || disk.wiped.is_some()
                || disk.rot.is_some()
                || disk.damaged.is_some()
                || disk.copied.is_some()
                || disk.put_back.is_some()
                || disk.corrupt_tail.is_some();
            if !effects {
                cx.problem(
                    span,
                    "this step has no effect: set at least one of fsync, hangs, read, metadata, error, torn, lose_unsynced, \
                     wiped, bit_rot, corrupt_bytes, save_copy, restore_copy, corrupt_tail, bandwidth",
                );
            }
        }
        ActionSpec::ClockStep(clock) if clock.offset.is_none() && clock.drift.is_none() => {
            cx.problem(span, "this step has no effect: set offset or drift");
        }
        ActionSpec::Downgrade(downgrade) => {
            let cancels = downgrade.action.extremes().into_iter().all(|action| *action == DowngradeAction::Cancel);
            if downgrade.to.is_none() && !cancels {
                cx.problem(span, "the step `downgrade` needs the key `to`, the target release");
            }
        }
        ActionSpec::PauseClients(pause) if !cx.names.clients.contains(&pause.client.0) => {
            let message = unknown("client group", &pause.client.0, cx.names.clients.iter().map(String::as_str));
            cx.problem(reader.entry("client").map_or(span, |entry| entry.value.span.clone()), message);
        }
        ActionSpec::DelayRequest(DelayRequestSpec { by: time, .. })
        | ActionSpec::EndWatch(EndWatchSpec { silence: time, .. })
        | ActionSpec::RestartInstance(RestartInstanceSpec { down: time, .. })
            if time.extremes().into_iter().any(|time| *time < Nanos::ZERO) =>
        {
            cx.problem(span, "a duration of this step is negative");
        }
        ActionSpec::Member(member) => {
            let new = |change: &MemberChange| matches!(change, MemberChange::Add | MemberChange::AddLearner);
            if member.node.is_none() && !member.change.extremes().into_iter().all(new) {
                cx.problem(span, "this change needs the key `node`, the member to change");
            }
        }
        _ => {}
    }
    if let Some(hold) = hold_spec(action)
        && let Some(entry) = reader.entry("for")
        && hold.into_iter().any(|hold| hold <= Nanos::ZERO)
    {
        cx.problem(entry.value.span.clone(), "`for` must be longer than 0s");
    }
}

fn hold_spec(action: &ActionSpec) -> Option<Vec<Nanos>> {
    let open = match action {
        ActionSpec::Cut(cut) => cut.hold.as_ref(),
        ActionSpec::Slow(slow) => slow.hold.as_ref(),
        ActionSpec::Drop(drop) => drop.hold.as_ref(),
        ActionSpec::Dup(dup) => dup.hold.as_ref(),
        ActionSpec::Reorder(reorder) => reorder.hold.as_ref(),
        ActionSpec::CutClients(cut) => cut.hold.as_ref(),
        ActionSpec::SlowClients(slow) => slow.hold.as_ref(),
        ActionSpec::ResetClients(reset) => reset.hold.as_ref(),
        ActionSpec::Pause(pause) => Some(&pause.hold),
        ActionSpec::PauseClients(pause) => Some(&pause.hold),
        ActionSpec::LimitClients(limit) => Some(&limit.hold),
        ActionSpec::CutInstance(cut) => cut.hold.as_ref(),
        ActionSpec::PauseInstance(pause) => Some(&pause.hold),
        ActionSpec::Stall(stall) => stall.hold.as_ref(),
        ActionSpec::DiskStep(disk) => disk.hold.as_ref(),
        ActionSpec::ClockStep(clock) => clock.hold.as_ref(),
        ActionSpec::Swizzle(swizzle) => swizzle.hold.as_ref(),
        ActionSpec::Attrition(attrition) => Some(&attrition.hold),
        ActionSpec::Users(users) => users.hold.as_ref(),
        ActionSpec::Mark(mark) => mark.hold.as_ref(),
        _ => None,
    };
    open.map(|hold| hold.extremes().into_iter().copied().collect())
}

impl Action {
    /// Returns the time after which the fault ends automatically. Returns `None` for faults that last until `quiesce`
    /// and for actions that are not lasting faults.
    pub fn hold(&self) -> Option<Nanos> {
        match self {
            Action::Cut(cut) => cut.hold,
            Action::Slow(slow) => slow.hold,
            Action::Drop(drop) => drop.hold,
            Action::Dup(dup) => dup.hold,
            Action::Reorder(reorder) => reorder.hold,
            Action::CutClients(cut) => cut.hold,
            Action::SlowClients(slow) => slow.hold,
            Action::ResetClients(reset) => reset.hold,
            Action::Pause(pause) => Some(pause.hold),
            Action::PauseClients(pause) => Some(pause.hold),
            Action::LimitClients(limit) => Some(limit.hold),
            Action::CutInstance(cut) => cut.hold,
            Action::PauseInstance(pause) => Some(pause.hold),
            Action::Stall(stall) => stall.hold,
            Action::DiskStep(disk) => disk.hold,
            Action::ClockStep(clock) => clock.hold,
            Action::Swizzle(swizzle) => swizzle.hold,
            Action::Attrition(attrition) => Some(attrition.hold),
            Action::Mark(mark) => mark.hold,
            _ => None,
        }
    }

    /// Returns whether the action's effect lasts until `quiesce` ends all faults. For `quiesce` itself, whose effect is
    /// permanent, it returns true.
    pub fn lasts_until_quiesce(&self) -> bool {
        match self {
            Action::Quiesce(_) | Action::Stop(_) => true,
            Action::ClockStep(clock) => clock.drift.is_some() && clock.hold.is_none(),
            Action::Cut(_)
            | Action::Slow(_)
            | Action::Drop(_)
            | Action::Dup(_)
            | Action::Reorder(_)
            | Action::CutClients(_)
            | Action::SlowClients(_)
            | Action::CutInstance(_)
            | Action::Stall(_)
            | Action::DiskStep(_)
            | Action::Swizzle(_) => self.hold().is_none(),
            _ => false,
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `lasts_until_quiesce`")]
    pub fn goes_on(&self) -> bool {
        self.lasts_until_quiesce()
    }

    /// Returns the arguments as comma-separated TOML key-value pairs, for the event log. Renamed keys and values have
    /// their old spelling, because the hash of a run covers this text.
    pub fn arguments(&self) -> String {
        let given = self.literals().into_iter().map(|(key, value)| match self {
            Action::Stall(stall) if key == "point" => format!("{key} = {}", quote(FAILPOINTS.old(&stall.point.0))),
            _ => format!("{key} = {value}"),
        });
        given.collect::<Vec<_>>().join(", ")
    }

    /// Returns the arguments as comma-separated TOML key-value pairs, in the current spelling.
    pub fn display_arguments(&self) -> String {
        let given = self.current_literals().into_iter().map(|(key, value)| format!("{key} = {value}"));
        given.collect::<Vec<_>>().join(", ")
    }

    /// Returns the keys and their values in the current spelling.
    pub(crate) fn current_literals(&self) -> Vec<(String, String)> {
        // The keys of `bind` are names that the scenario's author chose.
        if matches!(self, Action::Bind(_)) {
            return self.literals();
        }
        let current = |(key, value): (String, String)| {
            let (key, value) = current_entry(&key, &value);
            (key.to_owned(), value)
        };
        self.literals().into_iter().map(current).collect()
    }

    /// Returns the selectors of the members that the action affects.
    pub fn selectors(&self) -> Vec<&Selector> {
        let link = match self {
            Action::Cut(cut) => &cut.link,
            Action::Slow(slow) => &slow.link,
            Action::Drop(drop) => &drop.link,
            Action::Dup(dup) => &dup.link,
            Action::Reorder(reorder) => &reorder.link,
            Action::Reset(reset) => &reset.link,
            Action::CutClients(cut) => return vec![&cut.node],
            Action::SlowClients(slow) => return vec![&slow.node],
            Action::ResetClients(reset) => return vec![&reset.node],
            Action::Restart(restart) => return vec![&restart.node],
            Action::Pause(pause) => return vec![&pause.node],
            Action::Stall(stall) => return vec![&stall.node],
            Action::DiskStep(disk) => return vec![&disk.node],
            Action::ClockStep(clock) => return vec![&clock.node],
            Action::Stop(stop) => return vec![&stop.node],
            Action::Transfer(transfer) => return vec![&transfer.to],
            Action::Backup(backup) => return vec![&backup.node],
            Action::Corrupt(corrupt) => return vec![&corrupt.node],
            Action::Recover(recover) => return vec![&recover.node],
            Action::LimitClients(limit) => return vec![&limit.node],
            Action::Misbehave(misbehave) => return vec![&misbehave.node],
            Action::Restore(restore) => return vec![&restore.node],
            Action::Move(step) => return vec![&step.node],
            Action::Defrag(defrag) => return vec![&defrag.node],
            Action::Swizzle(swizzle) => return vec![&swizzle.node],
            Action::Attrition(attrition) => return vec![&attrition.node],
            Action::Bind(bind) => return bind.names.iter().map(|(_, selector)| selector).collect(),
            Action::Member(member) => return member.node.iter().collect(),
            Action::Quiesce(_)
            | Action::Drill(_)
            | Action::Operate(_)
            | Action::Mark(_)
            | Action::Compact(_)
            | Action::Users(_)
            | Action::Permit(_)
            | Action::PauseClients(_)
            | Action::Archive(_)
            | Action::LoseResponse(_)
            | Action::DelayRequest(_)
            | Action::EndLease(_)
            | Action::EndWatch(_)
            | Action::CutInstance(_)
            | Action::PauseInstance(_)
            | Action::RestartInstance(_)
            | Action::Disarm(_)
            | Action::Roll(_)
            | Action::Downgrade(_) => return Vec::new(),
        };
        vec![&link.from, &link.to]
    }

    /// Returns the maximum time that the step takes: the duration of its fault, or of its restarts.
    pub fn busy(&self) -> Nanos {
        match self {
            Action::Restart(restart) => restart.stagger.high + restart.down.high,
            Action::Restore(restore) => restore.age,
            Action::Move(step) => step.stagger.high,
            Action::DelayRequest(delay) => delay.by,
            Action::EndWatch(end) => end.silence,
            Action::RestartInstance(restart) => restart.down,
            other => other.hold().unwrap_or(Nanos::ZERO),
        }
    }
}
