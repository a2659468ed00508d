//! Starts and monitors the server processes under test. All of them listen on loopback only.

mod cgroup;
pub mod environment;
mod security;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel_client::{ConnectOptions, TlsOptions};
use evenkeel_proto::etcdserverpb as pb;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::client::connection::{Connection, RANGE};
use crate::cluster::cgroup::Cgroup;
use crate::cluster::environment::field;
use crate::error::Error;
use crate::options::Options;
use security::{PASSWORD, USER, auth, create_keys, enable_auth};

/// The timeout for a member to start serving.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The kernel's unit of process times, in microseconds.
pub const TICK_MICROS: f64 = 10_000.0;
/// The memory limit of each member with `--large-store`.
pub const MEMORY_LIMIT: u64 = 2 << 30;

/// A server process, which is killed when dropped.
struct Member {
    process: Child,
    command: Command,
    /// The host and port for clients.
    address: String,
    log: PathBuf,
    cgroup: Option<Cgroup>,
}

impl Member {
    /// Starts member `index` of a cluster with `size` members.
    fn start(program: &Path, index: usize, size: usize, flags: &[String], options: &Options) -> Result<Member, Error> {
        let directory = options.cluster_directory();
        let name = format!("n{index}");
        let url = |port| url(options, port);
        let cgroup = options.large_store.as_ref().and_then(|_| {
            let warn =
                |error: &Error| eprintln!("{error}; the page cache is not limited, only resident memory is checked");
            Cgroup::create(&name, MEMORY_LIMIT).inspect_err(warn).ok()
        });
        let mut command = cgroup.as_ref().map_or_else(|| Command::new(program), |cgroup| cgroup.command(program));
        command.arg(format!("--name={name}")).arg("--data-dir").arg(directory.join(&name));
        for flag in ["listen-client-urls", "advertise-client-urls"] {
            command.arg(format!("--{flag}={}", url(2 * index)));
        }
        for flag in ["listen-peer-urls", "initial-advertise-peer-urls"] {
            command.arg(format!("--{flag}={}", url(2 * index + 1)));
        }
        command.arg(format!("--listen-metrics-urls=http://{}", metrics_address(options, index)));
        let peers = Vec::from_iter((0..size).map(|index| format!("n{index}={}", url(2 * index + 1))));
        let log_level = if options.large_store.is_some() { "info" } else { "warn" };
        command.arg(format!("--initial-cluster={}", peers.join(","))).arg(format!("--log-level={log_level}"));
        command.arg(format!("--quota-backend-bytes={}", bytes(options.quota_gibibytes()))).args(flags);
        command.args(&options.server_flags);
        // The variable would keep an empty member from bootstrapping.
        command.env("ETCD_IMPORT_ETCD_DATA", directory.join(&name).join("member").exists().to_string());
        if options.memory_pressure.is_some() {
            // The limits that a member derives from a cgroup with this memory limit. They are set as environment
            // variables, because etcd ignores unknown variables.
            command.env("ETCD_MAX_BYTES_IN_FLIGHT", ((options.memory << 20) / 4).to_string());
            command.env("ETCD_MAX_WATCH_STREAMS", (options.memory * 32).to_string());
            command.env("ETCD_MAX_WATCHERS", (options.memory * 128).to_string());
        }
        let mut member = Member::spawn(command, address(options, 2 * index), directory.join(format!("{name}.log")))?;
        member.cgroup = cgroup;
        Ok(member)
    }

    fn spawn(mut command: Command, address: String, log: PathBuf) -> Result<Member, Error> {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(std::fs::File::create(&log)?);
        let program = command.get_program().display().to_string();
        let process = command.spawn().map_err(|error| format!("cannot run {program}: {error}"))?;
        Ok(Member { process, command, address, log, cgroup: None })
    }

    fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A running cluster. Member 0 is the one that was the leader after the start.
#[derive(Default)]
pub struct Cluster {
    members: Vec<Member>,
    security_flags: Vec<String>,
    tls: Option<TlsOptions>,
    has_auth: bool,
    token: Option<String>,
}

impl Cluster {
    /// Starts a new cluster with an empty store.
    pub async fn bootstrap(program: &Path, size: usize, options: &Options) -> Result<Cluster, Error> {
        options.remove_cluster_directory()?;
        let mut cluster = Cluster::start(program, size, options).await?;
        if options.auth.is_some() {
            enable_auth(&cluster.connect(0).await?).await?;
            cluster.has_auth = true;
            cluster.log_in().await?;
        }
        Ok(cluster)
    }

    /// Starts a cluster on the existing data, and waits until every member serves.
    pub async fn start(program: &Path, size: usize, options: &Options) -> Result<Cluster, Error> {
        let directory = options.cluster_directory();
        std::fs::create_dir_all(&directory)?;
        let (security_flags, tls) = create_keys(&directory, options)?;
        let mut cluster = Cluster { security_flags, tls, ..Cluster::default() };
        (0..2 * size).try_for_each(|port| ensure_free(&address(options, port)))?;
        for index in 0..size {
            cluster.members.push(Member::start(program, index, size, &cluster.security_flags, options)?);
        }
        for member in 0..size {
            cluster.wait_until_serving(member).await?;
        }
        for member in 1..size {
            let status = cluster.status(member).await?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                cluster.members.swap(0, member);
            }
        }
        Ok(cluster)
    }

