//! Every flag of etcd 3.7, and what it does here.

use Effect::{Idle, Own, Used};
use Kind::{Bool, Duration, Ignored, Int, OneOf, Text, Uint};

use super::go;

/// What a flag's value looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    Bool,
    Uint,
    Int,
    Duration,
    OneOf(&'static [&'static str]),
    /// Any value, or none; from long ago.
    Ignored,
}

/// What a flag does here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// What it says.
    Used,
    /// The same, and etcd does not have it.
    Own,
    /// Nothing, for this reason. Who sets it finds the reason in the log.
    Idle(&'static str),
}

/// One row.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub effect: Effect,
    pub help: &'static str,
}

impl Flag {
    /// All of them.
    pub fn all() -> impl Iterator<Item = &'static Flag> {
        FLAGS.iter().flat_map(|(_, flags)| *flags)
    }

    /// What it is for, and what differs from etcd.
    pub fn about(&self) -> String {
        match self.effect {
            Used => self.help.to_owned(),
            Own => format!("{} Not in etcd.", self.help),
            Idle(why) => format!("{} No effect: {why}.", self.help).trim_start().to_owned(),
        }
    }

    /// The flag of this name, which may be an old one.
    pub fn find(name: &str) -> Option<&'static Flag> {
        Flag::all().chain(super::experimental::flags()).find(|flag| flag.name == name)
    }

    /// Its environment variable.
    pub fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_uppercase().replace('-', "_"))
    }

    /// Whether it may stand without a value.
    pub fn is_boolean(&self) -> bool {
        matches!(self.kind, Kind::Bool | Kind::Ignored)
    }

    /// Go's complaint about a value of the wrong kind.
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
            _ => "a whole number",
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

const FILES: &str = "old files go as soon as nothing needs them";
const BBOLT: &str = "there is no bbolt; values stay in the log, whose writes are batched by load";
const V2: &str = "there is no v2 store";
const TRACES: &str = "no traces are sent; /metrics has the times of requests";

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
    flag("wal-dir", Text, "", Used, "Path to a directory for the log, which holds all values (default ${data-dir}/member/wal)."),
    flag("snapshot-count", Uint, "10000", Used, "Least entries between two checkpoints. More: fewer writes, a larger log, a slower restart."),
    flag("heartbeat-interval", Uint, "100", Used, "Milliseconds between two heartbeats of a leader."),
    flag("election-timeout", Uint, "1000", Used, "Milliseconds without a leader before an election."),
    flag("initial-election-tick-advance", Bool, "true", Used, "Shorten the first wait for a leader."),
    flag("listen-peer-urls", Text, "http://localhost:2380", Used, "URLs to listen on for members."),
    flag("listen-client-urls", Text, "http://localhost:2379", Used, "URLs to listen on for clients, gRPC and HTTP."),
    flag("listen-client-http-urls", Text, "", Used, "URLs to listen on for HTTP alone; --listen-client-urls then serve gRPC alone."),
    flag("max-snapshots", Uint, "5", Idle(FILES), "Snapshot files to keep."),
    flag("max-wals", Uint, "5", Idle(FILES), "Log files to keep."),
    flag("quota-backend-bytes", Int, "0", Used, "Store size at which writes stop (0 is 2 GiB, negative is no limit)."),
    flag("backend-bbolt-freelist-type", Text, "map", Idle(BBOLT), "Free list of etcd's storage engine."),
    flag("backend-batch-interval", Duration, "0", Idle(BBOLT), "Batching of etcd's storage engine."),
    flag("backend-batch-limit", Int, "0", Idle(BBOLT), "Batching of etcd's storage engine."),
    flag("max-txn-ops", Uint, "128", Used, "Operations in one list of a transaction."),
    flag("max-request-bytes", Uint, "1572864", Used, "Bytes of one request."),
    flag("max-concurrent-streams", Uint, "4294967295", Used, "Streams that a client may have open on one connection."),
    flag("grpc-keepalive-min-time", Duration, "5s", Idle("clients may ping as often as they like"), "How often clients may ping."),
    flag("grpc-keepalive-interval", Duration, "2h", Used, "Ping idle clients this often (0 is 2h)."),
    flag("grpc-keepalive-timeout", Duration, "20s", Used, "Cut clients that leave a ping unanswered this long."),
    flag("socket-reuse-port", Bool, "false", Used, "Share listening ports with other processes."),
    flag("socket-reuse-address", Bool, "false", Idle("it is always on"), "Bind to ports in TIME_WAIT."),
    flag("raft-read-timeout", Duration, "5s", Idle("members find a dead connection by pings"), "Read timeout between members."),
    flag("raft-write-timeout", Duration, "5s", Idle("members find a dead connection by pings"), "Write timeout between members."),
    flag("memory-mlock", Bool, "false", Used, "Keep the process in memory."),
];

