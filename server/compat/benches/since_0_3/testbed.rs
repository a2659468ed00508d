//! What release 0.3.0 added to the API of the testbed.

api! { evenkeel_check:
    use { Checkers }
    impl LeaseId { KEEP }
    impl MemberId { former(_, _) }
    variants Observation { TailLost(member), Discarded(member), Failed(0), Condition(member, condition, holds),
        Admission(member, state), Locks(0), Hashed(0) }
    impl Oracles { expect_rollback(_), roll_back(_, _, _), note_unrecorded(_, _), note_power_loss(_),
        check_rejections(_, _), report(_, _, _, _), leader_of(_, _), config(_), newest_seen(_), possibly_compacted(_),
        model(_), decidable_from(_, _), recovered_since(_, _) }
    enum Rollback { Backup(index, revision, head, compacted, leases), Disks(index, revision, configuration) }
}
api! { evenkeel_check::access:
    use { AuthEvent, PermissionType }
    impl Access { roll_back(_, _, _, _), may_forward(_), started(_, _, _), reached(_, _, _) }
    variants Change { AddRole(role) }
    enum Fact { Enabled(0), HasRole(0, 1), HasUser(0, 1), LacksPermission(0, 1), LacksRole(0, 1), PermissionsOf(0, 1),
        Roles(0), RolesOf(0, 1), Users(0) }
    variants Told { WatchEnded(0, 1), Stated(0, 1), Privileged(0, 1, 2), UserNotFound(0, 1), WatchDelivered(0, 1) }
}
api! { evenkeel_check::availability:
    use { SPLIT_VOTES_MAX }
    impl Availability { campaigns(_, _, _), recovered_since(_, _) }
}
api! { evenkeel_check::backup: use { RestoredData } }
api! { evenkeel_check::configurations: impl Configuration { bootstrap(_) } }
api! { evenkeel_check::durability: use { Durability, Ledger, NAME } }
api! { evenkeel_check::history:
    use { QuorumRequest, Rejection, UnknownReason }
    impl Put { KEEP_VALUE, named_lease(_) }
    impl Request { keeps_value_of(_, _) }
}
api! { evenkeel_check::lease: impl Leases { declared_expired(_, _, _, _), decidable_from(_, _) } }
api! { evenkeel_check::ledger:
    use { Durability }
    impl Ledger { start_at(_, _), tail_lost(_, _), discarded(_, _) }
}
api! { evenkeel_check::linearizable: impl Linearizable { rolled_back(_, _, _, _, _) } }
api! { evenkeel_check::locks:
    use { NAME, PREFIX, WAKE_NANOS }
    enum LockEvent { Acquired(0, 1, 2), Alive(0, 1), Fenced(0, 1, 2), GaveUp(0), Leader(0, 1, 2, 3), Observed(0, 1),
        Released(0, 1), Revokes(0), SessionBegan(0), SessionEnded(0), Waiting(0, 1) }
    impl Locks { new(_), lease_ended(_, _, _), decidable_from(_, _), observe(_, _, _, _, _) }
}
api! { evenkeel_check::model: impl Model { skip_to(_, _), retained(_, _, _, _) } }
api! { evenkeel_check::observation: use { DurableMessage } }
api! { evenkeel_check::program:
    use { CHECKS, RESPONSES }
    fn { check(_), inert(_) }
    enum Assertion { ActsAs(role, prefix), Always(0, 1), Once(id, prefix), Present(0), Sometimes(0, 1),
        View(prefix, entries) }
    struct Call { connection, delay, ended, error, is_rejected, member, op, operation, process, response, sent }
    impl Call { request(_), received(_), keys(_) }
    enum Entry { Revision(0), Value(0) }
    struct Finding { at, check, keys, message, process }
    struct History { calls, end, healthy_for, processes, statements, store, watches }
    enum Operation { Acquire(0), Other(0), Release(0), Store(0) }
    struct Process { ended, failure, instance }
    struct Report { failures, sometimes, warnings }
    struct Response { body, lock_key, revision }
    struct Statement { assertion, at, process }
    impl Store { model(_), learn(_, _, _) }
    struct Watch { connection, created, delay, end, events, member, process, progress, request, requires_leader, sent }
    enum WatchEnd { Broken(0), Cancelled, Compacted(0) }
}
api! { evenkeel_check::raft: impl Raft { leader_of(_, _), discarded(_, _) } }
api! { evenkeel_check::rejections:
    use { NAME }
    struct Admission { compacted, index, is_alarmed, is_learner, leases }
    struct ClientError { member, message, request, rpc, sent }
    enum Condition { Backlog, Corrupt, DiskFull, Down, Fault, LargeRequest, Leaderless }
    struct Limits { is_lossy, leases, memory_bytes, quota_bytes, settle_nanos, watch_streams, watchers,
        watchers_per_stream }
    impl Rejections { new(_), observe(_, _, _, _) }
}
api! { evenkeel_check::suite: use { Checkers, DETECTION, INSPECTION, PROTOCOL, RECOVERY, Rollback } }
api! { evenkeel_check::watch: impl Watches { decidable_from(_, _, _) } }
api! { evenkeel_disk_model:
    use { Latencies }
    fields Faults { bandwidth }
    impl Store { is_cached(_, _), restore_bytes(_, _, _, _), truncate(_, _, _), move_file(_, _, _), copy_from(_, _),
        limit_bandwidth(_, _), queue_writeback(_, _, _, _), writes_block_until(_, _), is_writing_back(_, _) }
}
api! { evenkeel_raft_model::network: use { Delivery } }
api! { evenkeel_raft_model::scope: use { EventKind } }
api! { evenkeel_raft_model::scopes: use { MUTANT_CASES, MutantCase } }
api! { evenkeel_scenario:
    use { ExpectationVerdict, MutantList, MutantSelection, VERSION, WhenTrigger }
    variants Action { PauseClients(0), Permit(0), Corrupt(0), Restore(0), Recover(0), Misbehave(0), Drill(0), Move(0),
        LoseResponse(0), DelayRequest(0), EndLease(0), EndWatch(0), CutInstance(0), PauseInstance(0),
        RestartInstance(0) }
    impl Action { instance(_), lasts_until_quiesce(_), display_arguments(_) }
    impl Bytes { parse(_) }
    fields Cluster { indirect_paths, direct_only }
    impl Cluster { has_indirect_paths(_, _) }
    impl Decisions { reseed_after(_, _, _) }
    impl Expr { mentions(_, _) }
    impl Mix { LOCKING, UNRESTRICTED, READING, PERMISSIONED, WRITING, includes(_, _) }
    impl Monitor { memory(_) }
    variants Operation { Lock, Election, Inspect, Invalid }
    trait Probes { why_unmeasured(_, _), why_impossible(_, _) }
    impl Scenario { check_mutants(_, _, _), check_failpoints(_, _), check_unreachable_steps(_) }
}
api! { evenkeel_scenario::campaign:
    use { ExpectationVerdict, NEAR_MISS_SEEDS }
    fn { assess(_, _, _) }
    struct Assessment { cells, decided, met_so_far, verdict }
    struct SampleSize { limit, planned }
}
api! { evenkeel_scenario::client:
    fields ClientKnobs { recovered_rate, start, location, proxy, lock_services, permissions, rare_options }
    fields ClientKnobsSpec { recovered_rate, start, location, proxy, lock_services, permissions, rare_options }
}
api! { evenkeel_scenario::cluster:
    use { MutantList, MutantSelection }
    fields ClusterSpec { indirect_paths, direct_only }
    fields Disk { bandwidth }
    fields DiskSpec { bandwidth }
    fields Net { bandwidth, client_bandwidth }
    fields NetSpec { bandwidth, client_bandwidth }
}
api! { evenkeel_scenario::decision: fn { parse_draw_id(_) } }
api! { evenkeel_scenario::defaults:
    use { RESOURCES }
    fn { check_names() }
}
api! { evenkeel_scenario::expr::eval:
    use { Quantifier }
    fn { periods(_, _, _) }
}
api! { evenkeel_scenario::monitor: use { WhenTrigger } }
api! { evenkeel_scenario::ops: use { CompareTarget, RevisionSpec, ScriptedRequest, ScriptedWatch } }
api! { evenkeel_scenario::permissions:
    struct Permission { keys, reads, writes }
    struct Permissions { 0 }
}
api! { evenkeel_scenario::renamed:
    use { ALL, EVENTS, FAILPOINTS, KEYS, KEYWORDS, LIMITS, PROBES }
    fn { current_entry(_, _), current_line(_, _) }
    struct Renamed { kind, pairs }
    impl Renamed { current(_, _), old(_, _) }
}
api! { evenkeel_scenario::stats:
    fn { aggregate(_, _) }
    impl Proportion { sequential_interval(_) }
}
api! { evenkeel_scenario::verb:
    use { Failpoint }
    variants ActionSpec { PauseClients(0), Permit(0), Corrupt(0), Restore(0), Recover(0), Misbehave(0), Drill(0),
        Move(0), LoseResponse(0), DelayRequest(0), EndLease(0), EndWatch(0), CutInstance(0), PauseInstance(0),
        RestartInstance(0) }
    variants CallKind { Any, Write, Put, Get, Delete, Txn, Watch, LeaseGrant, LeaseRevoke, KeepAlive, Lock, Other }
    fields Corrupt { node, what, restart }
    impl Corrupt { defaults(), literals(_), keys() }
    fields CorruptSpec { node, what, restart }
    impl CorruptSpec { copy_key(_, _, _) }
    variants Corruption { Key, Write, Lease, Role, Value, Snapshot }
    fields CutInstance { instance, way, hold }
    impl CutInstance { defaults(), literals(_), keys() }
    fields CutInstanceSpec { instance, way, hold }
    impl CutInstanceSpec { copy_key(_, _, _) }
    fields DelayRequest { instance, call, key, skip, by, end_lease }
    impl DelayRequest { defaults(), literals(_), keys() }
    fields DelayRequestSpec { instance, call, key, skip, by, end_lease }
    impl DelayRequestSpec { copy_key(_, _, _) }
    fields Disarm { keep_watching }
    fields DisarmSpec { keep_watching }
    fields DiskStep { bandwidth, corrupt_tail }
    fields DiskStepSpec { bandwidth, corrupt_tail }
    fields Drill { incident }
    impl Drill { defaults(), literals(_), keys(), TIMEOUT }
    fields DrillSpec { incident }
    impl DrillSpec { copy_key(_, _, _) }
    fields EndLease { instance, key }
    impl EndLease { defaults(), literals(_), keys() }
    fields EndLeaseSpec { instance, key }
    impl EndLeaseSpec { copy_key(_, _, _) }
    fields EndWatch { instance, key, silence, compact }
    impl EndWatch { defaults(), literals(_), keys() }
    fields EndWatchSpec { instance, key, silence, compact }
    impl EndWatchSpec { copy_key(_, _, _) }
    variants FileFault { Flip, Zero, Truncate, Delete }
    variants Incident { RolledBackQuorum, NoMajorityHash, LostDisk, LostValue, FailingDisk, CorruptValue,
        CorruptLastWrite, FullDisk, SlowDisk, ExceededQuota, LostQuorum, AbsentLearner, RemovedMember, MixedLoad,
        WriteBurst, ExpensiveReads, UnreadResponses, UnfinishedRequests, FailedCandidate, DivergedState, HungDisk,
        GrowingHistory, PlannedShutdown, SilentClients, RestrictedUser, GrowingCluster, OpenConnections, UserMistakes,
        ShrinkingCluster, BusyConnection, ExpiredTokens, DiscardedAddition, DeadConnection, FailedLogins,
        CanceledDowngrade, InvalidRequests, LeaderChanges, SlowSnapshot, ManyWatchers, ContendedLock,
        RolledBackFollower, IdleWatches, RepeatedReads, LastCopy, StalledRepair, CorruptWal, DataAudit, TornWrite,
        UnreadKinds, FullPool, CloggedWatches, RepeatedHeaders, ManyPrefixes, LaggingFollower, HungLeader, FullFollower,
        ManySegments, CorruptHeader, NamespacedProxy, ImportedLog, RunningTransactions, CrowdedBudget, DistantClient,
        InheritedLeases, RevokedWatch, DivergedCheckpoint, DivergedLog, RestartedSnapshot, ToleratedGarbage,
        WrongBackups, ReelectedSender, WritesDuringSnapshot, RepeatedRanges, FullSpool, RandomMessages, UnknownPeer,
        IsolatedLearner, SlowApply, ConcurrentWrites, MissingFiles, DiscardedAuthChange, ChangingHeaders, StuckMember,
        AbsentReader, LargeEvents, FullWalQueue, LeaderlessReplacement, IdleCluster, IsolatedLeader, SlowWitness,
        RepeatedStarts, ForeignServer, FullVoter, StalledCommits, TinyValues, SlowMemberList, UnreadLists, LostSegment,
        ImportedUsers, IncompleteMigration }
    fields KeyPrefix { 0 }
    fields LoseResponse { instance, call, key, skip }
    impl LoseResponse { defaults(), literals(_), keys() }
    fields LoseResponseSpec { instance, call, key, skip }
    impl LoseResponseSpec { copy_key(_, _, _) }
    fields Member { rejoin }
    fields MemberSpec { rejoin }
    fields Misbehave { node, how }
    impl Misbehave { defaults(), literals(_), keys() }
    fields MisbehaveSpec { node, how }
    impl MisbehaveSpec { copy_key(_, _, _) }
    variants Misbehavior { Protocol, Stall, Unread }
    fields Move { node, to, kind, stagger, rewrite_entries }
    impl Move { defaults(), literals(_), keys() }
    fields MoveSpec { node, to, kind, stagger, rewrite_entries }
    impl MoveSpec { copy_key(_, _, _) }
    fields PauseClients { client, hold }
    impl PauseClients { defaults(), literals(_), keys() }
    fields PauseClientsSpec { client, hold }
    impl PauseClientsSpec { copy_key(_, _, _) }
    fields PauseInstance { instance, hold }
    impl PauseInstance { defaults(), literals(_), keys() }
    fields PauseInstanceSpec { instance, hold }
    impl PauseInstanceSpec { copy_key(_, _, _) }
    fields Permit { user, permissions }
    impl Permit { defaults(), literals(_), keys() }
    fields PermitSpec { user, permissions }
    impl PermitSpec { copy_key(_, _, _) }
    variants Program { Etcd, Evenkeel }
    fields Recover { node, fault }
    impl Recover { defaults(), literals(_), keys() }
    fields RecoverSpec { node, fault }
    impl RecoverSpec { copy_key(_, _, _) }
    fields RestartInstance { instance, down }
    impl RestartInstance { defaults(), literals(_), keys() }
    fields RestartInstanceSpec { instance, down }
    impl RestartInstanceSpec { copy_key(_, _, _) }
    fields Restore { node, age, bump_revision }
    impl Restore { defaults(), literals(_), keys() }
    fields RestoreSpec { node, age, bump_revision }
    impl RestoreSpec { copy_key(_, _, _) }
    fields Slow { bandwidth }
    fields SlowClients { bandwidth }
    fields SlowClientsSpec { bandwidth }
    fields SlowSpec { bandwidth }
    variants TailFault { Flip, Zero, Delete }
}
api! { evenkeel_test:
    use { Returns }
    fields Failure { check, message, run, timeline, steps, repro, page, output }
    impl Instance { name(_), number(_), endpoints(_), view(_, _, Vec<(String, String)>), acts_as(_, _, _),
        once(_, _, _), present(_, _), always(_, _, _), sometimes(_, _, _) }
    fields Passed { runs, warnings, sometimes }
    impl Sim { new(), seeds(_, _), scenario(_, _), aim(_), strict(_), restart_on_failure(_), recovery(_, _),
        check_determinism(_), shrink_time(_, _), run(_), try_run(_) }
    trait Termination { error(_) }
}
