//! The flag table: every flag of etcd 3.7 and Evenkeel's own flags, each with its type, default, effect and help text.

use Effect::{Noop, Own, Used};
use Kind::{Bool, Duration, Ignored, Int, OneOf, Text, Uint};

use super::go;

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// True or false. The flag alone means true.
    Bool,
    /// An unsigned integer.
    Uint,
    /// A signed integer.
    Int,
    /// A duration in Go's syntax, such as `1m30s`.
    Duration,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// An obsolete flag that accepts any value, or none.
    Ignored,
}

/// The effect that a flag has in Evenkeel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// An etcd flag that works as its help text describes.
    Used,
    /// A flag that works as its help text describes, and that etcd does not have.
    Own,
    /// An etcd flag that is accepted but has no effect, for the given reason. Setting it logs a warning with the
    /// reason.
    Noop(&'static str),
}

/// One row of the flag table.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// The name without dashes.
    pub name: &'static str,
    /// The type of the value.
    pub kind: Kind,
    /// The default value, as it would be written on the command line.
    pub default: &'static str,
    /// Whether the flag has an effect, and whether etcd has it.
    pub effect: Effect,
    /// The text for `--help`.
    pub help: &'static str,
}

impl Flag {
    /// All flags, without the old `--experimental-…` spellings.
    pub fn all() -> impl Iterator<Item = &'static Flag> {
        FLAGS.iter().flat_map(|(_, flags)| *flags)
    }

    /// The help text, followed by a note if the flag is not in etcd or has no effect.
    pub fn about(&self) -> String {
        match self.effect {
            Used => self.help.to_owned(),
            Own => format!("{} Not in etcd.", self.help),
            Noop(why) => format!("{} No effect: {why}.", self.help).trim_start().to_owned(),
        }
    }

    /// Finds a flag by its name, including the old `--experimental-…` names.
    pub fn find(name: &str) -> Option<&'static Flag> {
        Flag::all().chain(super::experimental::flags()).find(|flag| flag.name == name)
    }

    /// The name of the flag's environment variable.
    pub fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_uppercase().replace('-', "_"))
    }

    /// Whether the flag may be given without a value.
    pub fn is_boolean(&self) -> bool {
        matches!(self.kind, Kind::Bool | Kind::Ignored)
    }

    /// Checks that `text` is valid for the flag's type. The error is worded like that of Go's `flag` package.
    pub fn check(&self, text: &str) -> Result<(), String> {
        let fits = match self.kind {
            Kind::Text | Kind::Ignored => true,
            Kind::Bool => go::boolean(text).is_some(),
            Kind::Uint => go::unsigned(text).is_some(),
            Kind::Int => go::signed(text).is_some(),
            Kind::Duration => go::duration(text).is_some(),
            Kind::OneOf(choices) if choices.contains(&text) => true,
            Kind::OneOf(choices) => return Err(format!("it must be one of {}", choices.join(", "))),
        };
        let example = match self.kind {
            _ if fits => return Ok(()),
            Kind::Bool => "true or false",
            Kind::Uint => "a number, 0 or more",
            Kind::Duration => "a duration like 100ms, 5s or 1h30m",
            _ => "an integer",
        };
        Err(format!("parse error; it must be {example}"))
    }
}

pub(super) const fn flag(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    effect: Effect,
    help: &'static str,
) -> Flag {
    Flag { name, kind, default, effect, help }
}

const FILES: &str = "old files are deleted as soon as they are no longer needed";
const BBOLT: &str = "Evenkeel does not use bbolt; values stay in the WAL, and batch sizes adapt to the load";
const V2: &str = "Evenkeel has no v2 store";

/// All flags by section.
pub const FLAGS: &[(&str, &[Flag])] = &[
    ("Member", MEMBER),
    ("Clustering", CLUSTERING),
    ("Discovery", DISCOVERY),
    ("Security", SECURITY),
    ("Auth", AUTH),
    ("Profiling and monitoring", MONITORING),
    ("Logging", LOGGING),
    ("Maintenance", MAINTENANCE),
    ("Limits", LIMITS),
    ("Unsafe", UNSAFE),
    ("General", GENERAL),
    ("Ignored, for compatibility", IGNORED),
];