#[rustfmt::skip]
const CLUSTERING: &[Flag] = &[
    flag("initial-advertise-peer-urls", Text, "http://localhost:2380", Used, "This member's URLs for other members."),
    flag("initial-cluster", Text, "", Used, "The first members: name=URL,name=URL (default ${name}=${initial-advertise-peer-urls})."),
    flag("initial-cluster-state", OneOf(&["new", "existing"]), "new", Used, "Found a cluster, or join one."),
    flag("initial-cluster-token", Text, "etcd-cluster", Used, "Tells clusters with equal URLs apart."),
    flag("advertise-client-urls", Text, "http://localhost:2379", Used, "This member's URLs for clients."),
    flag("strict-reconfig-check", Bool, "true", Used, "Refuse changes of membership that would lose the quorum."),
    flag("pre-vote", Bool, "true", Used, "Ask before calling an election."),
    flag("max-learners", Int, "1", Used, "Learners at one time."),
    flag("auto-promote-learners", Bool, "false", Own, "As the leader, promote every learner as soon as it has caught up."),
    flag("replace", Bool, "false", Own, "With --initial-cluster-state existing and an empty disk, take the place of the member with these peer URLs."),
    flag("snapshot-catchup-entries", Uint, "5000", Used, "Entries kept for slow followers."),
    flag("snapshot-transfer-rate", Uint, "67108864", Own, "Bytes per second of snapshots sent to members (0 is no limit)."),
    flag("enable-grpc-gateway", Bool, "true", Idle("there is no JSON gateway; clients must speak gRPC"), "Serve JSON over HTTP."),
    flag("v2-deprecation", OneOf(&["write-only", "write-only-skip-check", "write-only-drop-data", "gone"]), "gone", Idle(V2), "Phase of etcd's v2 store."),
];

#[rustfmt::skip]
const DISCOVERY: &[Flag] = &[
    flag("discovery-endpoints", Text, "", Used, "A cluster to find the other members with."),
    flag("discovery-token", Text, "", Used, "This cluster's name there."),
    flag("discovery-dial-timeout", Duration, "2s", Used, "Timeout of discovery."),
    flag("discovery-request-timeout", Duration, "5s", Used, "Timeout of discovery."),
    flag("discovery-keepalive-time", Duration, "2s", Used, "Pings of discovery."),
    flag("discovery-keepalive-timeout", Duration, "6s", Used, "Pings of discovery."),
    flag("discovery-insecure-transport", Bool, "true", Used, "Discovery without TLS."),
    flag("discovery-insecure-skip-tls-verify", Bool, "false", Used, "Discovery without checking certificates."),
    flag("discovery-cert", Text, "", Used, "Certificate for discovery."),
    flag("discovery-key", Text, "", Used, "Key for discovery."),
    flag("discovery-cacert", Text, "", Used, "CA for discovery."),
    flag("discovery-user", Text, "", Used, "User for discovery."),
    flag("discovery-password", Text, "", Used, "Password for discovery."),
    flag("discovery-srv", Text, "", Used, "Domain whose SRV records list the members."),
    flag("discovery-srv-name", Text, "", Used, "Suffix of the SRV record's name."),
    flag("discovery-fallback", OneOf(&["exit", "proxy"]), "exit", Idle("a member whose discovery fails always ends"), "What to do when discovery fails."),
];

