//! What release 0.2.0 added to the API of the server and its core crates.

api! { evenkeel:
    enum ServeError { Config(0), Damaged(0), Data(0), Listen(0), Refused(0) }
    impl Server { inspector(_), drain_timeout(_), pulses(_) }
}
api! { evenkeel::config:
    use { DEFAULT_PEER_URL, REVISIONS_INTERVAL }
    fields Config { listen_client_http_urls, cors, host_whitelist, client_tls, peer_tls, auth, backup_slice_versions,
        auto_compaction, checks, capacity, warning_unary_request_duration, extensive_metrics, feature_gates, limits }
    impl Config { watch_fragment_limit(_) }
    enum Keep { Revisions(count, every), Time(0) }
    impl Keep { mode(_) }
    struct WatchLimits { batch, keys_per_turn, large_slices, log_events, slice_events }
    impl WatchLimits { USUAL }
}
api! { evenkeel::config::auth:
    use { BCRYPT_COST, TOKEN_TTL }
    struct AuthConfig { bcrypt_cost, by_certificate, token_ttl, tokens }
    struct JwtKeys { method, private, public }
    enum Tokens { Jwt(0), None, Simple }
}
api! { evenkeel::config::care:
    struct Capacity { bytes_in_flight, bytes_per_connection, calls_in_flight, calls_per_connection, client_connections,
        leases, long_reads, watch_streams, watchers, watchers_per_stream }
    impl Capacity { USUAL }
    struct Checks { after_compaction, at_start, every, rejoin, repair }
    impl Checks { USUAL, NONE }
}
api! { evenkeel::config::encoding: fn { decoded(_) } }
api! { evenkeel::config::limits:
    struct Limit { about, least, name, usual }
    fields Limits { append_bytes, inflight_appends, inflight_bytes, uncommitted_bytes, committed_bytes, read_indexes,
        inputs, input_bytes, inbox, inbox_bytes, burst, log_queue, group_commit, group_commit_bytes, apply_queue,
        unapplied_bytes, apply_backlog, swept_versions, whole_list_bytes, waiting_reads, parked, parked_bytes,
        open_asks, stream_renewals, lease_look, revoked_per_look, revoking, lease_checkpoints, snapshot_pieces,
        snapshot_bytes, snapshot_store_bytes, retained_bytes, collect_look, collect_slack, collect_segments,
        collect_values, mended_values, healthy_for, promote_look, version_look, disk_patience, following_patience }
    impl Limits { USUAL, all(), set(_, _, _), check(_) }
}
api! { evenkeel::config::tls:
    enum Allowed { Any, CommonNames(0), Hosts(0) }
    struct KeyFiles { cert, key }
    struct TlsConfig { allowed, checks_address, cipher_suites, client_cert_auth, client_identity, crl_file, identity,
        self_signed_years, trusted_ca_file, versions }
    impl TlsConfig { of(_) }
    enum TlsVersion { V1_2, V1_3 }
}
api! { evenkeel::env:
    fn { block_in_place(_, _, fn()) }
    struct Accepted { io, name }
    trait Clock { block_in_place(_, _) }
    struct Env { clock, disk, network, observer, secrets, seed }
    variants Event { Booted(hard_state, last_index, last_term, applied, revision, state_hash, storage, release, log),
        Applied(index, term, revision, state_hash, request, lease_revoked, changes),
        StateRepaired(index, revision, state_hash), Repaired, UsersChanged(index, revision, request),
        RenewalAsked(lease), RenewalAnswered(lease), Compacting(revision, keep) }
    struct Ids { cluster, member }
    trait Network { resolve(_, _), listen(_, _), connector(_) }
}
api! { evenkeel::env::address:
    fn { are_known(_, _), canonical(_), canonical_all(_), lead_to_the_same(_, _, _), overlap(_, _), same(_, _) }
}
api! { evenkeel::env::clock: impl RealClock { new() } }
api! { evenkeel::env::files:
    use { Seat }
    fn { of_this_process(), raise_limit() }
    impl Files { new(_), allow_clients(_, _), question(_), tell_full(_, _), tell_refused(_, _) }
    enum Guests { Clients, Members, Operators }
    enum OutOfFiles { Process, System }
    impl OutOfFiles { of(_) }
}
api! { evenkeel::env::patient_disk: impl PatientDisk { new(_) } }
api! { evenkeel::env::pulse:
    impl Pulse { steady(_), name(_), look(_), follow(_, std::future::Ready<()>) }
    struct Sign { has_work, thread, turns }
}
api! { evenkeel::env::queue:
    use { queue }
    struct Limits { bytes, items }
    impl Limits { has_room(_, _, _, _) }
    impl Receiver<evenkeel::env::Inbound> { recv(_), is_empty(_), try_recv(_) }
    impl Sender<evenkeel::env::Inbound> { try_send(_, _), send(_, _), held_bytes(_) }
    trait Weigh { weight_bytes(_) }
}
api! { evenkeel::env::secrets:
    use { Password }
    impl RealSecrets { open(_) }
    trait Secrets { random(_), hash(_, _), matches(_, _, _), hashes_at_once(_), sign(_, _), has_signed(_, _, _) }
}
api! { evenkeel::error:
    use { ServeError }
    variants RequestError { PasswordTooLong, VerifyOnly, PasswordEmpty, BadPasswordHash, AuthTurnedOn,
        TooManyWatchStreams, TooManyLeases, MemberDamaged, AuthTooLarge }
    impl RequestError { is_about_the_caller(_) }
}
api! { evenkeel::ports:
    fn { bind(_, _) }
    enum BindError { Socket(url, flag, error), Tls(0) }
    impl Listeners { serve_metrics(_, _), serve(_, _, _) }
}
api! { evenkeel::ports::dial: fn { dial(_, _, fn(_) -> _) } }
api! { evenkeel::ports::peers: impl RealNetwork { bind(_), addresses(_), show(_, _), stop(_) } }
api! { evenkeel::ports::socket:
    use { BindError, Stream }
    fields Port { takes_plain, tls }
    impl Port { bind_all(_, _, _, _), address(_), accept(_) }
}
api! { evenkeel::ports::tls: impl Tls { open(_, _), accept(_, _, _), connect(_, _, _) } }
api! { evenkeel::release:
    use { EVENKEEL, TooLow }
    fn { admit(_, _, _), follow(_, _) }
    struct NotAVersion {}
    enum Release { V3_5, V3_6, V3_7 }
    impl Release { ALL, NEWEST, minor(_), cluster(_), server(_), below(_), turned_on_by(_), version(_) }
    struct Version { major, minor }
    impl Version { LOWEST }
}
api! { evenkeel::service: impl Inspector { standing(_), writes_checkpoint(_) } }
api! { evenkeel::service::inspect:
    use { Inspector }
    trait Inspect { metrics(_), facts(_), read(_, _), draining(_) }
}
api! { evenkeel_allocator:
    fn { give_back(), recycle() }
    struct Allocator {}
}
api! { evenkeel_auth:
    use { BYTES_MAX, ROOT }
    enum Access { Read, ReadWrite, Write }
    impl Auth { authorise(_, _, _, _), apply(_, _), restore(_, _, Vec<_>, Vec<_>), is_enabled(_), revision(_),
        user(_, _), role(_, _), users(_), roles(_) }
    enum Caller { BadToken, Member, Nobody, User(0, 1) }
    enum Change { AddRole(name), AddUser(name, hash), ChangePassword(name, hash), DeleteRole(name), DeleteUser(name),
        Disable, Enable, GrantPermission(role, permission), GrantRole(user, role), RevokePermission(role, keys),
        RevokeRole(user, role) }
    enum Error { Denied, EmptyRange, InvalidToken, NoRootRole, NoRootUser, OldRevision, PermissionNotGranted, RoleEmpty,
        RoleExists, RoleNotFound, RoleNotGranted, RootIsNeeded, TooLarge, UserEmpty, UserExists, UserNotFound }
    struct Keys { key, range_end }
    impl Keys { one(_) }
    trait Leases { key_from(_, _, _), all(_, _) }
    struct NoLeases {}
    enum Operation { Admin, All(0), Named, Open, Read(0), ShowLease(0), ShowLeases, ShowRole(0), ShowUser(0),
        UseLease(0), Write(0) }
    struct Permission { access, key, range_end }
    impl Permission { keys(_) }
    enum Proof { Certificate, Login(0), Signed(0), Watching(0) }
    impl Role { new(_), permissions(_) }
    struct User { added_at, hash, logins_from, roles }
}
api! { evenkeel_http2:
    use { PREFACE }
    impl Connection { go_away(_, _), is_done(_), next_tick(_), tick(_, _), receive(_, _, _), wants_input(_),
        grant(_, _, _), open(_, _, _), send_headers(_, _, _, _), send_data(_, _, _, _), send_slice(_, _, _),
        reset(_, _, _), queued(_, _), queued_in_all(_), next_drained(_), output(_), sent(_, _), server(_, _),
        client(_, _), headers(_), streams(_), is_open(_, _) }
    enum Error { Compression, ContinuationFlood, EmptyFrameFlood, HeaderFlood, HeadersTooLarge, PingFlood, PingTimeout,
        Preface, PrefaceTimeout, Protocol(0, 1), ResetFlood, SettingsFlood, Stalled, StreamErrorFlood }
    impl Error { NAMES, name(_), code(_) }
    enum ErrorCode { Cancel, CompressionError, ConnectError, EnhanceYourCalm, FlowControlError, FrameSizeError,
        Http11Required, InadequateSecurity, InternalError, NoError, ProtocolError, RefusedStream, SettingsTimeout,
        StreamClosed }
    enum Event { Data(stream, data, end), GoAway(code), Headers(stream, end), Reset(stream, code), Settings }
    impl Headers { get(_, _), iter(_), size(_) }
    struct Limits { connection_window, empty_frames, flood_period, frame_bytes, go_away_timeout, hasty_resets,
        header_list_bytes, inflated_header_bytes, ping_interval, ping_timeout, pings, preface_timeout, settings,
        small_continuations, stall_bytes, stall_timeout, stream_errors, stream_window, streams }
    enum OpenError { Busy, Closed, TooLarge }
    struct StreamId { 0 }
}
api! { evenkeel_http2::grpc:
    fn { decode_text(_), encode_text(_), format_timeout(_), gzip(_), parse_timeout(_), prefix(_, _) }
    impl Deframer { new(_, _), push(_, _), next_message(_), buffered(_), missing(_) }
    struct Refusal { code, message }
}
api! { evenkeel_mvcc:
    use { FETCHED_KEYS_MAX }
    impl Batch { is_shared_with(_, _) }
    impl BatchRevision { places(_) }
    impl ByRevision { new(_, _), is_done(_), take(_), look(_, _, _) }
    impl Lease { key_from(_, _) }
    impl List { rows(_), count(_, _) }
    struct Outcome { events, result, revision }
    impl RangeQuery { is_list(_), needs_all(_) }
    impl Row { borrowed(_) }
    impl Slots<u64> { insert(_, _), remove(_, _), get(_, _), get_mut(_, _), iter(_), iter_mut(_), len(_), is_empty(_) }
    impl Store { is_swept(_), sweep(_, _), borrowed_versions(_), each_value(_, fn(_)), list(_, _), range_bytes(_, _),
        fetch(_, _), memory_bytes(_) }
    impl VersionRow<&evenkeel_mvcc::Key> { owned(_) }
    impl Watchers { create_for(_, _, _), peek(_, _, _, _), caught_up(_, _), owner(_, _), ids(_), ring_bytes(_) }
}
api! { evenkeel_raft:
    enum Candidacy { Reluctant, Unable, Willing }
    enum Input { Applied(index), Campaign, Compact(upto), Message(from, message), Persisted(write), Read(context),
        Resign(to), SnapshotDone(peer), Suspect(peer), Tick, Transfer(to), Unreachable(peer) }
    variants Mutant { RenewalKeepsRemaining, WindowKeepsBytes, CheckpointHalfJoint, LearnerAnswers, AuthNotAtApply,
        WatchOutlivesRight, BackupPassedByCompaction, BackupWithoutDeletions, AuthCacheStale, ClientStaysOnPartitioned,
        ClientKeepsBlackHole, ClientWatchHangs, ClientRepeatsWrite }
    impl Raft { set_candidacy(_, _) }
}
api! { evenkeel_storage:
    use { OPEN_SEGMENTS_MAX, Reading }
    fn { is_out_of_space(_) }
    struct CheckpointHeader { format, identity, start }
    trait File { read(_, _, _) }
    impl Gathered { get(_, _), into_values(_) }
    impl InMemory { get(_, _) }
    enum Purpose { Apply, List, PassOn, Serve, Verify }
    enum ReadFor { All, One }
    impl ValueLog { in_memory(_), read(_, _, _), gather(_, _, _), cached_bytes(_), clear_cache_if_unused(_) }
    impl Wal { is_freeing(_), freed(_), leave_segment(_), is_short(_), is_low(_), seek_room(_), give_room(_) }
    enum WalError { Damaged(file, offset, what), Exists, Foreign(file, what), Gap(checkpoint, first),
        Io(file, doing, source), MissingSegment(file), NoRoom(file, source), NotEmpty(file), OtherFormat(file),
        Poisoned(cause), TooLarge(bytes) }
    struct Wanted { crc, place }
}
api! { evenkeel_storage::bbolt:
    fields Bucket { name }
    impl Layout { bytes(_) }
    enum ReadError { CutShort(has, needs), Damaged(0, 1), Io(0), NoDatabase }
    impl Reader { open(_), size(_), buckets(_), rows(_, _) }
    impl Rows { next_row(_) }
    trait Source { size(_), read(_, _, _) }
    impl Writer { new(_), put(_, _, _), close_bucket(_, _), finish(_), take(_) }
}
api! { evenkeel_storage::checkpoint:
    use { FORMAT_MAX }
    enum CheckpointError { Damaged(file, offset, what), Foreign(file, what), Io(file, doing, source),
        OtherFormat(file) }
}
api! { evenkeel_storage::disk: use { ReadFor, Reading } }
api! { evenkeel_storage::real:
    enum LogDirError { AddedLater(inside, wanted), Refused(0) }
    impl RealDisk { place_log(_, _) }
}
api! { evenkeel_storage::value_log: use { Gathered, InMemory, OPEN_SEGMENTS_MAX, Purpose, Wanted } }
api! { evenkeel_storage::wal: use { is_out_of_space } }