#[rustfmt::skip]
const MEMBER: &[Flag] = &[
    flag("name", Text, "default", Used, "Human-readable name of this member."),
    flag("data-dir", Text, "", Used, "Path to the data directory (default ${name}.etcd)."),
    flag("wal-dir", Text, "", Used, "Path to a separate directory for the write-ahead log (default ${data-dir}/member/wal). The WAL also stores all values, so it needs most of the disk space."),
    flag("snapshot-count", Uint, "10000", Used, "Number of Raft entries between checkpoints, which are the saved states that a member loads at startup. A large store is checkpointed less often. A higher value means fewer disk writes, but a larger WAL and a slower restart."),
    flag("heartbeat-interval", Uint, "100", Used, "Interval, in milliseconds, at which the leader sends heartbeats."),
    flag("election-timeout", Uint, "1000", Used, "Minimum time, in milliseconds, that a follower waits for a heartbeat before it times out and starts an election. Must be at least 5 times --heartbeat-interval."),
    flag("initial-election-tick-advance", Bool, "true", Used, "Shorten the first election timeout after startup, so that a leader is elected sooner."),
    flag("listen-peer-urls", Text, "http://localhost:2380", Used, "Comma-separated URLs to listen on for peer traffic."),
    flag("listen-client-urls", Text, "http://localhost:2379", Used, "Comma-separated URLs to listen on for client traffic (gRPC and HTTP)."),
    flag("listen-client-http-urls", Text, "", Used, "Comma-separated URLs to listen on for HTTP client traffic only. If set, --listen-client-urls serves only gRPC."),
    flag("max-snapshots", Uint, "5", Noop(FILES), "Maximum number of snapshot files to retain."),
    flag("max-wals", Uint, "5", Noop(FILES), "Maximum number of WAL files to retain."),
    flag("quota-backend-bytes", Int, "0", Used, "Storage quota, in bytes. When the store reaches it, the NOSPACE alarm is raised and writes are rejected. 0 means 2 GiB; a negative value disables the quota."),
    flag("backend-bbolt-freelist-type", Text, "map", Noop(BBOLT), "Freelist type of etcd's bbolt backend."),
    flag("backend-batch-interval", Duration, "0", Noop(BBOLT), "Maximum time before etcd commits a backend transaction."),
    flag("backend-batch-limit", Int, "0", Noop(BBOLT), "Maximum number of operations before etcd commits a backend transaction."),
    flag("max-txn-ops", Uint, "128", Used, "Maximum number of operations in each list (compare, success, failure) of a transaction."),
    flag("max-request-bytes", Uint, "1572864", Used, "Maximum size of a client request, in bytes."),
    flag("max-concurrent-streams", Uint, "4294967295", Used, "Maximum number of concurrent HTTP/2 streams on one client connection. At most 2,097,152 take effect."),
    flag("grpc-keepalive-min-time", Duration, "5s", Noop("there is no minimum interval; only ping floods are limited"), "Minimum interval between keepalive pings from a client."),
    flag("grpc-keepalive-interval", Duration, "2h", Used, "Interval at which the server pings idle client connections. 0 means 2h."),
    flag("grpc-keepalive-timeout", Duration, "20s", Used, "Time to wait for the response to a keepalive ping before closing the client connection."),
    flag("socket-reuse-port", Bool, "false", Used, "Set SO_REUSEPORT on listeners, so that other processes can bind to the same ports."),
    flag("socket-reuse-address", Bool, "false", Noop("SO_REUSEADDR is always set"), "Set SO_REUSEADDR on listeners, so that they can bind to ports in the TIME_WAIT state."),
    flag("raft-read-timeout", Duration, "5s", Noop("dead peer connections are detected with pings"), "Read timeout for peer connections."),
    flag("raft-write-timeout", Duration, "5s", Noop("dead peer connections are detected with pings"), "Write timeout for peer connections."),
    flag("memory-mlock", Bool, "false", Used, "Lock the process's memory in RAM, so that it is never swapped out."),
];

