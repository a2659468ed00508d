//! The subcommands `evenkeel grpc-proxy start` and `evenkeel gateway start`, which have etcd's flags. As in etcd, they
//! read neither `ETCD_*` variables nor a configuration file.

mod grpc;
mod pages;
mod tcp;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use crate::cli::notify;
use crate::cli::signals::{Signals, name_of};
use crate::flags::arguments::CommandLine;
use crate::flags::{LogLevel, LogSettings, addresses, go};
use clap::{Args, CommandFactory, Parser, Subcommand};
use evenkeel_proto::url::Url;
use evenkeel_server::env::real::files;
use evenkeel_server::transport::dial;
use evenkeel_server::transport::dns::{Resolver, Target};
use evenkeel_server::transport::tls::Tls;

use crate::logging;
use crate::process::runtime;

/// The timeout for connecting to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const DEFAULT_ADDRESS: &str = "127.0.0.1:23790";

#[derive(Parser)]
#[command(name = "evenkeel", bin_name = "evenkeel")]
enum Command {
    /// The gRPC proxy, which forwards calls to a cluster and coalesces watches
    #[command(subcommand)]
    GrpcProxy(Start<grpc::Flags>),
    /// The TCP proxy, which forwards each connection to one member
    #[command(subcommand)]
    Gateway(Start<tcp::Flags>),
}

#[derive(Subcommand)]
enum Start<F: Args> {
    /// Start the proxy
    #[command(args_override_self = true)]
    Start(Box<F>),
}

/// The flags with which both proxies find the members.
#[derive(Args)]
struct Members {
    /// Comma-separated client endpoints of the members
    #[arg(long, default_value = "127.0.0.1:2379", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// DNS domain whose SRV records list the endpoints. They take precedence over --endpoints
    #[arg(long, default_value = "")]
    discovery_srv: String,
    /// Suffix of the service name in the SRV queries
    #[arg(long, default_value = "")]
    discovery_srv_name: String,
    /// Accept SRV records whose hosts do not have a certificate for the domain
    #[arg(long, default_value = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    insecure_discovery: Switch,
}

/// A boolean flag that also accepts a value, as Go's do. The alias keeps clap from treating it as a plain `bool`.
type Switch = bool;

fn boolean(text: &str) -> Result<bool, &'static str> {
    go::boolean(text).ok_or("it must be true or false")
}

fn duration(text: &str) -> Result<Duration, String> {
    go::duration(text).ok_or_else(|| go::duration_fault(text))
}

/// Returns the text of a flag, unless it is empty.
fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// A member's client URL, with the priority and the weight of its SRV record.
struct Endpoint {
    url: String,
    priority: u16,
    weight: u16,
}

impl Members {
    /// Returns at least one endpoint. One without a scheme gets `scheme`. `tls` verifies the hosts of SRV records.
    async fn endpoints(&self, scheme: &str, tls: &Tls) -> Result<Vec<Endpoint>, String> {
        let discovered = if self.discovery_srv.is_empty() { Vec::new() } else { self.discover(tls).await? };
        if !discovered.is_empty() {
            return Ok(discovered);
        }
        let endpoint = |text: &str| {
            let url = addresses::url(text, scheme, addresses::LOCAL_HOST);
            match Url::of(&url).is_complete() {
                true => Ok(Endpoint { url, priority: 0, weight: 0 }),
                false => Err(format!("--endpoints: {text:?} is neither [http[s]://]HOST:PORT nor unix[s]://PATH")),
            }
        };
        // Templates often leave a trailing comma.
        let listed = Vec::from_iter(self.endpoints.iter().map(|text| text.trim()).filter(|text| !text.is_empty()));
        if listed.is_empty() {
            return Err("--endpoints must name at least one member".into());
        }
        listed.into_iter().map(endpoint).collect()
    }

