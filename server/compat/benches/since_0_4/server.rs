//! What release 0.4.0 added to the API of the server and its core crates.

api! { evenkeel:
    use { Inspect }
    impl Inspector { relays_to(_, _), lacks_incarnation(_) }
}
api! { evenkeel::config: fields Config { read_cache_bytes, force_new_cluster_unchecked } }
api! { evenkeel::config::limits: use { MAX_REQUEST_BYTES } }
api! { evenkeel::env: trait Network { members_page(_, _), is_contacted(_) } }
api! { evenkeel::env::address: fn { resolve_to_same(_, _, _) } }
api! { evenkeel::env::real::files: impl FdBudget { warn_limit_reached(_, _), warn_open_failed(_, _) } }
api! { evenkeel::metrics: fields Metrics { incarnation_mismatches } }
api! { evenkeel_disk_model:
    impl Store { images(_), set_images(_, _) }
    impl Tree { die_after(_, _), end_process(_), lose_power(_, _), sync_all(_), set_free_bytes(_, _), image(_, _),
        put(_, _, _) }
}
api! { evenkeel_http2: impl Connection { peer_streams_max(_) } }
api! { evenkeel_mvcc:
    use { LEAF_DEFAULT }
    fn { lower_leaf_max(_) }
    impl Patch { new(_, _), lease(_, _), version(_, _), finish(_) }
    impl Store { versions_after(_, _), set_keys_only_has_leases(_, _) }
}
api! { evenkeel_raft:
    variants Mutant { OpenAtEveryRelease, CopySharesWal, MovedWalNotFound, EmptyDirectoryTakesWal,
        ForeignDirectoryTakesWal, OutdatedWalAdopted, BootstrapsBesideData, ImportFlagBootstraps, ImportsWithoutFlag,
        ImportNotResumed, StagingNotSynced, PreparedNotVerified, ImportTrustsMemberList, ImportDropsBump, StaleBackup,
        CheckpointNotCorrected, JoinNotForwarded, IncarnationIgnored, OnlyOriginCompared, NoncesNotStored,
        RestoreOriginOmitsData, OnlyLeaderlessAsks, AnyMismatchStops, ForceIgnoresLeader, BootstrapIgnoresOtherCluster,
        BootstrapIgnoresCallers, CopyRunsAsMember, LogSamplesIgnored, CheckpointNameNotSynced, RejoinExitsWhenFull,
        EndFileTrusted, JoinQueryNotRepeated, BootstrapAwaitsAllPeers, SuccessorNeedsNoLeader, MinorityRulesOutStart,
        UnnamedVoterNotReplaced, LossAwaitsUnsynced, LossAwaitsUnstarted, LossAwaitsLearner, LossAwaitsReplaced,
        LossAwaitsWiped, LossKeepsDeadLeader, NewVoterInactive, StartNotPassedOn, CollectIgnoresPadding,
        CollectUsesVoteReserve, EarlyRenewalIgnored, ExitBlamesTransferee, MemberIdBySecond, SnapshotRetriedLate,
        SnapshotIgnoresRoute, CorruptLeaderRetriesLate, StallCountsAsFull, TokenCheckNotRetried, CopyCannotFinishImport,
        Http1ClosesUnannounced, WebSocketMaskRestarts, GatewayDropsNextRequest, LeaderApplyUnlimited,
        UnsentResponseUncounted, LaneGivesUp, LanesOutliveLink, CheckpointTermIgnored, TermMetricLate,
        WatchKeepsOldToken, BackupOutsidePool, SnapshotSkipsSharedValue, CacheKeepsOldBytes, DeltaIgnoresCompaction,
        ChangesOmitRevocation, AgentSkipsFailedUpload, RetentionDropsBase, UndoWithoutGuard, ProxyLoginNotRepeated }
}
api! { evenkeel_storage:
    impl CheckpointReader { corrected_blocks(_) }
    trait File { write_both_and_sync(_, _, _), reserve_and_sync(_, _, _) }
}
api! { evenkeel_storage::checkpoint:
    use { DELTA_SUFFIX }
    fn { deltas(_), mark_deltas(_), may_have_stale_deltas(_), open_delta(_, _, _), retain_deltas(_, _, _) }
    impl Sealed { publish_delta(_) }
}
api! { evenkeel_storage::file_system:
    use { LOCK_FILE }
    trait FileSystem { metadata(_, _), resolve(_, _), list(_, _), read(_, _, _), read_link(_, _), create(_, _),
        create_dir_all(_, _), symlink(_, _, _), rename(_, _, _), exchange(_, _, _), remove(_, _), sync(_, _),
        open_unsynced(_, _), free_bytes(_, _), is_mount_point(_, _), give_to_owner(_, _, _) }
    fields Metadata { is_dir, is_file, device, inode, created_nanos, links }
    trait NewFile { write_at(_, _, _), preallocate(_, _), sync(_) }
}
api! { evenkeel_storage::real:
    use { FILE_SYSTEM }
    impl RealDisk { place_wal(_, _) }
    impl ScratchDisk { open(_), unnamed_file(_), flush(_) }
}
api! { evenkeel_storage::wal: impl Survey { is_superseded(_) } }
api! { evenkeel_storage::wal_dir:
    use { GUARD_FILE, LogDirError, OWNER_FILE, claim, place }
    fn { check_not_shared(_, _, _), has_segments(_, _) }
    fields Placement { wal_dir, peer_urls, forces_new_cluster, mutants }
    impl Placement { at(_) }
}
api! { evenkeel_x509: fn { is_signed_by(_, _), verify_path(_, _, _, _) } }