#[rustfmt::skip]
const SECURITY: &[Flag] = &[
    flag("cert-file", Text, "", Used, "Certificate for clients."),
    flag("key-file", Text, "", Used, "Its key."),
    flag("client-cert-file", Text, "", Idle("a member never calls its own client port"), "Certificate for calls to ourselves."),
    flag("client-key-file", Text, "", Idle("a member never calls its own client port"), "Its key."),
    flag("client-cert-auth", Bool, "false", Used, "Clients must have a certificate."),
    flag("client-crl-file", Text, "", Used, "Revoked certificates of clients."),
    flag("client-cert-allowed-cn", Text, "", Own, "Common names allowed in certificates of clients. etcd has this in its configuration file only."),
    flag("client-cert-allowed-hostname", Text, "", Used, "Names allowed in certificates of clients."),
    flag("trusted-ca-file", Text, "", Used, "CAs of clients' certificates. With it, clients must have one."),
    flag("auto-tls", Bool, "false", Used, "Make a certificate for clients."),
    flag("peer-cert-file", Text, "", Used, "Certificate for members."),
    flag("peer-key-file", Text, "", Used, "Its key."),
    flag("peer-client-cert-file", Text, "", Used, "Certificate for calls to members."),
    flag("peer-client-key-file", Text, "", Used, "Its key."),
    flag("peer-client-cert-auth", Bool, "false", Used, "Members must have a certificate."),
    flag("peer-trusted-ca-file", Text, "", Used, "CAs of members' certificates. With it, members must have one."),
    flag("peer-auto-tls", Bool, "false", Used, "Make a certificate for members."),
    flag("peer-crl-file", Text, "", Used, "Revoked certificates of members."),
    flag("peer-cert-allowed-cn", Text, "", Used, "Common names allowed in certificates of members."),
    flag("peer-cert-allowed-hostname", Text, "", Used, "Names allowed in certificates of members."),
    flag("peer-skip-client-san-verification", Bool, "false", Used, "Take a member's certificate from an address to which it is not made out."),
    flag("self-signed-cert-validity", Uint, "1", Used, "Years that made certificates hold."),
    flag("cipher-suites", Text, "", Used, "Cipher suites of TLS 1.2, by Go's names."),
    flag("tls-min-version", Text, "TLS1.2", Used, "Oldest TLS version: TLS1.2 or TLS1.3."),
    flag("tls-max-version", Text, "", Used, "Newest TLS version."),
    flag("cors", Text, "*", Used, "Origins whose pages may read HTTP answers."),
    flag("host-whitelist", Text, "*", Used, "Host names that HTTP clients may use without TLS."),
];

#[rustfmt::skip]
const AUTH: &[Flag] = &[
    flag("auth-token", Text, "simple", Used, "What a login gives: simple, or jwt,sign-method=RS256,priv-key=FILE[,pub-key=FILE][,ttl=5m]."),
    flag("bcrypt-cost", Uint, "10", Used, "Cost of hashing new passwords, 4 to 31."),
    flag("auth-token-ttl", Uint, "300", Used, "Seconds that a simple token lives after its last use."),
];

#[rustfmt::skip]
const MONITORING: &[Flag] = &[
    flag("enable-pprof", Bool, "false", Idle("there is no Go runtime to profile; use perf"), "Serve profiles under /debug/pprof."),
    flag("metrics", Text, "basic", Used, "basic, or extensive for a histogram of the time of calls."),
    flag("listen-metrics-urls", Text, "", Used, "URLs to listen on for metrics and health alone."),
    flag("warning-apply-duration", Duration, "100ms", Used, "Log applies that take longer."),
    flag("warning-unary-request-duration", Duration, "300ms", Used, "Log requests that take longer."),
    flag("enable-distributed-tracing", Bool, "false", Idle(TRACES), "Send traces."),
    flag("distributed-tracing-address", Text, "localhost:4317", Idle(TRACES), "Where to send traces."),
    flag("distributed-tracing-service-name", Text, "etcd", Idle(TRACES), "Name in traces."),
    flag("distributed-tracing-instance-id", Text, "", Idle(TRACES), "Instance in traces."),
    flag("distributed-tracing-sampling-rate", Int, "0", Idle(TRACES), "Traces per million requests."),
];

#[rustfmt::skip]
const LOGGING: &[Flag] = &[
    flag("logger", Text, "zap", Used, "Kind of log; only zap's shape."),
    flag("log-outputs", Text, "default", Used, "Where to log: default, stderr, stdout, systemd/journal or files."),
    flag("log-level", Text, "info", Used, "debug, info, warn, error, panic or fatal."),
    flag("log-format", Text, "json", Used, "json or console."),
    flag("enable-log-rotation", Bool, "false", Used, "Rotate a log file."),
    flag("log-rotation-config-json", Text, "{}", Used, "How to rotate it: maxsize (MiB, 100), maxage (days), maxbackups, localtime, compress."),
];

