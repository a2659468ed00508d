//! Starts and monitors the server processes under test. All of them listen on loopback only.

mod cgroup;
pub mod environment;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel_client::{ConnectOptions, TlsOptions};
use evenkeel_proto::{authpb, etcdserverpb as pb};
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::client::connection::{Connection, RANGE};
use crate::cluster::cgroup::Cgroup;
use crate::cluster::environment::field;
use crate::error::Error;
use crate::options::{Options, TokenType};

/// The timeout for a member to start serving.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The kernel's unit of process times, in microseconds.
pub const TICK_MICROS: f64 = 10_000.0;
/// The memory limit of each member with `--large-store`.
pub const MEMORY_LIMIT: u64 = 2 << 30;
const USER: &str = "app";
const PASSWORD: &str = "benchmark";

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
        let (directory, name) = (options.cluster_directory(), format!("n{index}"));
        let url = |port| format!("{}://{}", if options.tls { "https" } else { "http" }, address(options, port));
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
        let peers = Vec::from_iter((0..size).map(|index| format!("n{index}={}", url(2 * index + 1))));
        let log_level = if options.large_store.is_some() { "info" } else { "warn" };
        command.arg(format!("--initial-cluster={}", peers.join(","))).arg(format!("--log-level={log_level}"));
        command.arg(format!("--quota-backend-bytes={}", bytes(options.quota_gibibytes()))).args(flags);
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
pub struct Cluster {
    members: Vec<Member>,
    /// The members' self-signed certificate in PEM format, if they use TLS.
    certificate: Option<String>,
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
        let (security_flags, certificate) = create_keys(&directory, options)?;
        let mut cluster = Cluster { members: Vec::new(), certificate, has_auth: false, token: None };
        (0..2 * size).try_for_each(|port| ensure_free(&address(options, port)))?;
        for index in 0..size {
            cluster.members.push(Member::start(program, index, size, &security_flags, options)?);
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

    /// Starts the gRPC proxy of `program` in front of member 0. Returns it as a cluster of one, which is measured like
    /// any other.
    pub async fn start_proxy(&self, program: &Path, options: &Options) -> Result<Cluster, Error> {
        let address = address(options, 2 * self.size());
        ensure_free(&address)?;
        let (directory, mut command) = (options.cluster_directory(), Command::new(program));
        command.args(["grpc-proxy", "start", "--endpoints", self.address(0), "--listen-addr", &address]);
        command.arg("--data-dir").arg(directory.join("proxy"));
        if options.memory_pressure.is_some() {
            command.arg(format!("--max-bytes-in-flight={}", (options.memory << 20) / 4));
        }
        let members = vec![Member::spawn(command, address, directory.join("proxy.log"))?];
        let mut proxy = Cluster { members, certificate: None, has_auth: false, token: None };
        proxy.wait_until_serving(0).await?;
        Ok(proxy)
    }

    /// Adds a learner and starts it, without waiting until it serves. Returns its member ID.
    pub async fn add_learner(&mut self, program: &Path, options: &Options) -> Result<u64, Error> {
        let index = self.size();
        (2 * index..2 * index + 2).try_for_each(|port| ensure_free(&address(options, port)))?;
        let peer_urls = vec![format!("http://{}", address(options, 2 * index + 1))];
        let request = pb::MemberAddRequest { peer_urls, is_learner: true };
        let added: pb::MemberAddResponse =
            self.connect(0).await?.call("/etcdserverpb.Cluster/MemberAdd", request).await?;
        let flags = ["--initial-cluster-state=existing".to_owned()];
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

    pub async fn connect(&self, member: usize) -> Result<Connection, Error> {
        let (mut options, mut scheme) = (ConnectOptions::new(), "http");
        if let Some(certificate) = &self.certificate {
            (options, scheme) = (options.with_tls(TlsOptions::new().ca_certificate(certificate.as_str())), "https");
        }
        if let Some(token) = &self.token {
            options = options.with_token(token);
        }
        Connection::open(&format!("{scheme}://{}", self.address(member)), options).await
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
        let ticks = self.members.iter().map(|member| process_ticks(&member.process.id().to_string()));
        Ok(ticks.sum::<Result<u64, _>>()? as f64 * TICK_MICROS)
    }
}

/// Returns the host and port at an offset from `--port`.
fn address(options: &Options, offset: usize) -> String {
    format!("127.0.0.1:{}", usize::from(options.port) + offset)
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

/// Writes the keys for `--tls` and `--auth`. Returns the servers' flags and the certificate that clients must trust.
fn create_keys(directory: &Path, options: &Options) -> Result<(Vec<String>, Option<String>), Error> {
    let write = |name: &str, pem: String| {
        let path = directory.join(name);
        std::fs::write(&path, pem).map(|()| path.display().to_string())
    };
    let (mut flags, mut certificate) = (Vec::new(), None);
    if options.tls {
        let key = rcgen::KeyPair::generate()?;
        let pem = rcgen::CertificateParams::new(["127.0.0.1".to_owned()])?.self_signed(&key)?.pem();
        flags.push(format!("--cert-file={}", write("cert.pem", pem.clone())?));
        flags.push(format!("--key-file={}", write("key.pem", key.serialize_pem())?));
        flags.push("--peer-auto-tls".to_owned());
        certificate = Some(pem);
    }
    if options.auth == Some(TokenType::Jwt) {
        let key = write("jwt.pem", rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?.serialize_pem())?;
        flags.push(format!("--auth-token=jwt,sign-method=RS256,priv-key={key}"));
    }
    Ok((flags, certificate))
}

fn auth(method: &str) -> String {
    format!("/etcdserverpb.Auth/{method}")
}

/// Enables authentication, with a non-root user that has access to the keys that start with a digit.
async fn enable_auth(connection: &Connection) -> Result<(), Error> {
    for name in ["root", USER] {
        let user = pb::AuthUserAddRequest { name: name.into(), password: PASSWORD.into(), ..Default::default() };
        connection.call::<()>(&auth("UserAdd"), user).await?;
        connection.call::<()>(&auth("RoleAdd"), pb::AuthRoleAddRequest { name: name.into() }).await?;
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        connection.call::<()>(&auth("UserGrantRole"), grant).await?;
    }
    let perm_type = authpb::permission::Type::Readwrite as i32;
    let perm = Some(authpb::Permission { perm_type, key: "0".into(), range_end: ":".into() });
    let grant = pb::AuthRoleGrantPermissionRequest { name: USER.into(), perm };
    connection.call::<()>(&auth("RoleGrantPermission"), grant).await?;
    connection.call(&auth("AuthEnable"), pb::AuthEnableRequest {}).await
}

pub fn bytes(gibibytes: f64) -> u64 {
    (gibibytes * f64::from(1 << 30)) as u64
}
