//! What release 0.2.0 added to the API of the testbed.

api! { evenkeel_check:
    impl MemberId { ANY }
    variants Observation { Users(0), Restored(member, found), StateFound(member, index, revision, hash),
        Compacting(member, revision, age_nanos), RenewalAsked(member, lease), RenewalAnswered(member, lease),
        LeaseExpired(member, lease) }
}
api! { evenkeel_check::access:
    use { NAME }
    impl Access { new(_), told(_, _, _, _), forgot(_, _, _), applied(_, _, _, _), returned(_, _, _, _, _) }
    variants Change { Enable, Disable, Password(user, password), DeleteUser(user), Role(user, role, has),
        DeleteRole(role), Permission(role, keys, rights) }
    struct Login { during, good_until, password, user }
    enum Right { Read, Write }
    variants Told { Changed(0, 1, 2), Calls(0, 1, 2, 3), LoggedIn(0, 1), Saw(0, 1, 2) }
}
api! { evenkeel_check::backup:
    use { NAME, Shown }
    impl Backups { restored(_, _, _, _), settle(_, _, _), finish(_, _, _) }
}
api! { evenkeel_check::history:
    enum Refusal { Compacted, Denied, FutureRevision, Invalid, LeaseExists, LeaseNotFound, NoSpace, NotAllowed,
        NotLoggedIn, NotTaken, Overloaded }
}
api! { evenkeel_check::lease:
    impl Leases { renewal_asked(_, _, _, _), renewal_answered(_, _, _), renewals_void(_, _), renewals_forgotten(_, _),
        taken_for_expired(_, _, _, _) }
}
api! { evenkeel_check::linearizable: impl Linearizable { compacting(_, _, _, _, _) } }
api! { evenkeel_check::state_hash: impl StateHash { holds(_, _, _, _, _, _) } }
api! { evenkeel_disk_model:
    use { Ticket }
    enum Choice { Error, Keep, Name, Op, Prefix, Read, Rot, Sync, Tear }
    trait Choices { below(_, _, _), chance(_, _, _), within(_, _, _), keeps_sector(_) }
    struct Counters { dir_syncs, errors, read_bytes, reads, silent_faults, syncs, writes, written_bytes }
    enum Crash { Kill, PowerLoss(0) }
    struct CrashReport { kept, pending, torn }
    fields Faults { slow_sync, slow_read, slow_name, write_error, sync_error, full, stuck, lying_sync, fuse, misdirect,
        rot }
    impl Handle { is_same_file(_, _) }
    impl Image { len(_), is_empty(_), read(_, _, _), write(_, _, _), share(_, _, _), set_len(_, _), same(_, _, _),
        used_len(_), resident_bytes(_) }
    enum Keep { Drawn, Everything, Nothing, Prefix, Subset }
    struct Pace { name, read, sync }
    impl Pace { of_syncs(_) }
    impl Seeded { new(_) }
    impl Store { create_dir_all(_, _, _), list(_, _, _), open(_, _, _, _), share(_, _), read_time(_, _), name_time(_),
        peek(_, _, _, _), close(_, _), rename(_, _, _, _), remove(_, _, _), len(_, _), read(_, _, _, _),
        write(_, _, _, _), set_len(_, _, _), crash(_, _, _), new(_, _), choose_by(_, _), epoch(_), faults(_),
        set_faults(_, _, fn(&mut _)), limit_files(_, _), counters(_), files(_), used_len(_, _),
        is_durable(_, _, _, _, _), rot(_, _, _, _), copy(_), put_back(_), damage(_, fn(_) -> _), wipe(_),
        begin_sync(_, _, _), begin_sync_dir(_, _, _, _), poll_sync(_, _, _) }
    enum SyncState { Done(0), Wait(0) }
}
api! { evenkeel_scenario:
    variants Action { CutClients(0), SlowClients(0), ResetClients(0), Users(0), Backup(0) }
    impl Action { goes_on(_) }
    fields Cluster { auto_compaction, auto_compaction_revisions, corrupt_check, auth_token, auth_token_ttl, limits }
    impl Limits { iter(_), each_without_one(_), check(_, _, _) }
    impl Monitor { needs_the_end(_) }
    impl Nanos { rounded(_) }
    enum Outcome { Counts(0), Held, Seen(0), Undecided(0), Untested(0), Vacuous, Violated(0) }
    impl Resolved { mentions(_, _) }
    impl Scenario { check_limits(_, _) }
    enum Selector { All, Any, Bound(0), Follower, Followers, Leader, Minority, Node(0), Others, Random(0),
        RandomFollower, SelfNode, Several(0) }
    impl Value { rounded(_) }
}
api! { evenkeel_scenario::client:
    fields ClientKnobs { balanced, lease_hedge, watch_pause, user }
    fields ClientKnobsSpec { balanced, lease_hedge, watch_pause, user }
}
api! { evenkeel_scenario::cluster:
    fields ClusterSpec { auto_compaction, auto_compaction_revisions, corrupt_check, auth_token, auth_token_ttl, limits }
    fields Disk { read, names, files }
    fields DiskSpec { read, names, files }
    variants Tokens { Simple, Jwt }
}
api! { evenkeel_scenario::expr::eval:
    fn { quantified(_, _, _, _, _), values_during(_, _, _, _) }
    enum Quantity { Each, One }
}
api! { evenkeel_scenario::limits: use { Limits } }
api! { evenkeel_scenario::registry:
    fn { property_values(_) }
    struct EventDoc { alias_of, at_node, doc, lasts, name, of_step, positional, tests }
    struct ProbeDoc { args, doc, kind, name, tests, values, windowed }
}
api! { evenkeel_scenario::verb:
    variants ActionSpec { CutClients(0), SlowClients(0), ResetClients(0), Users(0), Backup(0) }
    fields Backup { node }
    impl Backup { defaults(), literals(_), keys() }
    fields BackupSpec { node }
    impl BackupSpec { copy_key(_, _, _) }
    fields CutClients { node, way, hold }
    impl CutClients { defaults(), literals(_), keys() }
    fields CutClientsSpec { node, way, hold }
    impl CutClientsSpec { copy_key(_, _, _) }
    fields DiskStep { read, names, damaged, copied, put_back }
    fields DiskStepSpec { read, names, damaged, copied, put_back }
    fields Mark { hold }
    fields MarkSpec { hold }
    fields Member { start }
    fields MemberSpec { start }
    fields ResetClients { node, hold }
    impl ResetClients { defaults(), literals(_), keys() }
    fields ResetClientsSpec { node, hold }
    impl ResetClientsSpec { copy_key(_, _, _) }
    fields SlowClients { node, way, add, hold }
    impl SlowClients { defaults(), literals(_), keys() }
    fields SlowClientsSpec { node, way, add, hold }
    impl SlowClientsSpec { copy_key(_, _, _) }
    fields Users { hold, gap }
    impl Users { defaults(), literals(_), keys() }
    fields UsersSpec { hold, gap }
    impl UsersSpec { copy_key(_, _, _) }
    variants Way { Both, Requests, Answers }
}