    /// Starts the backup agent `program` for a cluster with TLS, with an encrypted archive. Returns it as a cluster of one.
    pub fn start_backup_agent(&self, program: &Path, options: &Options) -> Result<Cluster, Error> {
        let directory = options.cluster_directory();
        let mut command = Command::new(program);
        let key = Command::new(program).args(["keygen", "--out"]).arg(directory.join("backup.key")).output()?.stdout;
        command.args(["run", "--endpoints", self.address(0), "--encrypt-to", str::from_utf8(&key)?.trim()]);
        for (flag, file) in
            [("--to", "archive"), ("--cacert", "trusted-ca.pem"), ("--cert", "cert.pem"), ("--key", "key.pem")]
        {
            command.arg(flag).arg(directory.join(file));
        }
        Ok(Cluster {
            members: vec![Member::spawn(command, String::new(), directory.join("agent.log"))?],
            ..Cluster::default()
        })
    }

    /// Starts the gRPC proxy of `program` in front of member 0. Returns it as a cluster of one, which is measured like
    /// any other.
    pub async fn start_proxy(&self, program: &Path, options: &Options) -> Result<Cluster, Error> {
        let address = address(options, 2 * self.size());
        ensure_free(&address)?;
        let directory = options.cluster_directory();
        let mut command = Command::new(program);
        command.args(["grpc-proxy", "start", "--endpoints", self.address(0), "--listen-addr", &address]);
        command.arg("--data-dir").arg(directory.join("proxy"));
        if options.memory_pressure.is_some() {
            command.arg(format!("--max-bytes-in-flight={}", (options.memory << 20) / 4));
        }
        let members = vec![Member::spawn(command, address, directory.join("proxy.log"))?];
        let mut proxy = Cluster { members, ..Cluster::default() };
        proxy.wait_until_serving(0).await?;
        Ok(proxy)
    }

    /// Adds a learner and starts it, without waiting until it serves. Returns its member ID.
    pub async fn add_learner(&mut self, program: &Path, options: &Options) -> Result<u64, Error> {
        let index = self.size();
        (2 * index..2 * index + 2).try_for_each(|port| ensure_free(&address(options, port)))?;
        let peer_urls = vec![url(options, 2 * index + 1)];
        let request = pb::MemberAddRequest { peer_urls, is_learner: true };
        let added: pb::MemberAddResponse =
            self.connect(0).await?.call("/etcdserverpb.Cluster/MemberAdd", request).await?;
        let flags = [&self.security_flags[..], &["--initial-cluster-state=existing".to_owned()]].concat();
        self.members.push(Member::start(program, index, index + 1, &flags, options)?);
        Ok(added.member.unwrap_or_default().id)
    }

    /// Kills and removes the learner that was added last.
    pub async fn remove_learner(&mut self, id: u64) -> Result<(), Error> {
        self.members.pop();
        self.connect(0).await?.call("/etcdserverpb.Cluster/MemberRemove", pb::MemberRemoveRequest { id }).await
    }

    /// Kills and restarts member 0, and returns the time until it serves a linearizable read.
    pub async fn restart(&mut self) -> Result<Duration, Error> {
        let member = &mut self.members[0];
        member.kill();
        let start = Instant::now();
        member.process = member.command.spawn()?;
        self.wait_until_serving(0).await?;
        Ok(start.elapsed())
    }

    pub fn kill(&mut self) {
        self.members.iter_mut().for_each(Member::kill);
    }

