//! Starts and monitors the server processes under test.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel::config::tls::{KeyFiles, TlsConfig};
use evenkeel::ports::dial::dial;
use evenkeel::ports::tls::Tls;
use evenkeel_proto::etcdserverpb::RangeRequest;
use evenkeel_proto::etcdserverpb::auth_client::AuthClient;
use evenkeel_proto::etcdserverpb::kv_client::KvClient;
use evenkeel_proto::{authpb, etcdserverpb as pb};
use tonic::service::interceptor::{InterceptedService, Interceptor};
use tonic::transport::Channel;

use super::connection::{Link, RANGE};
use super::{Failure, Options};

/// The timeout for a cluster to start serving.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The kernel's unit of process times, in microseconds.
pub const TICK_MICROS: f64 = 10_000.0;

/// Running servers; killed when dropped.
pub struct Cluster {
    pub children: Vec<Child>,
    /// The commands that started the servers.
    commands: Vec<Command>,
    pub endpoints: Vec<String>,
    pub tls: Option<Tls>,
    pub token: Token,
}

impl Cluster {
    pub async fn start(
        program: &Path,
        data: &Path,
        size: usize,
        &Options { port, tls, ref users, ref siege, memory, .. }: &Options,
    ) -> Result<Cluster, Failure> {
        std::fs::create_dir_all(data)?;
        let scheme = if tls { "https" } else { "http" };
        let file = |name: &str| data.join(name).display().to_string();
        std::fs::write(file("jwt.pem"), rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?.serialize_pem())?;
        let own = TlsConfig {
            self_signed_years: Some(1),
            ..TlsConfig::of(KeyFiles { cert: file("cert.pem"), key: file("key.pem") })
        };
        let own = tls.then(|| Tls::open(&own, &[])).transpose()?;
        let url = |index: usize, peer: u16| format!("{scheme}://127.0.0.1:{}", port + 2 * index as u16 + peer);
        let members: Vec<String> = (0..size).map(|index| format!("n{index}={}", url(index, 1))).collect();
        let endpoints = (0..size).map(|index| url(index, 0)).collect();
        let mut cluster =
            Cluster { children: Vec::new(), commands: Vec::new(), endpoints, tls: own, token: Token(None) };
        for index in 0..size {
            let log = std::fs::File::create(data.join(format!("n{index}.log")))?;
            let mut command = Command::new(program);
            command.arg(format!("--name=n{index}"));
            command.arg(format!("--data-dir={}", data.join(format!("n{index}")).display()));
            for flag in ["listen-client-urls", "advertise-client-urls"] {
                command.arg(format!("--{flag}={}", url(index, 0)));
            }
            for flag in ["listen-peer-urls", "initial-advertise-peer-urls"] {
                command.arg(format!("--{flag}={}", url(index, 1)));
            }
            command.arg(format!("--initial-cluster={}", members.join(","))).arg("--log-level=warn");
            command.args([format!("--auto-tls={tls}"), format!("--peer-auto-tls={tls}")]);
            command.arg(format!("--quota-backend-bytes={}", 8_u64 << 30));
            command.args(users.iter().map(|kind| match kind.as_str() {
                "jwt" => format!("--auth-token=jwt,sign-method=RS256,priv-key={}", file("jwt.pem")),
                kind => format!("--auth-token={kind}"),
            }));
            if !siege.is_empty() {
                // The limits that a member derives from a cgroup with this memory limit. They are set as environment
                // variables, because etcd ignores unknown variables.
                command.env("ETCD_MAX_BYTES_IN_FLIGHT", ((memory << 20) / 4).to_string());
                command.env("ETCD_MAX_WATCH_STREAMS", (memory * 32).to_string());
                command.env("ETCD_MAX_WATCHERS", (memory * 128).to_string());
            }
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
            cluster.children.push(command.spawn().map_err(|error| format!("{}: {error}", program.display()))?);
            cluster.commands.push(command);
        }
        let deadline = Instant::now() + TIMEOUT;
        for endpoint in &cluster.endpoints {
            while let Err(error) = ask_once(endpoint, cluster.tls.as_ref()).await {
                if deadline < Instant::now() {
                    return Err(format!(
                        "{} did not start serving: {error}; logs are in {}",
                        program.display(),
                        data.display()
                    )
                    .into());
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        if users.is_some() {
            cluster.token = log_in(cluster.channel().await?).await?;
        }
        Ok(cluster)
    }

    /// Kills and restarts the first member, and returns the time until it serves a linearizable read.
    pub async fn restart(&mut self) -> Result<Duration, Failure> {
        self.children[0].kill()?;
        self.children[0].wait()?;
        let began = Instant::now();
        self.children[0] = self.commands[0].spawn()?;
        let read = async || {
            let request = RangeRequest { key: "0".into(), ..RangeRequest::default() };
            // Probe the port directly, because the client library would back off between attempts.
            tokio::net::TcpStream::connect(self.endpoints[0].rsplit('/').next().unwrap_or_default()).await?;
            self.link(0).await?.call::<()>(RANGE, request).await
        };
        while let Err(error) = read().await {
            if TIMEOUT < began.elapsed() {
                return Err(format!("the member did not serve after its restart: {error}").into());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(began.elapsed())
    }

    pub async fn channel(&self) -> Result<Channel, Failure> {
        Ok(dial(&self.endpoints[0], self.tls.as_ref(), |it| it).await?)
    }

    pub async fn kv(&self) -> Result<Kv, Failure> {
        Ok(KvClient::with_interceptor(self.channel().await?, self.token.clone()))
    }

    pub async fn link(&self, member: usize) -> Result<Link, Failure> {
        let token = self.token.0.as_ref().map(|token| token.to_str()).transpose()?;
        Link::to(&self.endpoints[member], self.tls.as_ref(), token).await
    }

    /// Opens `connections` connections, assigned to the members round-robin, with at least one per member.
    pub async fn links(&self, connections: usize) -> Result<Vec<Link>, Failure> {
        let members = self.endpoints.len();
        futures_util::future::try_join_all((0..connections.max(members)).map(|at| self.link(at % members))).await
    }

    /// Returns a memory statistic of the first member in MiB. `name` is a field of `/proc/PID/status`.
    pub fn mebibytes(&self, name: &str) -> Result<u64, Failure> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.children[0].id()))?;
        let kibibytes = status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().nth(1));
        Ok(kibibytes.ok_or("the server has ended")?.parse::<u64>()? / 1024)
    }

    /// CPU time that the servers have used, in microseconds.
    pub fn cpu_micros(&self) -> Result<f64, Failure> {
        let mut ticks = 0;
        for child in &self.children {
            ticks += process_ticks(&child.id().to_string())?;
        }
        Ok(ticks as f64 * TICK_MICROS)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Sends a linearizable read, which succeeds once there is a leader.
async fn ask_once(endpoint: &str, tls: Option<&Tls>) -> Result<(), Failure> {
    let channel = dial(endpoint, tls, |it| it.timeout(Duration::from_secs(1))).await?;
    KvClient::new(channel).range(RangeRequest { key: "health".into(), ..RangeRequest::default() }).await?;
    Ok(())
}

/// User and system time of a process, from its line in /proc.
pub fn process_ticks(process: &str) -> Result<u64, Failure> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The second field is a name in parentheses and may contain anything.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    Ok(fields.get(11).ok_or("short")?.parse::<u64>()? + fields.get(12).ok_or("short")?.parse::<u64>()?)
}

pub type Kv = KvClient<InterceptedService<Channel, Token>>;

#[derive(Clone)]
pub struct Token(Option<tonic::metadata::AsciiMetadataValue>);

impl Interceptor for Token {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

/// Enables authentication. Returns the token of a non-root user with access to the keys that start with a digit.
async fn log_in(channel: Channel) -> Result<Token, Failure> {
    let (mut auth, password) = (AuthClient::new(channel), "for measuring");
    for name in ["root", "app"] {
        auth.user_add(pb::AuthUserAddRequest { name: name.into(), password: password.into(), ..Default::default() })
            .await?;
        auth.role_add(pb::AuthRoleAddRequest { name: name.into() }).await?;
        auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() }).await?;
    }
    let perm = Some(authpb::Permission {
        perm_type: authpb::permission::Type::Readwrite as i32,
        key: "0".into(),
        range_end: ":".into(),
    });
    auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm }).await?;
    auth.auth_enable(pb::AuthEnableRequest {}).await?;
    let login = auth.authenticate(pb::AuthenticateRequest { name: "app".into(), password: password.into() }).await?;
    Ok(Token(Some(login.into_inner().token.parse()?)))
}