#[rustfmt::skip]
const MAINTENANCE: &[Flag] = &[
    flag("auto-compaction-retention", Text, "0", Used, "History to keep: a time (5m, 8h; a number is hours) or, by mode, a number of revisions. 0 is all."),
    flag("auto-compaction-mode", Text, "periodic", Used, "Whether retention counts time (periodic) or revisions (revision)."),
    flag("compaction-batch-limit", Int, "0", Idle("compaction works on the index in memory, and paces itself"), "Batching of compaction."),
    flag("compaction-sleep-interval", Duration, "0", Idle("compaction works on the index in memory, and paces itself"), "Pauses of compaction."),
    flag("corrupt-check-time", Duration, "0", Used, "Compare members' data, and read every value back, this often (0 is never)."),
    flag("compact-hash-check-time", Duration, "1m", Used, "Look this often for a compaction, after which members' data are compared."),
    flag("auto-repair", Bool, "true", Own, "A member whose data are damaged gets those of the others."),
    flag("watch-progress-notify-interval", Duration, "0", Used, "Tell quiet watchers the revision this often (0 is 10m)."),
    flag("downgrade-check-time", Duration, "5s", Used, "As the leader, look this often whether a downgrade is complete (0 is never)."),
    flag("release-level", OneOf(&["3.5", "3.6", "3.7"]), "3.7", Own, "Behave as this release, to roll a cluster through releases."),
    flag("bootstrap-defrag-threshold-megabytes", Uint, "0", Idle("there is nothing to defragment"), "Defragment at start."),
    flag("feature-gates", Text, "", Used, "Name=true,Name=false. InitialCorruptCheck, CompactHashCheck and LeaseCheckpoint are on unless they are turned off."),
];

#[rustfmt::skip]
const LIMITS: &[Flag] = &[
    flag("max-watchers", Uint, "1048576", Own, "Watchers of this member."),
    flag("max-watchers-per-stream", Uint, "131072", Own, "Watchers of one stream."),
    flag("max-watch-streams", Uint, "1048576", Own, "Watch streams of this member."),
    flag("max-leases", Uint, "33554432", Own, "Leases of the cluster, beyond which this member grants none."),
    flag("max-calls-in-flight", Uint, "65536", Own, "Unary calls that are worked on, beyond which each connection has a sixteenth of its share."),
    flag("max-calls-per-connection", Uint, "4096", Own, "Unary calls of one connection that are worked on; the others wait."),
    flag("max-bytes-in-flight", Uint, "1073741824", Own, "Memory in bytes that clients can make a member hold. In a cgroup with a memory limit, the default is a quarter of that limit."),
    flag("max-bytes-per-connection", Uint, "268435456", Own, "Bytes of requests that one connection may have under way."),
    flag("max-long-reads", Uint, "4", Own, "Reads of many keys that are worked on at a time; the others wait."),
    flag("max-client-connections", Uint, "1048576", Own, "Connections of clients; fewer if the limit of open files says so."),
    flag("max-apply-backlog", Uint, "5000", Own, "Entries committed but not applied, beyond which writes are refused."),
    flag("max-waiting-reads", Uint, "65536", Own, "Linearizable reads that wait for the leader; more are refused."),
];

#[rustfmt::skip]
const UNSAFE: &[Flag] = &[
    flag("force-new-cluster", Bool, "false", Used, "Make a one-member cluster of this member's data. Only when the majority is lost for good; every start with it drops all other members, so remove it afterwards."),
    flag("unsafe-no-fsync", Bool, "false", Used, "Do not wait for the disk. A power loss then loses data."),
];

#[rustfmt::skip]
const GENERAL: &[Flag] = &[
    flag("config-file", Text, "", Used, "Path to a configuration file. All other flags and the environment are then ignored."),
    flag("version", Bool, "false", Used, "Print the version."),
];

#[rustfmt::skip]
const IGNORED: &[Flag] = &[
    flag("cluster-active-size", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("cluster-remove-delay", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("cluster-sync-interval", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("config", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("force", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("max-result-buffer", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("max-retry-attempts", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("peer-heartbeat-interval", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("peer-election-timeout", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("retry-interval", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("snapshot", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("v", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("vv", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("test.coverprofile", Ignored, "", Idle("etcd ignores it too"), ""),
    flag("test.outputdir", Ignored, "", Idle("etcd ignores it too"), ""),
];