    async fn wait_until_serving(&mut self, member: usize) -> Result<(), Error> {
        let start = Instant::now();
        loop {
            let Err(error) = timeout(Duration::from_secs(1), self.read(member)).await.unwrap_or_else(|e| Err(e.into()))
            else {
                return Ok(());
            };
            let Member { process, log, .. } = &mut self.members[member];
            if let Some(status) = process.try_wait()? {
                return Err(format!("a member exited ({status}); see {}", log.display()).into());
            }
            if START_TIMEOUT < start.elapsed() {
                return Err(format!("a member did not start serving: {error}; see {}", log.display()).into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a linearizable read, which succeeds once there is a leader.
    async fn read(&mut self, member: usize) -> Result<(), Error> {
        // Probe the port directly, because the client library would back off between attempts.
        tokio::net::TcpStream::connect(self.address(member)).await?;
        if self.has_auth {
            // A restart may have invalidated the token.
            self.log_in().await?;
        }
        self.connect(member).await?.call(RANGE, pb::RangeRequest { key: "0".into(), ..Default::default() }).await
    }

    async fn log_in(&mut self) -> Result<(), Error> {
        self.token = None;
        let request = pb::AuthenticateRequest { name: USER.into(), password: PASSWORD.into() };
        let response: pb::AuthenticateResponse = self.connect(0).await?.call(&auth("Authenticate"), request).await?;
        self.token = Some(response.token);
        Ok(())
    }

    pub async fn status(&self, member: usize) -> Result<pb::StatusResponse, Error> {
        self.connect(member).await?.call("/etcdserverpb.Maintenance/Status", pb::StatusRequest {}).await
    }

    pub async fn revision(&self) -> Result<i64, Error> {
        let request = pb::RangeRequest { key: "0".into(), ..Default::default() };
        let response: pb::RangeResponse = self.connect(0).await?.call(RANGE, request).await?;
        Ok(response.header.unwrap_or_default().revision)
    }

    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns the host and port on which a member serves clients.
    pub fn address(&self, member: usize) -> &str {
        &self.members[member].address
    }

    /// Opens a tonic connection to member 0, without TLS or a token.
    pub async fn channel(&self) -> Result<Channel, Error> {
        Ok(Endpoint::from_shared(format!("http://{}", self.address(0)))?.connect().await?)
    }

    pub fn connect(&self, member: usize) -> impl Future<Output = Result<Connection, Error>> + use<> {
        let mut options = ConnectOptions::new();
        let mut scheme = "http";
        if let Some(tls) = &self.tls {
            (options, scheme) = (options.with_tls(tls.clone()), "https");
        }
        if let Some(token) = &self.token {
            options = options.with_token(token);
        }
        let url = format!("{scheme}://{}", self.address(member));
        async move { Connection::open(&url, options).await }
    }

    /// Opens `count` connections, assigned to the members round-robin, with at least one per member.
    pub async fn connect_all(&self, count: usize) -> Result<Vec<Connection>, Error> {
        let size = self.size();
        futures_util::future::try_join_all((0..count.max(size)).map(|index| self.connect(index % size))).await
    }

    /// Returns a memory statistic of member 0 in MiB. `name` is a field of `/proc/PID/status`.
    pub fn mebibytes(&self, name: &str) -> Result<u64, Error> {
        Ok(kibibytes(self.members[0].process.id(), name)? / 1024)
    }

    /// Returns the highest value of a memory statistic among all members, in MiB.
    pub fn max_mebibytes(&self, name: &str) -> Result<f64, Error> {
        self.members
            .iter()
            .try_fold(0.0, |max: f64, member| Ok(max.max(kibibytes(member.process.id(), name)? as f64 / 1024.0)))
    }

    /// Resets each member's `VmHWM` to its current resident memory.
    pub fn reset_peak_memory(&self) -> Result<(), Error> {
        let reset = |member: &Member| std::fs::write(format!("/proc/{}/clear_refs", member.process.id()), "5");
        Ok(self.members.iter().try_for_each(reset)?)
    }

    /// Waits until the members have used less than 5% of a core for one second, or until `limit` has passed.
    pub async fn wait_until_idle(&self, limit: Duration) -> Result<(), Error> {
        let start = Instant::now();
        loop {
            let before = self.cpu_micros()?;
            sleep(Duration::from_secs(1)).await;
            if self.cpu_micros()? - before < 50_000.0 || limit < start.elapsed() {
                return Ok(());
            }
        }
    }

    /// Returns the CPU time that all members have used, in microseconds.
    pub fn cpu_micros(&self) -> Result<f64, Error> {
        (0..self.size()).map(|member| self.cpu_micros_of(member)).sum()
    }

    pub fn cpu_micros_of(&self, member: usize) -> Result<f64, Error> {
        Ok(process_ticks(&self.members[member].process.id().to_string())? as f64 * TICK_MICROS)
    }
}

/// Returns the host and port on which a member serves its metrics, always without TLS.
pub fn metrics_address(options: &Options, index: usize) -> String {
    /// Above the client and peer ports of the largest cluster and of a proxy.
    const FIRST_OFFSET: usize = 50;
    address(options, FIRST_OFFSET + index)
}

/// Returns the host and port at an offset from `--port`.
fn address(options: &Options, offset: usize) -> String {
    format!("127.0.0.1:{}", usize::from(options.port) + offset)
}

fn url(options: &Options, offset: usize) -> String {
    format!("{}://{}", if options.tls { "https" } else { "http" }, address(options, offset))
}

/// Fails if the address is in use, because the server that listens there would receive the load.
fn ensure_free(address: &str) -> Result<(), Error> {
    let listener = std::net::TcpListener::bind(address);
    Ok(listener.map(drop).map_err(|error| format!("cannot listen on {address}: {error}; choose another --port"))?)
}

/// Returns a field of `/proc/PID/status`.
pub fn kibibytes(process: u32, name: &str) -> Result<u64, Error> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    Ok(field(&status, name).ok_or("the server has exited")?.trim_end_matches(" kB").parse()?)
}

/// Returns the user and system time of a process, which is a process ID or `self`.
pub fn process_ticks(process: &str) -> Result<u64, Error> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The second field is a name in parentheses and may contain anything.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let times = fields.get(11..13).ok_or_else(|| format!("/proc/{process}/stat has too few fields"))?;
    Ok(times[0].parse::<u64>()? + times[1].parse::<u64>()?)
}

pub fn bytes(gibibytes: f64) -> u64 {
    (gibibytes * f64::from(1 << 30)) as u64
}