    async fn discover(&self, tls: &Tls) -> Result<Vec<Endpoint>, String> {
        let suffix = given(&self.discovery_srv_name).map(|name| format!("-{name}")).unwrap_or_default();
        let domain = &self.discovery_srv;
        let mut endpoints = Vec::new();
        let [secure, plain] = ["etcd-client-ssl", "etcd-client"].map(|name| format!("_{name}{suffix}._tcp.{domain}"));
        let found = Resolver::of_system().targets([&secure, &plain]).await;
        let has_records = found.iter().flatten().any(|targets| !targets.is_empty());
        for (scheme, targets) in ["https", "http"].into_iter().zip(found) {
            match &targets {
                // Unlike a new cluster, a proxy does not need to know all members.
                Err(error) if has_records => tracing::warn!(%error, "error querying DNS SRV records"),
                Err(error) => return Err(format!("error querying DNS SRV records: {error}")),
                Ok(_) => {}
            }
            for Target { host, port, priority, weight } in targets.unwrap_or_default() {
                let url = format!("{scheme}://{host}:{port}");
                let verified = async {
                    let stream = dial::connect(&format!("http://{host}:{port}"), None).await?;
                    tls.connect(stream, domain.trim_end_matches('.')).await.map(drop)
                };
                let verified = match self.insecure_discovery {
                    true => Ok(()),
                    false if scheme == "http" => Err(std::io::Error::other("it does not use TLS")),
                    false => {
                        tokio::time::timeout(CONNECT_TIMEOUT, verified).await.unwrap_or_else(|late| Err(late.into()))
                    }
                };
                match verified {
                    Ok(()) => endpoints.push(Endpoint { url, priority, weight }),
                    Err(error) => tracing::warn!(url, %error, "ignoring a discovered endpoint"),
                }
            }
        }
        if has_records && endpoints.is_empty() {
            return Err(format!(
                "no discovered endpoint has a certificate for {domain}; issue one, or set --insecure-discovery"
            ));
        }
        Ok(endpoints)
    }
}

/// Returns a listen address, such as `:2379`, as a URL that can be bound.
async fn listen_url(scheme: &str, address: &str) -> Result<String, String> {
    let address = addresses::host_and_port(address, addresses::ANY_HOST);
    let found = tokio::net::lookup_host(&address).await.map(Vec::from_iter);
    let found = found.map_err(|error| format!("cannot listen on {address}: {error}; write it as HOST:PORT"))?;
    let first = found.iter().min_by_key(|found| found.is_ipv6());
    first
        .map(|first| format!("{scheme}://{first}"))
        .ok_or_else(|| format!("the listen address {address} does not resolve"))
}

/// Reports to systemd that the proxy is listening, and resolves at a stop signal.
async fn until_stopped(mut signals: Signals) {
    if let Some(path) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = notify::Manager::at(&path).and_then(|manager| manager.send("READY=1"))
    {
        tracing::warn!(%error, "failed to notify systemd for readiness");
    }
    tracing::info!(signal = name_of(signals.next().await), "received signal; shutting down");
}

/// Parses the command line. Also returns the words that belong to no flag, which etcd ignores.
fn parse(arguments: impl Iterator<Item = OsString>) -> Result<(Command, Vec<OsString>), clap::Error> {
    let mut line = CommandLine::read(Command::command(), arguments)?;
    let is_gateway = line.commands.get(1).is_some_and(|name| name == "gateway");
    for (flag, value) in &mut line.flags {
        let Some(text) = value.as_ref().and_then(|value| value.to_str()) else { continue };
        let urls = |host| Vec::from_iter(text.split(',').map(|url| addresses::socket_url(url.trim(), host))).join(",");
        *value = Some(match &flag[..] {
            "--endpoints" if is_gateway => urls(addresses::LOCAL_HOST).into(),
            "--metrics-addr" => urls(addresses::ANY_HOST).into(),
            // A negative size selects the default, as 0 does.
            "--max-send-bytes" | "--max-recv-bytes" if go::signed(text).is_some_and(i64::is_negative) => "0".into(),
            _ => continue,
        });
    }
    let is_start = line.commands.get(2).is_some_and(|name| name == "start");
    let ignored = if is_start { std::mem::take(&mut line.words) } else { Vec::new() };
    Ok((Command::try_parse_from(line.into_arguments())?, ignored))
}

/// Runs one of the two subcommands. `arguments` includes the program name.
pub fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let (command, ignored) = match parse(arguments) {
        Ok(parsed) => parsed,
        Err(error) => {
            let _ = error.print();
            return if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
        }
    };
    let mut log = LogSettings::default();
    if matches!(&command, Command::GrpcProxy(Start::Start(flags)) if flags.debug) {
        log.level = LogLevel::Debug;
    }
    let run = || {
        logging::start(&log).map_err(|error| error.to_string())?;
        if !ignored.is_empty() {
            tracing::warn!(words = ?ignored, "ignoring words that belong to no flag; write a value as --flag=value");
        }
        files::raise_limit();
        let runtime = runtime::build()?;
        let end = runtime.block_on(async {
            let signals = Signals::new().map_err(|error| format!("cannot listen for signals: {error}"))?;
            match command {
                Command::GrpcProxy(Start::Start(flags)) => grpc::serve(*flags, signals).await,
                Command::Gateway(Start::Start(flags)) => tcp::serve(*flags, signals).await,
            }
        });
        runtime.shutdown_background();
        end
    };
    let end = run().inspect_err(|reason: &String| logging::fatal(&log, reason));
    logging::finish();
    if end.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