#[rustfmt::skip]
const CLUSTERING: &[Flag] = &[
    flag("initial-advertise-peer-urls", Text, "http://localhost:2380", Used, "Comma-separated peer URLs of this member to advertise to the rest of the cluster."),
    flag("initial-cluster", Text, "", Used, "Initial cluster members for bootstrapping, as name=URL,name=URL (default ${name}=${initial-advertise-peer-urls})."),
    flag("initial-cluster-state", OneOf(&["new", "existing"]), "new", Used, "Set to new to bootstrap a cluster, or to existing to join a running one. Used only when the data directory is empty."),
    flag("initial-cluster-token", Text, "etcd-cluster", Used, "Token from which the cluster ID and member IDs are derived at bootstrap. Use a unique token to distinguish clusters that have the same URLs."),
    flag("advertise-client-urls", Text, "http://localhost:2379", Used, "Comma-separated client URLs of this member to advertise to clients."),
    flag("strict-reconfig-check", Bool, "true", Used, "Reject membership changes that would cause quorum loss."),
    flag("pre-vote", Bool, "true", Used, "Use Raft pre-vote, which keeps a member that rejoins after a network partition from disrupting the leader."),
    flag("max-learners", Int, "1", Used, "Maximum number of learners in the cluster."),
    flag("auto-promote-learners", Bool, "false", Own, "While this member is the leader, automatically promote each learner as soon as it has caught up."),
    flag("replace", Bool, "false", Own, "Join the cluster as a replacement for the member that has the same peer URLs. Requires --initial-cluster-state existing; used only when the data directory is empty."),
    flag("peer-indirect-paths", Bool, "true", Own, "While this member cannot connect to a peer, send its messages over the connection that the peer has opened, or through other members."),
    flag("transfer-slow-leader", Bool, "true", Own, "As the leader, transfer leadership if this member's links or disk are slow and another voter would be several times faster. If false, only a leader that fails hands over."),
    flag("import-etcd-data", Bool, "false", Own, "If etcd wrote the data directory, convert it and continue as the same member. etcd's files are kept in member.etcd. Not needed for a directory that etcdutl has just restored."),
    flag("snapshot-catchup-entries", Uint, "5000", Used, "Number of Raft log entries to keep after a checkpoint, so that slow followers can catch up without a Raft snapshot."),
    flag("snapshot-transfer-rate", Uint, "67108864", Own, "Maximum total rate, in bytes per second, at which Raft snapshots are sent to other members. 0 means no limit."),
    flag("enable-grpc-gateway", Bool, "true", Used, "Serve the API as JSON over HTTP, under /v3/."),
    flag("v2-deprecation", OneOf(&["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"]), "gone", Noop(V2), "Deprecation stage of etcd's v2 store."),
];

#[rustfmt::skip]
const DISCOVERY: &[Flag] = &[
    flag("discovery-endpoints", Text, "", Used, "Comma-separated gRPC endpoints of the discovery service: an existing cluster through which the initial members find each other."),
    flag("discovery-token", Text, "", Used, "Token that identifies the new cluster in the discovery service."),
    flag("discovery-dial-timeout", Duration, "2s", Used, "Timeout for establishing a connection to a discovery endpoint."),
    flag("discovery-request-timeout", Duration, "5s", Used, "Timeout for a single request to a discovery endpoint."),
    flag("discovery-keepalive-time", Duration, "2s", Used, "Interval between keepalive pings to a discovery endpoint."),
    flag("discovery-keepalive-timeout", Duration, "6s", Used, "Time to wait for a discovery endpoint to respond to a keepalive ping."),
    flag("discovery-insecure-transport", Bool, "true", Used, "If a discovery endpoint has no URL scheme, connect to it without TLS. Setting any other discovery TLS flag turns TLS on for such endpoints."),
    flag("discovery-insecure-skip-tls-verify", Bool, "false", Used, "Do not verify the TLS certificates of discovery endpoints."),
    flag("discovery-cert", Text, "", Used, "Path to the TLS client certificate (PEM) to present to discovery endpoints."),
    flag("discovery-key", Text, "", Used, "Path to the private key (PEM) for --discovery-cert."),
    flag("discovery-cacert", Text, "", Used, "Path to the CA certificates (PEM) used to verify discovery endpoints."),
    flag("discovery-user", Text, "", Used, "User name, or name:password, for authenticating to the discovery service."),
    flag("discovery-password", Text, "", Used, "Password for --discovery-user."),
    flag("discovery-srv", Text, "", Used, "DNS domain whose SRV records list the initial members."),
    flag("discovery-srv-name", Text, "", Used, "Suffix to append to the service name in the SRV queries of --discovery-srv."),
    flag("discovery-fallback", OneOf(&["exit", "proxy"]), "exit", Noop("a member always exits when discovery fails"), "What to do when discovery fails."),
];

