//! What release 0.4.0 added to the API of the client and the protocol.

api! { evenkeel_client: impl Watcher { interruptions(_) } }
api! { evenkeel_client::raw:
    impl Channel { relay(_, _, _, _) }
    impl Lane { new(_, _) }
    impl Relayed { STREAM_WINDOW_BYTES, UNARY_WINDOW_BYTES, widen(_, _), next_len(_), read(_, _) }
    impl Sender { drained(_) }
}
api! { evenkeel_client::raw::proto: use { changes } }
api! { evenkeel_client::raw::queue: trait Store { has_eager_cleanups(_), after_denial(_, _) } }
api! { evenkeel_proto::changes:
    fields Change { position, age_ms, versions, other }
    fields Cursor { incarnation, position, max_bytes }
    fields HashResponse { position, hash }
    fields Lease { id, ttl }
    fields Position { index, revision, state_hash }
    fields ReadResponse { incarnation, changes, current }
    fields SnapshotResponse { position, blob }
}
api! { evenkeel_proto::changes::change:
    variants Other { Granted(0), Revoked(0), Compacted(0), Auth(0), ClusterVersion(0) }
}
api! { evenkeel_proto::changes::changes_client: use { ChangesClient } }
api! { evenkeel_proto::changes::changes_server: use { Changes, ChangesServer } }
api! { evenkeel_proto::etcdserverpb: fields InternalRaftRequest { revision_bump } }
api! { evenkeel_proto::peer:
    fields Forward { url, query }
    fields Query { incarnation }
    fields QueryAnswer { incarnation, is_in_use, may_adopt }
    fields Trailer { incarnation, samples }
}
api! { evenkeel_proto::peer::query: variants Question { Forward(0) } }
api! { evenkeel_proto::store:
    fields CheckpointMeta { revision_bump }
    fields Incarnation { cluster_id, id, kind, ancestors, superseded_by, overruled, forced_term, former_peer_urls, left,
        followed }
    fields IncarnationId { origin, nonces }
    fields LogSamples { samples }
}
api! { evenkeel_proto::store::incarnation: variants Kind { Inherited, Bootstrapped, Restored, Forced } }
api! { evenkeel_proto::store::log_samples: fields Sample { term, index, request } }
