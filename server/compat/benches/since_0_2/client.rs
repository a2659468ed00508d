//! What release 0.2.0 added to the API of the client and the protocol.

api! { evenkeel_client:
    use { AlarmAction, AlarmType, Code, CompareOp, DowngradeAction, Duplex, EventType, LeaseKeepAliveStream,
        ObserveStream, PermissionType, Result, SnapshotStreaming, SortOrder, SortTarget, Status, WatchStream }
    impl AlarmMember { member_id(_), alarm(_) }
    impl AlarmOptions { new(), with_member(_, _) }
    impl AlarmResponse { header(_), alarms(_) }
    impl AuthDisableResponse { header(_) }
    impl AuthEnableResponse { header(_) }
    impl AuthStatusResponse { header(_), enabled(_), auth_revision(_) }
    impl CampaignResponse { header(_), leader(_), take_leader(_) }
    impl Client { auth_enable(_), auth_disable(_), auth_status(_), user_add(_, String, String, _), user_get(_, String),
        user_list(_), user_delete(_, String), user_change_password(_, String, String),
        user_grant_role(_, String, String), user_revoke_role(_, String, String), role_add(_, String),
        role_get(_, String), role_list(_), role_delete(_, String), role_grant_permission(_, String, _),
        role_revoke_permission(_, String, Vec<u8>, _), member_list(_), sync_endpoints(_), member_add(_, Vec<String>, _),
        member_remove(_, _), member_update(_, _, Vec<String>), member_promote(_, _), campaign(_, Vec<u8>, Vec<u8>, _),
        proclaim(_, Vec<u8>, _), resign(_, _), leader(_, Vec<u8>), observe(_, Vec<u8>), put(_, Vec<u8>, Vec<u8>, _),
        get(_, Vec<u8>, _), delete(_, Vec<u8>, _), compact(_, _, _), lease_grant(_, _, _), lease_revoke(_, _),
        lease_keep_alive(_, _), lease_time_to_live(_, _, _), leases(_), lock(_, Vec<u8>, _), unlock(_, Vec<u8>),
        status(_), defragment(_), hash(_), hash_kv(_, _), alarm(_, _, _, _), snapshot(_), move_leader(_, _),
        downgrade(_, _, String), session(_, _), session_of(_, _), txn(_, _), watch(_, Vec<u8>, _),
        connect(Vec<String>, _), at(_, _), channel(_), endpoints(_), add_endpoint(_, String),
        remove_endpoint(_, String) }
    impl CompactionOptions { new(), with_physical(_) }
    impl CompactionResponse { header(_) }
    impl Compare { version(Vec<u8>, _, _), create_revision(Vec<u8>, _, _), mod_revision(Vec<u8>, _, _),
        value(Vec<u8>, _, Vec<u8>), lease(Vec<u8>, _, _), with_range(_, Vec<u8>), with_prefix(_) }
    impl ConnectOptions { new(), with_user(_, String, String), with_token(_, String), with_tls(_, _),
        with_timeout(_, _), with_connect_timeout(_, _), with_keep_alive(_, _, _), without_keep_alive(_),
        with_health_check(_, _, _), with_backoff(_, _, _), with_require_leader(_, _), with_gzip(_),
        with_max_decoding_message_size(_, _), with_connector(_, _), with_seed(_, _) }
    trait Connector { connect(_, _) }
    impl DefragmentResponse { header(_) }
    impl DeleteOptions { new(), with_prev_key(_), with_range(_, Vec<u8>), with_prefix(_), with_from_key(_),
        with_all_keys(_) }
    impl DeleteResponse { header(_), deleted(_), prev_kvs(_) }
    impl DowngradeResponse { header(_), version(_) }
    enum Error { InDoubt(0), Refused(0), Unavailable(0) }
    impl Error { status(_), code(_), message(_), may_have_happened(_) }
    impl Event { event_type(_), kv(_), prev_kv(_) }
    impl GetOptions { new(), with_limit(_, _), with_revision(_, _), with_sort(_, _, _), with_serializable(_),
        with_keys_only(_), with_count_only(_), with_min_mod_revision(_, _), with_max_mod_revision(_, _),
        with_min_create_revision(_, _), with_max_create_revision(_, _), with_range(_, Vec<u8>), with_prefix(_),
        with_from_key(_), with_all_keys(_) }
    impl GetResponse { header(_), kvs(_), more(_), count(_), take_kvs(_) }
    impl HashKvResponse { header(_), hash(_), compact_version(_), hash_revision(_) }
    impl HashResponse { header(_), hash(_) }
    impl KeyValue { key(_), value(_), create_revision(_), mod_revision(_), version(_), lease(_), key_str(_),
        value_str(_), into_key_value(_) }
    impl LeaderKey { name(_), key(_), rev(_), lease(_), new(), with_name(_, Vec<u8>), with_key(_, Vec<u8>),
        with_rev(_, _), with_lease(_, _), is_held(_), name_str(_), key_str(_) }
    impl LeaderResponse { header(_), kv(_), take_kv(_) }
    impl LeaseGrantOptions { new(), with_id(_, _) }
    impl LeaseGrantResponse { header(_), id(_), ttl(_) }
    impl LeaseKeepAliveResponse { header(_), id(_), ttl(_) }
    impl LeaseKeeper { id(_), keep_alive(_) }
    impl LeaseLeasesResponse { header(_), leases(_) }
    impl LeaseRevokeResponse { header(_) }
    impl LeaseStatus { id(_) }
    impl LeaseTimeToLiveOptions { new(), with_keys(_) }
    impl LeaseTimeToLiveResponse { header(_), id(_), ttl(_), granted_ttl(_), keys(_) }
    impl LockOptions { new(), with_lease(_, _) }
    impl LockResponse { header(_), key(_), is_held(_) }
    impl Member { id(_), name(_), peer_urls(_), client_urls(_), is_learner(_) }
    impl MemberAddOptions { new(), with_is_learner(_) }
    impl MemberAddResponse { header(_), member(_), member_list(_) }
    impl MemberListResponse { header(_), members(_) }
    impl MemberPromoteResponse { header(_), members(_) }
    impl MemberRemoveResponse { header(_), members(_) }
    impl MemberUpdateResponse { header(_), members(_) }
    impl Messages<evenkeel_client::WatchResponse> { message(_) }
    impl MoveLeaderResponse { header(_) }
    impl Permission { get_type(_), key(_), range_end(_), new(_, Vec<u8>), read(Vec<u8>), write(Vec<u8>),
        read_write(Vec<u8>), with_range_end(_, Vec<u8>), with_prefix(_), with_from_key(_), with_all_keys(_),
        is_prefix(_), is_from_key(_) }
    impl ProclaimOptions { new(), with_leader(_, _) }
    impl ProclaimResponse { header(_) }
    impl PutOptions { new(), with_lease(_, _), with_prev_key(_), with_ignore_value(_), with_ignore_lease(_) }
    impl PutResponse { header(_), prev_key(_), take_prev_key(_) }
    impl ResignOptions { new(), with_leader(_, _) }
    impl ResignResponse { header(_) }
    impl ResponseHeader { cluster_id(_), member_id(_), revision(_), raft_term(_) }
    impl RoleAddResponse { header(_) }
    impl RoleDeleteResponse { header(_) }
    impl RoleGetResponse { header(_), permissions(_) }
    impl RoleGrantPermissionResponse { header(_) }
    impl RoleListResponse { header(_), roles(_) }
    impl RoleRevokePermissionOptions { new(), with_range(_, Vec<u8>), with_prefix(_), with_from_key(_),
        with_all_keys(_), with_range_end(_, Vec<u8>) }
    impl RoleRevokePermissionResponse { header(_) }
    impl Session { lease(_), lost(_), is_lost(_), close(_) }
    impl SnapshotResponse { header(_), blob(_), remaining_bytes(_) }
    impl StatusResponse { header(_), version(_), storage_version(_), db_size(_), raft_used_db_size(_), db_size_quota(_),
        leader(_), raft_index(_), raft_term(_), raft_applied_index(_), errors(_), is_learner(_) }
    impl TlsOptions { new(), ca_certificate(_, Vec<u8>), ca_file(_, String), identity(_, Vec<u8>, Vec<u8>),
        identity_files(_, String, String), domain_name(_, String) }
    impl Txn { new(), when(_, Vec<evenkeel_client::Compare>), and_then(_, Vec<evenkeel_client::TxnOp>),
        or_else(_, Vec<evenkeel_client::TxnOp>) }
    impl TxnOp { put(Vec<u8>, Vec<u8>, _), get(Vec<u8>, _), delete(Vec<u8>, _), txn(_) }
    enum TxnOpResponse { Delete(0), Get(0), Put(0), Txn(0) }
    impl TxnResponse { header(_), succeeded(_), op_responses(_) }
    impl UnlockResponse { header(_) }
    impl UserAddOptions { new(), with_no_pwd(_) }
    impl UserAddResponse { header(_) }
    impl UserChangePasswordResponse { header(_) }
    impl UserDeleteResponse { header(_) }
    impl UserGetResponse { header(_), roles(_) }
    impl UserGrantRoleResponse { header(_) }
    impl UserListResponse { header(_), users(_) }
    impl UserRevokeRoleResponse { header(_) }
    enum WatchFilterType { NoDelete, NoPut }
    impl WatchOptions { new(), with_start_revision(_, _), with_progress_notify(_),
        with_filters(_, Vec<evenkeel_client::WatchFilterType>), with_prev_key(_), with_watch_id(_, _), with_fragment(_),
        with_range(_, Vec<u8>), with_prefix(_), with_from_key(_), with_all_keys(_) }
    impl WatchResponse { header(_), watch_id(_), events(_), canceled(_), cancel_reason(_), compact_revision(_) }
    impl Watcher { watch_id(_), header(_), request_progress(_), cancel(_) }
}
api! { evenkeel_client::raw:
    use { proto }
    impl Call { write(_), read(_), with_leader(_, _), with_timeout(_, _), with_metadata(_, _, String) }
    impl Channel { watch(_, _), balanced(_, _), pinned(_, _), at(_, _), ready(_), endpoints(_), set_endpoints(_, _),
        unary_bytes(_, _, _), stream(_, _) }
    impl Receiver { message_bytes(_) }
    impl Sender { send(_, &String), send_bytes(_, _), finish(_) }
}
api! { evenkeel_proto::etcdserverpb:
    fields InternalRaftRequest { data_format, login }
    fields Login { token_sha256, given_at_seconds }
    fields RequestHeader { by_member }
}
api! { evenkeel_proto::peer:
    use { StateComes }
    fields Condition { data, damaged }
    fields DataHash { index, hash }
    fields QueryAnswer { data_format, true_cluster_version }
    fields StateWanted { index }
    fields ValuesGiven { values }
    fields ValuesWanted { versions }
    fields Versions { data_format, compare }
    fields VersionsTold { last_index, data_format, condition }
}
api! { evenkeel_proto::peer::answer: variants Answer { ValuesGiven(0), StateComes(0) } }
api! { evenkeel_proto::peer::ask: variants Question { ValuesWanted(0), StateWanted(0) } }
api! { evenkeel_proto::peer::values_wanted: fields Version { key, revision } }
api! { evenkeel_proto::store:
    fields Auth { enabled, revision, users, roles }
    fields User { user, added_at, logins_from }
}
api! { evenkeel_proto::store::membership_change: variants Change { ForceNew(0) } }
