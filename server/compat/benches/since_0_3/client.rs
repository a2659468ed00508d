//! What release 0.3.0 added to the API of the client and the protocol.

api! { evenkeel_client::raw: impl Call { with_attempts(_, _) } }
api! { evenkeel_client::raw::queue:
    use { DEFAULT_TTL_SECONDS, KEY_LOST, Queues }
    fn { all_keys(_) }
    enum Effect { Reads, Writes, WritesOnce }
    trait Store { range(_, _), txn(_, _, _), watch(_, _), back_off(_, _) }
}
api! { evenkeel_proto: use { CLIENT_PACKAGES } }
api! { evenkeel_proto::etcdserverpb: fields InternalRaftRequest { true_cluster_version } }
api! { evenkeel_proto::peer:
    fields ChangeMembership { caller }
    fields LeaseRenew { caller }
    fields LeaseTimeToLive { caller }
    fields LinkProbe { interval_ms, is_agreed, reports }
    fields LinkReport { member, heard, objectors, misses_members, ttl_ms, follower_term }
    fields QueryAnswer { unknown, started, counted_term, counted_index }
    fields RelaySupport { supports_relaying }
    fields Relayed { route, kind, envelope }
    fields Subscription { cluster_id, from, to, is_bulk }
    fields UsersVersion { index, mark }
    fields Versions { users }
    fields VersionsTold { has_space }
}
api! { evenkeel_proto::peer::answer: variants Answer { UsersVersion(0) } }
api! { evenkeel_proto::peer::ask: variants Question { LinkProbe(0) } }
api! { evenkeel_proto::peer::envelope: variants Body { Relayed(0) } }
api! { evenkeel_proto::peer::reverse_client: use { ReverseClient } }
api! { evenkeel_proto::peer::reverse_server: use { Reverse, ReverseServer } }
api! { evenkeel_proto::store: fields Auth { imported } }
api! { evenkeel_proto::top:
    fields Row { name, keys, bytes, history_versions, history_bytes, reads, writes, received_bytes, sent_bytes,
        watchers, watch_lag }
    fields SampleRequest { prefix, depth, interval_ms }
    fields SampleResponse { header, interval_ms, stored, stored_age_ms, prefixes, clients, keys, is_estimate }
    fields Table { rows, other }
}
api! { evenkeel_proto::top::top_client: use { TopClient } }
api! { evenkeel_proto::top::top_server: use { Top, TopServer } }
api! { evenkeel_proto::url:
    fn { is_valid_member_url(_), normalize(_) }
    struct Address { host, port, scheme }
    impl Address { of(_) }
    enum Host { Ip(0), Name(0) }
    struct Url { address, has_scheme, is_tls, is_unix }
    impl Url { of(_), is_complete(_), host(_) }
}
