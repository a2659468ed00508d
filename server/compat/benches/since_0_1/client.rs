//! What release 0.1.0 added to the API of the client and the protocol.

api! { evenkeel_proto: use { DESCRIPTORS } }
api! { evenkeel_proto::authpb:
    fields Permission { perm_type, key, range_end }
    fields Role { name, key_permission }
    fields User { name, password, roles, options }
    fields UserAddOptions { no_password }
}
api! { evenkeel_proto::authpb::permission: variants Type { Read, Write, Readwrite } }
api! { evenkeel_proto::etcdserverpb:
    use { AuthDisableRequest, AuthEnableRequest, AuthRoleListRequest, AuthStatusRequest, AuthUserListRequest,
        DefragmentRequest, EmptyResponse, HashRequest, LeaseLeasesRequest, SnapshotRequest, StatusRequest,
        WatchProgressRequest }
    fields AlarmMember { member_id, alarm }
    fields AlarmRequest { action, member_id, alarm }
    fields AlarmResponse { header, alarms }
    variants AlarmType { None, Nospace, Corrupt }
    fields AuthDisableResponse { header }
    fields AuthEnableResponse { header }
    fields AuthRoleAddRequest { name }
    fields AuthRoleAddResponse { header }
    fields AuthRoleDeleteRequest { role }
    fields AuthRoleDeleteResponse { header }
    fields AuthRoleGetRequest { role }
    fields AuthRoleGetResponse { header, perm }
    fields AuthRoleGrantPermissionRequest { name, perm }
    fields AuthRoleGrantPermissionResponse { header }
    fields AuthRoleListResponse { header, roles }
    fields AuthRoleRevokePermissionRequest { role, key, range_end }
    fields AuthRoleRevokePermissionResponse { header }
    fields AuthStatusResponse { header, enabled, auth_revision }
    fields AuthUserAddRequest { name, password, options, hashed_password }
    fields AuthUserAddResponse { header }
    fields AuthUserChangePasswordRequest { name, password, hashed_password }
    fields AuthUserChangePasswordResponse { header }
    fields AuthUserDeleteRequest { name }
    fields AuthUserDeleteResponse { header }
    fields AuthUserGetRequest { name }
    fields AuthUserGetResponse { header, roles }
    fields AuthUserGrantRoleRequest { user, role }
    fields AuthUserGrantRoleResponse { header }
    fields AuthUserListResponse { header, users }
    fields AuthUserRevokeRoleRequest { name, role }
    fields AuthUserRevokeRoleResponse { header }
    fields AuthenticateRequest { name, password }
    fields AuthenticateResponse { header, token }
    fields CompactionRequest { revision, physical }
    fields CompactionResponse { header }
    fields Compare { result, target, key, target_union, range_end }
    fields DefragmentResponse { header }
    fields DeleteRangeRequest { key, range_end, prev_kv }
    fields DeleteRangeResponse { header, deleted, prev_kvs }
    fields DowngradeInfo { enabled, target_version }
    fields DowngradeRequest { action, version }
    fields DowngradeResponse { header, version }
    fields DowngradeVersionTestRequest { ver }
    fields HashKvRequest { revision }
    fields HashKvResponse { header, hash, compact_revision, hash_revision }
    fields HashResponse { header, hash }
    fields InternalAuthenticateRequest { name, password, simple_token }
    fields InternalRaftRequest { header, id, range, put, delete_range, txn, compaction, lease_grant, lease_revoke,
        alarm, lease_checkpoint, auth_enable, auth_disable, authenticate, auth_status, auth_user_add, auth_user_delete,
        auth_user_get, auth_user_change_password, auth_user_grant_role, auth_user_revoke_role, auth_user_list,
        auth_role_list, auth_role_add, auth_role_delete, auth_role_get, auth_role_grant_permission,
        auth_role_revoke_permission, cluster_version_set, cluster_member_attr_set, downgrade_info_set,
        downgrade_version_test, lease_granted_at }
    fields LeaseCheckpoint { id, remaining_ttl, granted_at }
    fields LeaseCheckpointRequest { checkpoints }
    fields LeaseCheckpointResponse { header }
    fields LeaseGrantRequest { ttl, id }
    fields LeaseGrantResponse { header, id, ttl, error }
    fields LeaseKeepAliveRequest { id }
    fields LeaseKeepAliveResponse { header, id, ttl }
    fields LeaseLeasesResponse { header, leases }
    fields LeaseRevokeRequest { id }
    fields LeaseRevokeResponse { header }
    fields LeaseStatus { id }
    fields LeaseTimeToLiveRequest { id, keys }
    fields LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys }
    fields Member { id, name, peer_urls, client_urls, is_learner }
    fields MemberAddRequest { peer_urls, is_learner }
    fields MemberAddResponse { header, member, members }
    fields MemberListRequest { linearizable }
    fields MemberListResponse { header, members }
    fields MemberPromoteRequest { id }
    fields MemberPromoteResponse { header, members }
    fields MemberRemoveRequest { id }
    fields MemberRemoveResponse { header, members }
    fields MemberUpdateRequest { id, peer_urls }
    fields MemberUpdateResponse { header, members }
    fields MoveLeaderRequest { target_id }
    fields MoveLeaderResponse { header }
    fields PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
    fields PutResponse { header, prev_kv }
    fields RangeRequest { key, range_end, limit, revision, sort_order, sort_target, serializable, keys_only, count_only,
        min_mod_revision, max_mod_revision, min_create_revision, max_create_revision }
    fields RangeResponse { header, kvs, more, count }
    fields RangeStreamResponse { range_response }
    fields RequestHeader { id, username, auth_revision, requester_member_id }
    fields RequestOp { request }
    fields ResponseHeader { cluster_id, member_id, revision, raft_term }
    fields ResponseOp { response }
    fields SnapshotResponse { header, remaining_bytes, blob, version }
    fields StatusResponse { header, version, db_size, leader, raft_index, raft_term, raft_applied_index, errors,
        db_size_in_use, is_learner, storage_version, db_size_quota, downgrade_info }
    fields TxnRequest { compare, success, failure }
    fields TxnResponse { header, succeeded, responses }
    fields WatchCancelRequest { watch_id }
    fields WatchCreateRequest { key, range_end, start_revision, progress_notify, filters, prev_kv, watch_id, fragment }
    fields WatchRequest { request_union }
    fields WatchResponse { header, watch_id, created, canceled, compact_revision, cancel_reason, fragment, events }
}
api! { evenkeel_proto::etcdserverpb::alarm_request: variants AlarmAction { Get, Activate, Deactivate } }
api! { evenkeel_proto::etcdserverpb::auth_client: use { AuthClient } }
api! { evenkeel_proto::etcdserverpb::auth_server: use { Auth, AuthServer } }
api! { evenkeel_proto::etcdserverpb::cluster_client: use { ClusterClient } }
api! { evenkeel_proto::etcdserverpb::cluster_server: use { Cluster, ClusterServer } }
api! { evenkeel_proto::etcdserverpb::compare:
    variants CompareResult { Equal, Greater, Less, NotEqual }
    variants CompareTarget { Version, Create, Mod, Value, Lease }
    variants TargetUnion { Version(0), CreateRevision(0), ModRevision(0), Value(0), Lease(0) }
}
api! { evenkeel_proto::etcdserverpb::downgrade_request: variants DowngradeAction { Validate, Enable, Cancel } }
api! { evenkeel_proto::etcdserverpb::kv_client: use { KvClient } }
api! { evenkeel_proto::etcdserverpb::kv_server: use { Kv, KvServer } }
api! { evenkeel_proto::etcdserverpb::lease_client: use { LeaseClient } }
api! { evenkeel_proto::etcdserverpb::lease_server: use { Lease, LeaseServer } }
api! { evenkeel_proto::etcdserverpb::maintenance_client: use { MaintenanceClient } }
api! { evenkeel_proto::etcdserverpb::maintenance_server: use { Maintenance, MaintenanceServer } }
api! { evenkeel_proto::etcdserverpb::range_request:
    variants SortOrder { None, Ascend, Descend }
    variants SortTarget { Key, Version, Create, Mod, Value }
}
api! { evenkeel_proto::etcdserverpb::request_op:
    variants Request { RequestRange(0), RequestPut(0), RequestDeleteRange(0), RequestTxn(0) }
}
api! { evenkeel_proto::etcdserverpb::response_op:
    variants Response { ResponseRange(0), ResponsePut(0), ResponseDeleteRange(0), ResponseTxn(0) }
}
api! { evenkeel_proto::etcdserverpb::watch_client: use { WatchClient } }
api! { evenkeel_proto::etcdserverpb::watch_create_request: variants FilterType { Noput, Nodelete } }
api! { evenkeel_proto::etcdserverpb::watch_request:
    variants RequestUnion { CreateRequest(0), CancelRequest(0), ProgressRequest(0) }
}
api! { evenkeel_proto::etcdserverpb::watch_server: use { Watch, WatchServer } }
api! { evenkeel_proto::health:
    use { HealthListRequest }
    fields HealthCheckRequest { service }
    fields HealthCheckResponse { status }
    fields HealthListResponse { statuses }
}
api! { evenkeel_proto::health::health_check_response:
    variants ServingStatus { Unknown, Serving, NotServing, ServiceUnknown }
}
api! { evenkeel_proto::health::health_client: use { HealthClient } }
api! { evenkeel_proto::health::health_server: use { Health, HealthServer } }
api! { evenkeel_proto::membershippb:
    fields Attributes { name, client_urls }
    fields ClusterMemberAttrSetRequest { member_id, member_attributes }
    fields ClusterVersionSetRequest { ver }
    fields DowngradeInfoSetRequest { enabled, ver }
    fields Member { id, raft_attributes, member_attributes }
    fields RaftAttributes { peer_urls, is_learner }
}
api! { evenkeel_proto::mvccpb:
    fields Event { r#type, kv, prev_kv }
    fields KeyValue { key, create_revision, mod_revision, version, value, lease }
}
api! { evenkeel_proto::mvccpb::event: variants EventType { Put, Delete } }
api! { evenkeel_proto::peer:
    use { StreamEnd, TimeoutNow, Versions, WhoIsThere }
    fields Answer { id, error, answer }
    fields AppendAccepted { matched }
    fields AppendRejected { prev_index, hint_index, hint_term, needs_snapshot }
    fields AppendRequest { prev_index, prev_term, entries, commit, quiet }
    fields Ask { id, question }
    fields ChangeMembership { change, term }
    fields Configuration { voters, outgoing, learners }
    fields Entry { term, index, data, empty, configuration }
    fields Envelope { cluster_id, from, to, body, from_urls }
    fields Frame { envelope }
    fields Heartbeat { commit, round }
    fields HeartbeatResponse { round }
    fields LeaseRenew { id }
    fields LeaseRenewed { ttl }
    fields LeaseTimeToLive { id, keys }
    fields LeaseTtl { ttl, granted_ttl, keys }
    fields MembershipChanged { index, members }
    fields Propose { data }
    fields Query { cluster_id, from, question }
    fields QueryAnswer { error, cluster_id, cluster_version, members, removed, from, confirmed, log_is_empty, last_term,
        last_index }
    fields Raft { term, body }
    fields ReadRequest { context }
    fields ReadResponse { context, index }
    fields Replace { peer_urls }
    fields Snapshot { meta }
    fields SnapshotAck { transfer, received, done, error, held, receiver }
    fields SnapshotChunk { transfer, term, meta, offset, data, crc, last }
    fields SnapshotMeta { index, term, configuration }
    fields VersionsTold { server, cluster, storage, downgrade_target }
    fields VoteRequest { pre_vote, last_index, last_term, force }
    fields VoteResponse { pre_vote, granted }
}
api! { evenkeel_proto::peer::answer:
    variants Answer { LeaseRenewed(0), LeaseTtl(0), VersionsTold(0), MembershipChanged(0) }
}
api! { evenkeel_proto::peer::ask:
    variants Question { LeaseRenew(0), LeaseTimeToLive(0), Versions(0), ChangeMembership(0) }
}
api! { evenkeel_proto::peer::envelope: variants Body { Raft(0), SnapshotChunk(0), SnapshotAck(0), Ask(0), Answer(0) } }
api! { evenkeel_proto::peer::peer_client: use { PeerClient } }
api! { evenkeel_proto::peer::peer_server: use { Peer, PeerServer } }
api! { evenkeel_proto::peer::query: variants Question { WhoIsThere(0), Replace(0) } }
api! { evenkeel_proto::peer::raft:
    variants Body { VoteRequest(0), VoteResponse(0), AppendRequest(0), AppendAccepted(0), AppendRejected(0),
        Heartbeat(0), HeartbeatResponse(0), Snapshot(0), ReadRequest(0), ReadResponse(0), Propose(0), TimeoutNow(0) }
}
api! { evenkeel_proto::store:
    fields Alarm { member_id, kind }
    fields CheckpointMeta { members, cluster_version, alarms, voters, learners, outgoing, removed, storage_version,
        downgrade_target, compaction, state_hash }
    fields CompactionHash { revision, state_hash }
    fields Member { id, name, peer_urls, client_urls, is_learner, promote_when_ready, replaces }
    fields MembershipChange { request_id, change }
    fields Replacement { old, new }
}
api! { evenkeel_proto::store::membership_change:
    variants Change { Add(0), Remove(0), Update(0), Promote(0), Replace(0) }
}
api! { evenkeel_proto::v3electionpb:
    fields CampaignRequest { name, lease, value }
    fields CampaignResponse { header, leader }
    fields LeaderKey { name, key, rev, lease }
    fields LeaderRequest { name }
    fields LeaderResponse { header, kv }
    fields ProclaimRequest { leader, value }
    fields ProclaimResponse { header }
    fields ResignRequest { leader }
    fields ResignResponse { header }
}
api! { evenkeel_proto::v3electionpb::election_client: use { ElectionClient } }
api! { evenkeel_proto::v3electionpb::election_server: use { Election, ElectionServer } }
api! { evenkeel_proto::v3lockpb:
    fields LockRequest { name, lease }
    fields LockResponse { header, key }
    fields UnlockRequest { key }
    fields UnlockResponse { header }
}
api! { evenkeel_proto::v3lockpb::lock_client: use { LockClient } }
api! { evenkeel_proto::v3lockpb::lock_server: use { Lock, LockServer } }