#[rustfmt::skip]
const SECURITY: &[Flag] = &[
    flag("cert-file", Text, "", Used, "Path to the TLS certificate (PEM) that the server presents to its clients."),
    flag("key-file", Text, "", Used, "Path to the private key (PEM) for --cert-file."),
    flag("client-cert-file", Text, "", Noop("a member never connects to its own client port"), "Path to the certificate that etcd presents when it connects to its own client port."),
    flag("client-key-file", Text, "", Noop("a member never connects to its own client port"), "Path to the private key for --client-cert-file."),
    flag("client-cert-auth", Bool, "false", Used, "Require clients to present a valid TLS certificate. If authentication is enabled and a request has no token, the certificate's common name (CN) is used as the user name."),
    flag("client-crl-file", Text, "", Used, "Path to the certificate revocation list (CRL) for client certificates."),
    flag("client-cert-allowed-cn", Text, "", Own, "Comma-separated common names (CN); a client certificate must have one of them."),
    flag("client-cert-allowed-hostname", Text, "", Used, "Comma-separated host names or IP addresses; a client certificate must be valid for one of them."),
    flag("trusted-ca-file", Text, "", Used, "Path to the CA certificates (PEM) used to verify client certificates. If set, clients must present a certificate."),
    flag("auto-tls", Bool, "false", Used, "Generate a self-signed certificate and use it to serve clients over TLS."),
    flag("peer-cert-file", Text, "", Used, "Path to the TLS certificate (PEM) that this member presents to its peers."),
    flag("peer-key-file", Text, "", Used, "Path to the private key (PEM) for --peer-cert-file."),
    flag("peer-client-cert-file", Text, "", Used, "Path to the TLS certificate (PEM) to present on outgoing peer connections (default: the one in --peer-cert-file)."),
    flag("peer-client-key-file", Text, "", Used, "Path to the private key (PEM) for --peer-client-cert-file."),
    flag("peer-client-cert-auth", Bool, "false", Used, "Require peers to present a valid TLS certificate when they connect."),
    flag("peer-trusted-ca-file", Text, "", Used, "Path to the CA certificates (PEM) used to verify peer certificates. If set, peers must present a certificate."),
    flag("peer-auto-tls", Bool, "false", Used, "Generate a self-signed certificate and use it for peer TLS. Traffic is encrypted, but peers are not authenticated."),
    flag("peer-crl-file", Text, "", Used, "Path to the certificate revocation list (CRL) for peer certificates."),
    flag("peer-cert-allowed-cn", Text, "", Used, "Comma-separated common names (CN); a peer certificate must have one of them."),
    flag("peer-cert-allowed-hostname", Text, "", Used, "Comma-separated host names or IP addresses; a peer certificate must be valid for one of them."),
    flag("peer-skip-client-san-verification", Bool, "false", Used, "Do not check that the subject alternative names (SAN) in a peer's certificate match the address that the peer connects from."),
    flag("self-signed-cert-validity", Uint, "1", Used, "Validity period, in years, of the certificates that --auto-tls and --peer-auto-tls generate."),
    flag("cipher-suites", Text, "", Used, "Comma-separated TLS 1.2 cipher suites to allow, named as in Go's crypto/tls. Empty allows all supported suites."),
    flag("tls-min-version", Text, "TLS1.2", Used, "Minimum TLS version: TLS1.2 or TLS1.3."),
    flag("tls-max-version", Text, "", Used, "Maximum TLS version: TLS1.2 or TLS1.3. Empty means TLS1.3."),
    flag("cors", Text, "*", Used, "Comma-separated origins allowed for cross-origin resource sharing (CORS). * allows all. With a list, the JSON gateway rejects requests from other origins."),
    flag("host-whitelist", Text, "*", Used, "Comma-separated host names accepted in the Host header of HTTP requests without TLS. * allows all."),
];

#[rustfmt::skip]
const AUTH: &[Flag] = &[
    flag("auth-token", Text, "simple", Used, "Type of authentication token: simple, or jwt,sign-method=RS256,priv-key=FILE[,pub-key=FILE][,ttl=5m]."),
    flag("bcrypt-cost", Uint, "10", Used, "Cost factor for hashing new passwords with bcrypt, from 4 to 31."),
    flag("auth-token-ttl", Uint, "300", Used, "Number of seconds for which a simple token remains valid after it was last used."),
];

