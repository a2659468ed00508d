//! What release 0.3.0 added to the API of the server and its core crates.

api! { evenkeel: fn { serve_on(_, _, _) } }
api! { evenkeel::config:
    use { CompactionRetention }
    fields Config { enable_grpc_gateway, tracing, peer_indirect_paths, metrics_key_prefixes, campaign_at_start }
    struct TracingConfig { address, instance_id, samples_per_million, service_name }
    impl WatchLimits { DEFAULT }
}
api! { evenkeel::config::capacity: use { Capacity } }
api! { evenkeel::config::care:
    impl Capacity { DEFAULT }
    impl Checks { DEFAULT }
}
api! { evenkeel::config::checks: use { Checks } }
api! { evenkeel::config::limits: impl Limits { DEFAULT } }
api! { evenkeel::env:
    use { NoopObserver }
    enum Event { Appended(entries), Applied(index, term, revision, state_hash, request, lease_revoked, changes),
        Booted(hard_state, last_index, last_term, applied, revision, state_hash, storage, release, log),
        Checkpoint(index, storage), ClusterVersion(version, downgrade), Committed(index), Compacting(revision, keep),
        Distrusted(reason), Fatal(reason), LastBatchDropped, LeaseExpired(lease), LogHeld(entries, bytes), Migrated(to),
        Migrating(from, to), Placed(segment, offset, len, hard_state, entries, snapshot), Ready, RenewalAnswered(lease),
        RenewalAsked(lease), Repaired, SnapshotBegun(to, index), SnapshotInstalled(index, term, revision),
        SnapshotSent(to, index), Standing(0), StateRepaired(index, revision, state_hash),
        StateReplaced(index, revision, state_hash), UsersChanged(index, revision, request) }
    enum InjectedFault { ExtraRole, LostWrite, SnapshotInMemory, SnapshotInTransit, WrongTtl, WrongValue }
    trait Network { is_connected(_, _) }
    trait Observer { state(_, _, _), injects(_, _), proposing(_, _) }
    enum Occasion { BackedUp, Changed, Copied, Loaded }
    struct StateView { alarms, is_learner, store, users }
}
api! { evenkeel::env::address: fn { advertised_peer_urls(_) } }
api! { evenkeel::env::files:
    use { ConnectionClass, ConnectionPermit, FdBudget }
    struct ClientUsage { limit, used, waits }
    impl Files { open_segments_max(_), client_usage(_), free_permit(_, _), permit(_, _) }
}
api! { evenkeel::env::real::clock: use { RealClock } }
api! { evenkeel::env::real::emfile_retry_disk: use { EmfileRetryDisk } }
api! { evenkeel::env::real::files:
    use { ClientUsage, ConnectionClass, ConnectionPermit, FdBudget, OutOfFiles, of_this_process, raise_limit }
}
api! { evenkeel::env::real::secrets: use { RealSecrets } }
api! { evenkeel::env::secrets:
    trait Secrets { sha256(_) }
    trait Sha256 { append(_, _), into_hash(_) }
}
api! { evenkeel::env::task_probe: use { ProbeSample, TaskProbe } }
api! { evenkeel::error:
    enum RequestError { AuthFailed, AuthNotEnabled, AuthOldRevision, AuthTooLarge, AuthTurnedOn, BadLeaderTransferee,
        BadPasswordHash, Canceled, ClusterIdMismatch, ClusterVersionUnavailable, Compacted, Corrupt, DeadlineExceeded,
        DowngradeInProcess, DuplicateKey, EmptyKey, ExceedsMemoryBudget, FutureRevision, InvalidAuthMgmt,
        InvalidAuthToken, InvalidClientApiVersion, InvalidDowngradeTargetVersion, InvalidSortOption, KeyNotFound,
        LeaderChanged, LearnerNotReady, LeaseExists, LeaseNotFound, LeaseProvided, LeaseTtlTooLarge, MemberBadUrls,
        MemberDamaged, MemberExists, MemberNotFound, MemberNotLearner, NoInflightDowngrade, NoLeader,
        NoMemoryForResponse, NoSpace, NotCapable, NotEnoughStartedMembers, NotLeader, NotSupportedForLearner,
        PasswordEmpty, PasswordTooLong, PeerUrlExists, PermissionDenied, PermissionNotGiven, PermissionNotGranted,
        RequestTooLarge, RoleAlreadyExist, RoleEmpty, RoleNotFound, RoleNotGranted, RootRoleNotExist, RootUserNotExist,
        Stopped, Timeout, TimeoutConnectionLost, TimeoutLeaderFail, TimeoutLeaderTransfer, TimeoutWaitAppliedIndex,
        TooManyLearners, TooManyLeases, TooManyOps, TooManyRequests, TooManyWatchStreams, Unhealthy, Unsupported(0),
        UserAlreadyExist, UserEmpty, UserNotFound, ValueProvided, VerifyOnly, WatchCanceled,
        WrongDowngradeVersionFormat }
    impl RequestError { from_text(_) }
}
api! { evenkeel::metrics:
    fields Metrics { limits, has_leader, is_leader, is_learner, leader_changes, heartbeat_send_failures,
        proposals_committed, proposals_applied, proposals_pending, connections_closed, proposals_failed, slow_apply,
        slow_read_indexes, read_indexes_failed, apply_duration, request_duration, range_duration, features, alarms,
        learner_refusals, damaged, corruption_checks, repairs, missing_entries, raft_term, log_last_term,
        log_last_index, log_last_revision, cluster_id, checkpoint_duration, memory, health_success, health_failures,
        healthcheck, healthchecks, server_version, server_id, cluster_version, quota_bytes, snapshot_applying,
        learner_promotions, puts, deletes, txns, ranges, log_disk_bytes, disk_full, log_full, db_total_bytes,
        db_in_use_bytes, data_format, etcd_peers, peer_relayed, relaying_enabled, relayed_messages, auth_revision,
        logins_failed, certificate_expiry, backups, hash_duration, hash_kv_duration, compacted_keys, last_compaction,
        compaction_pause, index_compaction_pause, compaction_duration, put_bytes, snapshot_save_duration,
        snapshot_store_duration, defrag_duration, keys, current_revision, compact_revision, events, pending_events,
        watchers, slow_watchers, watch_streams, leases_granted, leases_revoked, leases_renewed, leases_expired,
        wal_fsync, wal_write, backup_duration, lease_ttl, wal_bytes, backend_commit, defrag_inflight, client_sent_bytes,
        client_received_bytes, known_peers, snapshots_sent, snapshots_received }
    impl Metrics { show_process(_), render(_, _), gauges(_, _), new(), of(_), client_request(_, _, _), rpc(_, _, _, _),
        received(_, _, _, _), sent(_, _, _, _), proposal_pending(_, _), proposal_failed(_), standing(_, _, _, _),
        applied_command(_, _), wal_synced(_, _, _), before_each_scrape(_, fn()), register(_, _) }
}
api! { evenkeel::metrics::facts:
    struct Facts { alarms, applied, auth_revision, cluster_version, committed, compact_revision, current_revision,
        damaged, data_format, downgrade_enabled, is_learner, keys, leader, leases, log_disk_bytes, member_id, members,
        memory_bytes, pending_events, quota_bytes, raft_term, release, room, slow_watchers, storage_version, used_bytes,
        watch_streams, watchers, watchers_of_largest_stream }
    enum FreeSpace { Enough, Low, None, Short }
}
api! { evenkeel::ports: fn { bind_now(_) } }
api! { evenkeel::ports::dial: fn { connect(_, _), dial_peer(_, _, fn(_) -> _) } }
api! { evenkeel::ports::tls: impl Tls { client_only(_, _, _), for_http1(_), register_metrics(_, _, _) } }
api! { evenkeel::service: impl Inspector { resources(_), request_recount(_), shared(_) } }
api! { evenkeel::service::inspect: trait Inspect { etcd_peers(_), reachability(_) } }
api! { evenkeel::transport::dial: use { connect, dial, dial_peer } }
api! { evenkeel::transport::socket: use { BindError, Port, Stream } }
api! { evenkeel::transport::tls: use { Tls } }
api! { evenkeel_auth: impl Auth { is_imported(_), with_imported(_, _), without_history(_) } }
api! { evenkeel_commit: use { commit } }
api! { evenkeel_http2:
    impl Connection { unfinished_header_bytes(_), abort(_, _), buffer_bytes(_), release_buffers(_, _),
        end_with_trailers(_, _, _), is_window_exhausted(_, _), total_queued(_), vectored_output(_), first_round_trip(_),
        stream_window(_), set_stream_window(_, _) }
}
api! { evenkeel_http2::grpc: use { MessageError } }
api! { evenkeel_http2::passive:
    fn { reset(_, _), trailers(_, _) }
    enum Content { Data(0), Headers(0), Other, Reset }
    impl Reader { new(_), next_unit(_, _) }
    struct Unit { bytes, content, is_last, stream }
    impl Unit { refund(_) }
}
api! { evenkeel_mvcc:
    impl ByRevision { scan(_, _, _) }
    struct KeyUsage { current_bytes, history_bytes, history_versions }
    impl Loader { extend(_, _), push(_, _), finish(_, _, Vec<_>, fn(_) -> _) }
    impl Slice { scan(_, _), events(_) }
    impl Store { each_key_usage(_, _, fn(&_, _)), rewrite_lease(_, _, _, _), clear_lease_checkpoints(_), prefetch(_, _),
        index_entries(_) }
    impl Watchers { index_entries(_), ring_events(_), lag(_, _) }
}
api! { evenkeel_raft:
    use { SoftState, mutant }
    impl Configuration { leave_joint(_), is_valid(_) }
    struct Held { reads, window_bytes, window_messages, writes }
    struct MissingEntries { is_certain, last }
    impl MissingEntries { merge(_, _) }
    variants Mutant { ProbeRepeatsEntries, HeartbeatsBehindEntries, StaleAuthServes, TailCorruptionAsTorn,
        VotesAfterLoss, LostEntriesIgnored, StaysAfterDroppedAdd, RetriedAddKeepsId, ReplacedLearnerVotes,
        StartNotRecorded, AddNeedsAllVoters, ElectionResetsContact, TokenOutlivesPassword, AlarmAllowsGrants,
        BacklogTooEarly, QuotaReachedEarly, RestoreForgetsTtl, RestoreDisablesAuth, LeaderTrustsOwnHash,
        ScrubSkipsPeriodic, RepairNotDurable, LockSkipsRecheck, SessionIgnoresPause, AbandonedProposalStays,
        FailedSnapshotKeepsHold, ForceNewDropsLog, RejoinKeepsMarker, StalledUploadStays, LaggingLeaderStays,
        LeaderIgnoresBacklog, UnreadResponseStays, StatusInsideMessage, ContradictionForgotten, SplitRaisesNoAlarm,
        FixedElectionTimeout, AnyExitIsSuspected, ForwardedProposalDropped, CallsRunSerially, LeaderLossCounted,
        AlarmRaisedAgain, PutsFillTheWal, LongReadsUnlimited, ResponseNotPinned, CheckpointNotDeferred,
        ParkedRequestStays, ApplySkipsRepair, WaiterWinsWithoutKey, ProxyReadsLocally, ProxyResumeSkipsRevision,
        ProxyProgressOvertakes, ImportDropsTail, ImportForgetsVote, ImportNotSynced, ImportAppliesTail,
        ImportIgnoresChange, ImportDatesLeases, RelayAlsoSendsDirectly, RelayCountsAsSender, RelayReversesLinks,
        RelayRouteStays, RelayWithoutAgreement, RelayHidesStepDown, RelayIsRemoved, TopOutlivesRole,
        ImportDropsStartRecords, ProxyJoinsFutureWatch, SnapshotEndsWithTerm, HotValuesOverLimit, NoSpool,
        SpooledDataNotRestored, SpoolUnlimited, ApplyQueueUncounted, NoGroupCommit, PreVoteIgnoresLog, SweepStaysPaused,
        CachedEventsSentWhole, SnapshotDropsTerm, ApplyWaitsForWalQueue, ReplaceNeedsConfirmedList }
    impl Mutant { ALL, name(_), description(_) }
    struct Position { index, term }
    impl Raft { contradicting_leader(_), held(_), last_position(_), missing_entries(_), set_missing_entries(_, _),
        reported_position(_), counted_position(_), take_followers_with_loss(_), soft_state(_), evict(_, _),
        last_evicted(_), submitted(_) }
}
api! { evenkeel_raft::ready: use { SoftState } }
api! { evenkeel_raft::types: use { MissingEntries, Position } }
api! { evenkeel_storage:
    use { ReadPriority, ValueBatch, ValueLocation, ValueRequest, without_advice }
    trait Disk { open_segments_max(_) }
    trait File { read_cached(_, _, _), read_ahead(_, _) }
    impl ValueLog { append_cached(_, _, _, fn(_, &mut _)), read_ahead(_, std::iter::Empty<_>), holds(_),
        cache_hot_values(_, _), bytes_by_cache(_) }
    impl Wal { missing_entries(_), note_missing(_, _), set_only_member(_), end_file_lags(_), sync_end_file(_),
        update_end_file(_), relabel(_, _), survey(_, _, _), rotate_segment(_), lacks_next_segment(_), is_nearly_full(_),
        retry_preallocation(_), free_spare(_) }
}
api! { evenkeel_storage::bbolt:
    impl Reader { rows_from(_, _, _) }
    impl Writer { put_length(_, _, _) }
}
api! { evenkeel_storage::checkpoint: fn { remove_leftovers(_, _), remove_temporary_files(_) } }
api! { evenkeel_storage::disk: use { ReadPriority } }
api! { evenkeel_storage::guard:
    use { GUARD }
    fn { install(_) }
}
api! { evenkeel_storage::real: impl RealDisk { claim_log(_), open_to_read(String) } }
api! { evenkeel_storage::value_log: use { ValueBatch, ValueRequest } }
api! { evenkeel_storage::wal:
    use { END_FILE, ValueLocation }
    fn { segment_capacity(_), segment_path(_), space_for_values(_, _, _) }
    impl Dump { open(_, _), segments_left(_), next_item(_), corrupt_end(_) }
    enum Dumped { Corruption(0), Entry(0), HardState(0), Segment(hard_state, has_predecessor), Snapshot(0, 1),
        Value(0) }
    fields Loss { kind, first, last }
    impl Loss { error(_) }
    enum LossKind { LastBatch, Unbounded, Uncertain }
    impl Salvage { read(_, _, _), entries(_), discarded(_), discard_from(_, _), last(_), highest(_), write(_, _, _, _) }
    impl Survey { open(_), hard_state(_), entries(_), last(_), loss(_), missing_entries(_), has_end_file(_),
        has_lost_end_file(_), has_partial_batch(_), reaches(_, _), values(_), end(_) }
}
api! { evenkeel_x509:
    fn { verify(_, _, _, _) }
    enum Error { BadSignature, Invalid(0), NotACa, UnknownIssuer }
}
