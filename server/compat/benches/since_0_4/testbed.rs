//! What release 0.4.0 added to the API of the testbed.

api! { evenkeel_check: impl Checkers { note_older_build(_), track_losses(_), note_loss(_, _) } }
api! { evenkeel_check::program:
    use { PRESENT, STALLED, WARNINGS }
    fn { findings(_, _), has_written(_) }
    impl Finding { may_end_with_lease(_, _) }
    fields Findings { failures, warnings, notes, sometimes }
    impl Store { restore(_, _, _, _) }
}
api! { evenkeel_scenario:
    variants Action { Archive(0), Operate(0) }
    struct Bound { name, many }
    fields Cluster { build, transport }
    impl Resolved { needs_previous_build(_), build_conflict(_) }
}
api! { evenkeel_scenario::client:
    fields ClientKnobs { gateway }
    fields ClientKnobsSpec { gateway }
    variants GatewayProtocol { Http, WebSocket }
}
api! { evenkeel_scenario::cluster:
    variants Build { Current, Previous, Either }
    fields ClusterSpec { build, transport }
    variants Transport { Messages, Connections }
}
api! { evenkeel_scenario::verb:
    variants ActionSpec { Archive(0), Operate(0) }
    fields Archive { hold, retention }
    impl Archive { defaults(), literals(_), keys() }
    fields ArchiveSpec { hold, retention }
    impl ArchiveSpec { copy_key(_, _, _) }
    variants Corruption { Checkpoint }
    variants Liveness { LastingFaults, MinorityLoss, Relayed }
    impl Liveness { PHASE_MAX, CHECK_MAX }
    fields LoseResponse { responses, executed }
    fields LoseResponseSpec { responses, executed }
    fields Operate { action, machine, count, etcdutl, five, wait }
    impl Operate { defaults(), literals(_), keys() }
    fields OperateSpec { action, machine, count, etcdutl, five, wait }
    impl OperateSpec { copy_key(_, _, _) }
    variants OperatorAction { Stop, Start, Reboot, Isolate, Degrade, Heal, Backup, Restore, RestoreAnyFile,
        RestoreSubset, Force, ForceUnchecked, EmptyDirectory, OldDirectory, CopiedDirectory, RollBack, Replace, Add,
        Rehearse, Resume }
    fields Quiesce { liveness }
    fields QuiesceSpec { liveness }
    fields Restart { build }
    fields RestartSpec { build }
}
api! { evenkeel_test: impl Sim { allow(_, _, _), deny(_, _, _) } }