#[rustfmt::skip]
const MONITORING: &[Flag] = &[
    flag("enable-pprof", Bool, "false", Noop("Evenkeel has no Go runtime to profile; use perf"), "Serve Go profiling data at /debug/pprof."),
    flag("metrics", Text, "basic", Used, "Level of detail of the metrics: basic, or extensive to add a latency histogram for each gRPC method."),
    flag("metrics-key-prefixes", Text, "auto", Own, "Comma-separated key prefixes whose children get size and rate metrics. Anyone who can read the metrics sees the children's names. auto means /registry/, without names while authentication is enabled. An empty value disables these metrics."),
    flag("listen-metrics-urls", Text, "", Used, "Comma-separated additional URLs to listen on that serve only the metrics and health endpoints."),
    flag("warning-apply-duration", Duration, "100ms", Used, "Log a warning when applying a request takes longer than this duration."),
    flag("warning-unary-request-duration", Duration, "300ms", Used, "Log a warning when a unary request takes longer than this duration."),
    flag("enable-distributed-tracing", Bool, "false", Used, "Export an OpenTelemetry span for each sampled client request."),
    flag("distributed-tracing-address", Text, "localhost:4317", Used, "Address of the trace collector, which must accept OTLP over gRPC without TLS."),
    flag("distributed-tracing-service-name", Text, "etcd", Used, "Service name reported in traces."),
    flag("distributed-tracing-instance-id", Text, "", Used, "Instance ID reported in traces."),
    flag("distributed-tracing-sampling-rate", Int, "0", Used, "Number of requests per million to trace. A request whose caller has sampled its trace is always traced."),
];

#[rustfmt::skip]
const LOGGING: &[Flag] = &[
    flag("logger", Text, "zap", Used, "Logger type. The only supported value is zap, which writes logs in the same format as etcd."),
    flag("log-outputs", Text, "default", Used, "Comma-separated log destinations: default (same as stderr), stderr, stdout, systemd/journal or file paths."),
    flag("log-level", Text, "info", Used, "Minimum log level: debug, info, warn, error, panic or fatal."),
    flag("log-format", Text, "json", Used, "Log format: json or console."),
    flag("enable-log-rotation", Bool, "false", Used, "Rotate the log file. Requires exactly one file in --log-outputs."),
    flag("log-rotation-config-json", Text, "{}", Used, "Log rotation settings, as a JSON object with the keys maxsize (MiB, default 100), maxage (days), maxbackups, localtime and compress."),
    flag("audit-log-path", Text, "", Own, "Write a line of JSON to this file for each change, administrative call, failed login and denied call of this member's clients. The file is rotated as --log-rotation-config-json says. A hyphen means standard output."),
    flag("audit-log-reads", Bool, "false", Own, "Also record reads and successful logins in the audit log."),
    flag("audit-log-prefixes", Text, "", Own, "Comma-separated key prefixes. The audit log then records changes and reads only for these keys."),
];

#[rustfmt::skip]
const MAINTENANCE: &[Flag] = &[
    flag("auto-compaction-retention", Text, "0", Used, "Amount of history that auto-compaction keeps. In periodic mode, a duration (5m, 8h) or a number of hours; in revision mode, a number of revisions. 0 disables auto-compaction."),
    flag("auto-compaction-mode", Text, "periodic", Used, "How to interpret --auto-compaction-retention: periodic (a duration) or revision (a number of revisions)."),
    flag("compaction-batch-limit", Int, "0", Noop("compaction works on the in-memory key index and paces itself"), "Maximum number of revisions that etcd deletes in one compaction batch."),
    flag("compaction-sleep-interval", Duration, "0", Noop("compaction works on the in-memory key index and paces itself"), "Pause between etcd's compaction batches."),
    flag("corrupt-check-time", Duration, "0", Used, "Interval between full corruption checks, which compare the members' data hashes and read back every stored value. 0 disables them."),
    flag("compact-hash-check-time", Duration, "1m", Used, "Interval between comparisons of the members' data hashes (feature gate CompactHashCheck). Unlike in etcd, the comparison runs whether or not there has been a compaction."),
    flag("auto-repair", Bool, "true", Own, "Automatically repair this member from the other members when its data is corrupt."),
    flag("watch-progress-notify-interval", Duration, "0", Used, "Interval between progress notifications to idle watchers that requested them. 0 means 10m."),
    flag("downgrade-check-time", Duration, "5s", Used, "Interval at which the leader checks whether a downgrade has completed. 0 disables the check."),
    flag("release-level", OneOf(&["3.5", "3.6", "3.7"]), "3.7", Own, "The etcd version that this member emulates: 3.5, 3.6 or 3.7. The cluster version cannot rise above this value. Use this flag during rolling upgrades and downgrades."),
    flag("bootstrap-defrag-threshold-megabytes", Uint, "0", Noop("there is nothing to defragment"), "Minimum reclaimable space, in megabytes, for etcd to defragment at startup."),
    flag("feature-gates", Text, "", Used, "Feature gates to set, as Name=true,Name=false. InitialCorruptCheck, CompactHashCheck and LeaseCheckpoint are enabled by default."),
];

