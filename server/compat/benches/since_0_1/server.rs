//! What release 0.1.0 added to the API of the server and its core crates.

api! { evenkeel:
    fn { serve(_, _) }
    variants ServeError { Config(0), Data(0), Refused(0), Listen(0) }
    impl Server { ready(_), wait(_), stop(_) }
}
api! { evenkeel::config:
    use { DEFAULT_QUOTA_BYTES, DEFAULT_SNAPSHOT_TRANSFER_RATE, LEASE_CHECKPOINT_INTERVAL, MAX_REQUEST_BYTES,
        REQUEST_OVERHEAD_BYTES }
    enum ClusterState { Existing, New }
    fields Config { release, downgrade_check_time, name, data_dir, listen_client_urls, listen_peer_urls,
        listen_metrics_urls, advertise_client_urls, initial_advertise_peer_urls, initial_cluster, initial_cluster_token,
        initial_cluster_state, heartbeat_interval, election_timeout, pre_vote, check_quorum,
        initial_election_tick_advance, snapshot_count, snapshot_catchup_entries, raft_log_bytes, checkpoint_log_bytes,
        snapshot_transfer_rate, snapshot_piece_bytes, max_request_bytes, watch_fragment_bytes, watch_limits,
        max_txn_ops, quota_backend_bytes, watch_progress_notify_interval, socket_reuse_port, max_concurrent_streams,
        grpc_keepalive_interval, grpc_keepalive_timeout, wal_segment_bytes, value_cache_bytes, warning_apply_duration,
        lease_checkpoint_interval, strict_reconfig_check, max_learners, force_new_cluster, replace,
        auto_promote_learners, mutants }
    impl Config { election_ticks(_) }
}
api! { evenkeel::env:
    use { QUERY_TIMEOUT }
    trait Clock { monotonic(_), wall(_), sleep(_, _) }
    fields Env { disk, network, clock, seed, observer }
    variants Event { Distrusted(reason), Standing(0), Placed(segment, offset, len, hard_state, entries, snapshot),
        Appended(entries), Committed(index), LogHeld(entries, bytes), Checkpoint(index, storage),
        SnapshotBegun(to, index), SnapshotSent(to, index), SnapshotInstalled(index, term, revision),
        StateReplaced(index, revision, state_hash), LeaseExpired(lease), ClusterVersion(version, downgrade),
        Migrating(from, to), Migrated(to), Ready, Fatal(reason) }
    enum Inbound { Down(peer), Message(from, bytes), Query(bytes, reply), Reset(peer) }
    enum MessageKind { Append, Ask, Heartbeat, Propose, Read, Snapshot, Vote }
    impl MessageKind { name(_) }
    trait Network { start(_, _, _, _), set_peers(_, _), active_peers(_), send(_, _, _, _), query(_, _, _) }
    struct Nobody {}
    trait Observer { observe(_, _), point(_, _) }
    struct Peer { id, urls }
}
api! { evenkeel::error:
    variants RequestError { EmptyKey, KeyNotFound, ValueProvided, LeaseProvided, TooManyOps, DuplicateKey,
        InvalidClientApiVersion, InvalidSortOption, Compacted, FutureRevision, NoSpace, LeaseNotFound, LeaseExists,
        LeaseTtlTooLarge, WatchCanceled, MemberExists, PeerUrlExists, NotEnoughStartedMembers, MemberBadUrls,
        MemberNotFound, MemberNotLearner, LearnerNotReady, TooManyLearners, ClusterIdMismatch, RequestTooLarge,
        TooManyRequests, RootUserNotExist, RootRoleNotExist, UserAlreadyExist, UserEmpty, UserNotFound,
        RoleAlreadyExist, RoleNotFound, RoleEmpty, AuthFailed, PermissionNotGiven, PermissionDenied, RoleNotGranted,
        PermissionNotGranted, AuthNotEnabled, InvalidAuthToken, InvalidAuthMgmt, AuthOldRevision, NoLeader,
        TimeoutLeaderTransfer, NotLeader, LeaderChanged, NotCapable, Stopped, Timeout, TimeoutLeaderFail,
        TimeoutConnectionLost, TimeoutWaitAppliedIndex, Unhealthy, Corrupt, NotSupportedForLearner, BadLeaderTransferee,
        WrongDowngradeVersionFormat, InvalidDowngradeTargetVersion, ClusterVersionUnavailable, DowngradeInProcess,
        NoInflightDowngrade, Canceled, DeadlineExceeded, Unsupported(0) }
    impl RequestError { ALL, code(_), told(_), text(_) }
}
api! { evenkeel_mvcc:
    use { Key, LEASE_TTL_SECONDS_MAX, TXN_DEPTH_MAX }
    fn { restore(_, Vec<_>, Vec<_>), state_hash_of(_) }
    struct Batch { head, next, revisions }
    fields BatchRevision { source }
    impl BatchRevision { revision(_), is_whole(_), events(_) }
    enum Command { Compact(revision), DeleteRange(0), LeaseCheckpoint(0), LeaseGrant(id, ttl_seconds),
        LeaseRevoke(id, granted_at), Put(0), Txn(0) }
    struct Compare { interval, result, target }
    enum CompareResult { Equal, Greater, Less, NotEqual }
    enum CompareTarget { Create(0), Lease(0), Mod(0), Value(0), Version(0) }
    struct DeleteRange { interval, prev_kv }
    enum End { Before(0), Open, Single }
    enum Error { Compacted(compacted), DuplicateKey, EmptyKey, FutureRevision(current), InvalidSort, KeyNotFound,
        LeaseExists, LeaseNotFound, LeaseProvided, LeaseTtlTooLarge, RevisionsExhausted, TooManyOps, ValueProvided }
    struct Event { kind, prev, row }
    impl Event { size_bytes(_, _) }
    enum EventKind { Delete, Put }
    struct Header { applied_index, applied_term, compacted, revision }
    struct Interval { end, start }
    impl Interval { from_wire(_, _), single(_), is_empty(_), contains(_, _), covers(_, _), overlaps(_, _) }
    fields Lease { ttl_seconds, remaining_seconds, granted_at }
    impl Lease { key_count(_), keys(_) }
    struct LeaseCheckpoint { granted_at, id, remaining_seconds }
    struct LeaseId { 0 }
    impl LeaseId { NONE }
    struct LeaseRecord { granted_at, id, remaining_seconds, ttl_seconds }
    struct Missed { from, to }
    enum Op { DeleteRange(0), Put(0), Range(0), Txn(0) }
    fields Outcome { result, revision, events }
    enum Pull { Batch(0), Compacted(compact_revision), Gone, UpToDate(revision) }
    struct PullLimit { bytes, events }
    struct Put { ignore_lease, ignore_value, key, lease, prev_kv, value }
    struct RangeQuery { count_only, interval, keys_only, limit, max_create, max_mod, min_create, min_mod, order,
        revision, target }
    impl RangeQuery { all(_) }
    struct RangeResult { count, more, revision, rows }
    enum Response { Compact, DeleteRange(deleted, prev), LeaseCheckpoint, LeaseGrant(id, ttl_seconds),
        LeaseRevoke(deleted), Put(prev), Range(0), Txn(succeeded, responses) }
    impl Response { each_row(_, &mut fn(&_)) }
    impl Restore { new(_), lease(_, _), version(_, _), finish(_) }
    enum RestoreError { BadHeader, BadLease, BadVersion, BelowFloor, LeaseNotFound, OutOfOrder }
    struct Revision { 0 }
    impl Revision { EMPTY_STORE, NEVER_COMPACTED, MAX }
    struct RevisionEvents { events, revision }
    struct Row { create, key, lease, modified, value, version }
    impl Slice { new(_, _, _, _, _), cursor(_), look(_, _), take(_, _, _), is_taken(_) }
    enum SortOrder { Ascend, Descend, None }
    impl SortOrder { from_wire(_) }
    enum SortTarget { Create, Key, Mod, Value, Version }
    impl SortTarget { from_wire(_) }
    impl Store { header(_), versions(_), versions_by_revision(_, _, _), lease_records(_), leases(_), lease(_, _),
        lease_count(_), forget_remaining(_), drop_tombstones_of_floor(_), overlook_tombstones(_), misname(_, _, _),
        range(_, _, &crate::since_0_1::program::Stub), check_range(_), new(), revision(_), compacted(_), applied(_),
        apply(_, _, _, _, &crate::since_0_1::program::Stub), note_applied(_, _, _), get(_, _, _), state_hash(_),
        relocate(_, _, _, _, _, _), key_count(_), version_count(_), live_bytes(_), usage(_),
        read_only_txn(_, _, &crate::since_0_1::program::Stub), check_put(_), check_delete(_), check_txn(_, _) }
    struct Txn { compare, failure, success }
    impl Txn { is_read_only(_), reads_and_writes(_), strip_reads(_) }
    struct Usage { key_bytes, value_bytes, versions }
    struct ValueRef { crc, len, offset, segment }
    impl ValueRef { EMPTY, is_empty(_) }
    trait Values { load(_, _) }
    enum VersionKind { Put(0), Tombstone }
    struct VersionRow { create, key, kind, lease, main, sub, version }
    struct WatchSpec { fragment, interval, no_delete, no_put, prev_kv, progress_notify, start_revision }
    impl WatchSpec { from_now(_) }
    struct WatcherId { 0 }
    impl Watchers { new(_, _), create(_, _), cancel(_, _), publish(_, _), pull(_, _, _, _), pull_recent(_, _, _, _),
        advance(_, _, _, _), progress(_, _), synced(_, _), reset(_, _), rewind(_, _, _), skip(_, _, _), spec(_, _),
        head(_), len(_), is_empty(_), behind(_) }
}
api! { evenkeel_mvcc::codec:
    fn { decode_header(_), decode_lease(_), decode_lease_without_time(_), decode_version(_), encode_header(_, _),
        encode_lease(_, _), encode_lease_without_time(_, _), encode_version(&evenkeel_mvcc::VersionRow, _) }
    enum CodecError { TooLarge, Truncated, UnknownKind }
}
api! { evenkeel_raft:
    use { Data, WRITES_IN_FLIGHT_MAX, transfer }
    enum Body { AppendAccepted(matched), AppendRejected(prev_index, hint_index, hint_term, needs_snapshot),
        AppendRequest(prev_index, prev_term, entries, commit, quiet), Heartbeat(commit, round),
        HeartbeatResponse(round), Propose(data), ReadRequest(context), ReadResponse(context, index), Snapshot(meta),
        TimeoutNow, VoteRequest(pre_vote, last_index, last_term, force), VoteResponse(pre_vote, granted) }
    enum ChangeError { Impossible, InProgress, NoChange, NotLeader(hint), TooEarly, Transferring }
    struct Config { check_quorum, election_ticks, heartbeat_ticks, id, max_committed_batch_bytes, max_inflight_bytes,
        max_inflight_messages, max_message_bytes, max_uncommitted_bytes, max_waiting_reads, mutants, pre_vote, seed }
    impl Config { new(_, _) }
    struct ConfigEntry { configuration, data }
    struct Configuration { learners, outgoing, voters }
    impl Configuration { is_joint(_), is_voter(_, _), contains(_, _), members(_), left(_), is_possible(_) }
    struct Entry { index, payload, term }
    struct HardState { term, vote }
    struct Index { 0 }
    impl Index { next(_), prev(_) }
    variants Input { Tick, Message(from, message), Read(context), Persisted(write), Applied(index), Compact(upto),
        Unreachable(peer), SnapshotDone(peer), Suspect(peer), Transfer(to), Campaign }
    enum MemberChange { AddLearner(0), AddVoter(0), Remove(0) }
    struct Message { body, term }
    variants Mutant { AckBeforeFsync, VoteNotDurable, ReadWithoutConfirm, CommitOldTerm, ReadIndexReuse,
        ReadIndexNoTermCommit, ConfChangeUnapplied, TruncOnStaleAppend, AsyncAppendAba, PreVoteTermEcho, SingleNodeAck,
        SyncInDriver, NoSnapshots, SnapshotRestart, SnapshotNoTakeover, SnapshotNoHold, SnapshotNoRetention,
        SnapshotStoredAnew, VersionWithoutAll, GateByRelease, SnapshotAtOwnLevel, NoCollection,
        CollectWithoutCheckpoint, ReadThroughLog, WatchFromNow, LeaseNoGrace, LeaseByWallClock, OldLeaderRevokes,
        LeasesAllAtOnce, RenewAfterRevoke, WatchTimeTravel, FutureWatch, NoHandover, NoSuspicion, RetryInDoubt,
        ParkedForgetsTerm, NoPeriodicProgress, LearnerCounts, JointOneHalf, LeaveNotReproposed, PromoteUnready,
        DowngradeUnchecked, TransferForEver, WipedDiskAccepted, CiAhead, WatchStarvedLoss, ProgressUnsynced,
        CompactDropsTombstone, RevDecrease, TxnStrip, DefragSkipsCi, FsyncRetry, MidlogAsTorn, SnapWalOrder,
        BenignSmallBatches, BenignExtraHeartbeat, BenignYield, Canary }
    impl Mutants { NONE, has(_, _), on(_, _), bites(_, _, fn() -> _) }
    struct NodeId { 0 }
    enum Payload { Config(0), Data(0), Empty }
    impl Payload { size_bytes(_) }
    struct ProgressView { active, matched, next, state }
    enum ProposeError { Busy, NoLeader, NotLeader(hint), Transferring }
    impl Raft { configuration(_), configuration_index(_), propose_change(_, _, _), propose(_, _, _), standing(_),
        transferring(_), new(_, _), step(_, _), take_ready(_), advance_election_clock(_, _),
        elapsed_since_leader_ticks(_), committed(_), persisted(_), applied(_), last_index(_), first_index(_),
        log_bytes(_), newest_within(_, _), term_at(_, _), entry(_, _), pending_snapshot(_), hard_state(_),
        uncommitted_bytes(_), progress(_) }
    struct ReadContext { 0 }
    enum ReadState { Confirmed(context, index), Dropped(context) }
    struct Ready { committed, configuration, messages, reads, snapshots_wanted, standing, write }
    enum ReplicationState { Probe, Replicate, Snapshot }
    struct Restored { applied, entries, first_prev_term, hard_state, snapshot }
    enum Role { Candidate, Follower, Leader, PreCandidate }
    struct Round { 0 }
    struct SnapshotMeta { configuration, index, term }
    struct Standing { leader, role, term }
    struct Term { 0 }
    impl Term { next(_) }
    struct Write { entries, hard_state, messages, seq, snapshot }
    struct WriteSeq { 0 }
}
api! { evenkeel_raft::configuration: use { ChangeError, MemberChange } }
api! { evenkeel_raft::message: use { Body, Message, ReadContext, Round } }
api! { evenkeel_raft::mutant: use { Mutant, Mutants } }
api! { evenkeel_raft::quorum:
    use { agreed }
    fn { is_quorum(_, fn(_) -> _), majority(_), tally(_, fn(_) -> _) }
    enum Tally { Lost, Open, Won }
}
api! { evenkeel_raft::ready: use { Data, Input, ProposeError, ReadState, Ready, Role, Standing, Write, WriteSeq } }
api! { evenkeel_raft::types:
    use { ConfigEntry, Configuration, Entry, HardState, Index, NodeId, Payload, SnapshotMeta, Term }
}
api! { evenkeel_storage:
    use { Hold, Pending, RECORD_BYTES_MAX }
    fn { value_crc(_) }
    struct Batch { carries, entries, hard_state, snapshot }
    fields CheckpointHeader { identity, start }
    impl CheckpointReader { header(_), file_bytes(_), next_block(_) }
    impl CheckpointWriter { create(_, _), push(_, _, _), flush(_), finish(_), seal(_) }
    struct Committed { batches, bytes_written, carry_places, places }
    trait Disk { create_dir_all(_, _), list(_, _), open(_, _, _), rename(_, _, _), remove(_, _), sync_dir(_, _) }
    trait File { len(_), write_at(_, _, _), set_len(_, _), sync(_), write_at_and_sync(_, _, _) }
    struct LogStart { index, segment, term }
    impl LogStart { BEGINNING }
    enum OpenMode { Create, Read, Write }
    struct Options { cache_bytes, identity, mutants, segment_bytes }
    impl Options { new(_) }
    struct Place { len, offset, segment }
    struct Recovered { base, entries, hard_state, repaired }
    struct Release { keep_from, start, unused }
    struct SegmentUse { file_bytes, last_index, live_bytes, next_index, segment, used_bytes }
    enum ValueError { Damaged(file, offset, len), Gone(segment), Io(file, offset, source) }
    impl ValueLog { hold(_), remember(_, _, _, _), add_live(_, _, _), sub_live(_, _, _), segments(_),
        unused_segments(_), log_start(_, _, _) }
    impl Wal { create(_, _), discard(_), open(_, _, _), release(_, _), commit(_, _), write_planted(_, _),
        sync_planted(_), exists(_), values(_), last(_), current_segment(_), disk_bytes(_) }
    variants WalError { Io(file, doing, source), Damaged(file, offset, what), Foreign(file, what), MissingSegment(file),
        Gap(checkpoint, first), Exists, NotEmpty(file), TooLarge(bytes), Poisoned(cause) }
}
api! { evenkeel_storage::checkpoint:
    use { CHECKPOINT_DIR, CheckpointHeader, CheckpointReader, CheckpointWriter }
    fn { newest(_, _), open(_, _, _), prune(_, _), stored_identity(_), tidy(_) }
    impl Block { records(_) }
    impl BlockDecoder { new(_), feed(_, _), ended(_), next_block(_) }
    impl BlockEncoder { new(_), push(_, _, _), close_block(_), ready_bytes(_), take(_), finish(_) }
    struct BlockError { offset, what }
    variants CheckpointError { Io(file, doing, source), Damaged(file, offset, what), Foreign(file, what) }
    struct Newest { reader, rejected }
    struct Rejected { error, index }
    impl Sealed { publish(_) }
}
api! { evenkeel_storage::checkpoint::blocks: use { BLOCK_BYTES, Block, BlockDecoder, BlockEncoder, BlockError } }
api! { evenkeel_storage::disk: use { Disk, File, OpenMode, Pending } }
api! { evenkeel_storage::real:
    enum OpenError { Io(path, source), Locked(dir) }
    impl RealDisk { open(String, _) }
}
api! { evenkeel_storage::value_log: use { Hold, SegmentUse, ValueError, ValueLog, value_crc } }
api! { evenkeel_storage::wal:
    use { Batch, Committed, LogStart, Options, Place, Recovered, Release, WAL_DIR, Wal, WalError }
    struct Identity { cluster_id, member_id }
    struct Released { recycled, removed }
    struct Repair { bytes, file, offset }
}