#[rustfmt::skip]
const LIMITS: &[Flag] = &[
    flag("max-watchers", Uint, "1048576", Own, "Maximum number of watchers on this member. The default is lower under a small cgroup memory limit."),
    flag("max-watchers-per-stream", Uint, "1048576", Own, "Maximum number of watchers on one watch stream."),
    flag("max-watch-streams", Uint, "1048576", Own, "Maximum number of watch streams on this member. The default is lower under a small cgroup memory limit."),
    flag("max-leases", Uint, "33554432", Own, "Maximum number of leases in the cluster. At the limit, this member rejects lease grants."),
    flag("client-limits-file", Text, "", Own, "File with limits on the calls and bytes per second of clients, one on each line, such as: user=batch calls-per-second=10. It is read again when it changes."),
    flag("max-calls-in-flight", Uint, "65536", Own, "Number of concurrent unary requests at which this member counts as overloaded. Each connection is then limited to 1/16 of --max-calls-per-connection."),
    flag("max-calls-per-connection", Uint, "4096", Own, "Maximum number of unary requests processed concurrently for one connection. Further requests wait."),
    flag("max-bytes-in-flight", Uint, "1073741824", Own, "Maximum memory, in bytes, for client requests, responses and buffers. Under a cgroup memory limit, the default is a quarter of that limit, up to 4 GiB."),
    flag("read-cache-bytes", Uint, "268435456", Own, "Maximum size, in bytes, of the cache for values that are read repeatedly; 0 disables it. The default scales with the available memory, or with --max-bytes-in-flight if that is set."),
    flag("max-bytes-per-connection", Uint, "268435456", Own, "Maximum total size, in bytes, of the in-flight requests of one connection."),
    flag("max-long-reads", Uint, "4", Own, "Maximum number of large range requests (those that scan many keys) processed concurrently. Further ones wait."),
    flag("max-client-connections", Uint, "1048576", Own, "Maximum number of client connections. The member accepts fewer connections if its open-file limit is too low for this number. Under a cgroup memory limit, the default scales with that limit."),
    flag("max-apply-backlog", Uint, "5000", Own, "Maximum number of entries that are committed but not yet applied. Above it, writes are rejected."),
    flag("max-waiting-reads", Uint, "65536", Own, "Maximum number of linearizable reads queued for a read index from the leader. Further reads wait for space in the queue, and time out if there is none."),
];

#[rustfmt::skip]
const UNSAFE: &[Flag] = &[
    flag("force-new-cluster", Bool, "false", Used, "Force a new single-member cluster from this member's data. Use it only after permanent quorum loss. Every start with this flag removes all other members, so remove the flag afterwards. It is refused while a quorum of the other members responds."),
    flag("force-new-cluster-unchecked", Bool, "false", Own, "Apply --force-new-cluster even if a quorum of the other members responds, or they have been recovered already. The members of the old cluster stop when they reach this one."),
    flag("unsafe-no-fsync", Bool, "false", Used, "Disable fsync. Acknowledged writes can then be lost in a power failure."),
];

#[rustfmt::skip]
const GENERAL: &[Flag] = &[
    flag("config-file", Text, "", Used, "Path to a configuration file (YAML or JSON). If set, all other flags and ETCD_* environment variables are ignored."),
    flag("version", Bool, "false", Used, "Print the version and exit."),
];

#[rustfmt::skip]
const IGNORED: &[Flag] = &[
    flag("cluster-active-size", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("cluster-remove-delay", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("cluster-sync-interval", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("config", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("force", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("max-result-buffer", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("max-retry-attempts", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("peer-heartbeat-interval", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("peer-election-timeout", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("retry-interval", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("snapshot", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("v", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("vv", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("test.coverprofile", Ignored, "", Noop("etcd ignores it too"), ""),
    flag("test.outputdir", Ignored, "", Noop("etcd ignores it too"), ""),
];
