//! `evenkeel grpc-proxy start`: the flags and the listeners of [`evenkeel_server::proxy`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::flags::{Settings, tls, urls};
use clap::Args;
use evenkeel_client::raw::Channel;
use evenkeel_client::{ConnectOptions, Connector};
use evenkeel_proto::url::Url;
use evenkeel_server::config::Config;
use evenkeel_server::config::capacity::Capacity;
use evenkeel_server::config::tls::{KeyFiles, TlsConfig};
use evenkeel_server::env::real::clock::RealClock;
use evenkeel_server::env::real::files::{self, ConnectionClass};
use evenkeel_server::member::budget::Budget;
use evenkeel_server::proxy::{Proxy, ProxyConfig};
use evenkeel_server::transport::connection::{ListenerConfig, client_limits};
use evenkeel_server::transport::socket::{Port, Stream};
use evenkeel_server::transport::tls::Tls;
use evenkeel_server::transport::{dial, listen};
use futures_core::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::pages::Pages;
use super::{DEFAULT_ADDRESS, Members, Signals, Switch, boolean, duration, given, listen_url, until_stopped};
use crate::process::{allocator, machine, memory_limit};

/// The memory budget of `--metrics-addr`, which clients cannot use up.
const METRICS_BUDGET_BYTES: usize = 16 << 20;

#[derive(Args)]
pub struct Flags {
    /// Address to listen on
    #[arg(long, default_value = DEFAULT_ADDRESS)]
    listen_addr: String,
    /// Address that the member list reports for this proxy. If it is empty, the cluster's member list is returned
    #[arg(long, default_value = DEFAULT_ADDRESS)]
    advertise_client_url: String,
    /// Additional URL to listen on that serves only the metrics and health endpoints
    #[arg(long, default_value = "")]
    metrics_addr: String,
    /// Prefix to add to all keys
    #[arg(long, default_value = "")]
    namespace: String,
    /// Key prefix under which the proxy registers itself. Requires --resolver-ttl
    #[arg(long, default_value = "")]
    resolver_prefix: String,
    /// TTL of the registration, in seconds
    #[arg(long, default_value = "0")]
    resolver_ttl: u32,
    /// Maximum memory, in bytes, for requests, responses, watchers and buffered events. The default is 1 GiB, or a quarter of the cgroup's memory limit up to 4 GiB. Not in etcd
    #[arg(long)]
    max_bytes_in_flight: Option<usize>,
    /// Log at the debug level
    #[arg(long, default_value = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub debug: Switch,
    #[command(flatten, next_help_heading = "Connections to members")]
    members: Members,
    #[command(flatten)]
    outgoing: Outgoing,
    #[command(flatten, next_help_heading = "Connections from clients")]
    incoming: Incoming,
    #[command(flatten, next_help_heading = "Accepted without effect")]
    ignored: Ignored,
}

#[derive(Args)]
struct Outgoing {
    /// Interval at which the endpoints are replaced with the members' client URLs. 0 disables that
    #[arg(long, default_value = "0", value_parser = duration)]
    endpoints_auto_sync_interval: Duration,
    /// Time without traffic after which a member is pinged. 0 means 10s
    #[arg(long, default_value = "0", value_parser = duration)]
    dial_keepalive_time: Duration,
    /// Time to wait for the response to a ping, if --dial-keepalive-time is set
    #[arg(long, default_value = "20s", value_parser = duration)]
    dial_keepalive_timeout: Duration,
    /// Maximum size of a request, in bytes
    #[arg(long, default_value = "1572864")]
    max_send_bytes: usize,
    /// Maximum size of a response, in bytes
    #[arg(long, default_value = "2147483647")]
    max_recv_bytes: usize,
    /// Path to the TLS client certificate (PEM) to present to members. Its name never counts as a caller's user
    #[arg(long, default_value = "")]
    cert: String,
    /// Path to the private key (PEM) for --cert
    #[arg(long, default_value = "")]
    key: String,
    /// Path to the CA certificates (PEM) used to verify members
    #[arg(long, default_value = "")]
    cacert: String,
    /// Do not verify the certificates of members
    #[arg(long, default_value = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    insecure_skip_tls_verify: Switch,
}

#[derive(Args)]
struct Incoming {
    /// Path to the TLS certificate (PEM) to present to clients
    #[arg(long, default_value = "")]
    cert_file: String,
    /// Path to the private key (PEM) for --cert-file
    #[arg(long, default_value = "")]
    key_file: String,
    /// Path to the CA certificates (PEM) used to verify clients. If set, clients must present a certificate
    #[arg(long, default_value = "")]
    trusted_ca_file: String,
    /// Path to the certificate revocation list for client certificates
    #[arg(long, default_value = "")]
    client_crl_file: String,
    /// Generate a self-signed certificate and use it to serve clients over TLS
    #[arg(long, default_value = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    auto_tls: Switch,
    /// Validity period, in years, of the certificate that --auto-tls generates
    #[arg(long, default_value = "1", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    self_signed_cert_validity: u32,
    /// Directory for the certificate that --auto-tls generates
    #[arg(long, default_value = "default.proxy")]
    data_dir: String,
    /// Comma-separated TLS 1.2 cipher suites to allow
    #[arg(long, value_delimiter = ',')]
    listen_cipher_suites: Vec<String>,
    /// Minimum TLS version: TLS1.2 or TLS1.3
    #[arg(long, default_value = "TLS1.2")]
    tls_min_version: String,
    /// Maximum TLS version. Empty means TLS1.3
    #[arg(long, default_value = "")]
    tls_max_version: String,
    /// Interval at which idle client connections are pinged
    #[arg(long, default_value = "2h", value_parser = duration)]
    grpc_keepalive_interval: Duration,
    /// Time to wait for the response to a ping before closing the client connection
    #[arg(long, default_value = "20s", value_parser = duration)]
    grpc_keepalive_timeout: Duration,
    /// Maximum number of concurrent streams on one client connection
    #[arg(long, default_value = "4294967295")]
    max_concurrent_streams: u32,
}

#[derive(Args)]
struct Ignored {
    /// The proxy has no cache, so it forwards every read
    #[arg(long)]
    experimental_leasing_prefix: Option<String>,
    /// It has no effect in etcd either
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    experimental_serializable_ordering: Option<String>,
    /// Calls are not logged
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    experimental_enable_grpc_logging: Option<String>,
    /// There is no Go runtime to profile
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_pprof: Option<String>,
    /// Idle connections are not pinged
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    permit_without_stream: Option<String>,
    /// Only ping floods are limited
    #[arg(long)]
    grpc_keepalive_min_time: Option<String>,
}

impl Ignored {
    fn warn(&self) {
        for (flag, value) in [
            ("experimental-leasing-prefix", &self.experimental_leasing_prefix),
            ("experimental-serializable-ordering", &self.experimental_serializable_ordering),
            ("experimental-enable-grpc-logging", &self.experimental_enable_grpc_logging),
            ("enable-pprof", &self.enable_pprof),
            ("permit-without-stream", &self.permit_without_stream),
            ("grpc-keepalive-min-time", &self.grpc_keepalive_min_time),
        ] {
            if value.is_some() {
                tracing::warn!("--{flag} has no effect; see `evenkeel grpc-proxy start --help`");
            }
        }
    }
}

fn key_files(cert: &str, key: &str, flags: &str) -> Result<Option<KeyFiles>, String> {
    match (given(cert), given(key)) {
        (Some(cert), Some(key)) => Ok(Some(KeyFiles { cert, key })),
        (None, None) => Ok(None),
        _ => Err(format!("{flags} must both be present")),
    }
}

impl Incoming {
    fn tls(&self) -> Result<Option<TlsConfig>, String> {
        let trusted_ca_file = given(&self.trusted_ca_file);
        let crl_file = given(&self.client_crl_file);
        if trusted_ca_file.is_none() && crl_file.is_some() {
            return Err("--client-crl-file requires --trusted-ca-file".into());
        }
        let generated = |what| format!("{}/fixtures/proxy/{what}.pem", self.data_dir);
        let (identity, self_signed_years) =
            match key_files(&self.cert_file, &self.key_file, "--cert-file and --key-file")? {
                Some(files) => (files, None),
                None if self.auto_tls => {
                    (KeyFiles { cert: generated("cert"), key: generated("key") }, Some(self.self_signed_cert_validity))
                }
                None if trusted_ca_file.is_some() => {
                    return Err("--trusted-ca-file needs --cert-file and --key-file".into());
                }
                None => return Ok(None),
            };
        Ok(Some(TlsConfig {
            self_signed_years,
            client_cert_auth: trusted_ca_file.is_some(),
            trusted_ca_file,
            crl_file,
            versions: tls::versions(&self.tls_min_version, &self.tls_max_version).map_err(|error| error.message)?,
            cipher_suites: self.listen_cipher_suites.iter().flat_map(|name| given(name)).collect(),
            ..TlsConfig::of(identity)
        }))
    }
}

/// Connects to members with the same certificate rules as the server's.
struct Dialer(Tls);

impl Connector for Dialer {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Stream>> {
        let url = url.to_owned();
        let tls = self.0.clone();
        Box::pin(async move { dial::connect(&url, Some(&tls)).await })
    }
}

/// Returns the channel to the members, and the TLS configuration that it uses.
async fn connect(members: &Members, flags: &Outgoing) -> Result<(Channel, Tls), String> {
    let identity = key_files(&flags.cert, &flags.key, "--cert and --key")?;
    let ca = given(&flags.cacert);
    let scheme = if identity.is_some() || ca.is_some() || flags.insecure_skip_tls_verify { "https" } else { "http" };
    let tls = Tls::client_only(identity.as_ref(), ca, flags.insecure_skip_tls_verify)?;
    let endpoints = Vec::from_iter(members.endpoints(scheme, &tls).await?.into_iter().map(|endpoint| endpoint.url));
    let mut options = ConnectOptions::new().with_connector(Arc::new(Dialer(tls.clone())));
    if !flags.dial_keepalive_time.is_zero() {
        options = options.with_keep_alive(flags.dial_keepalive_time, flags.dial_keepalive_timeout);
    }
    let most = if flags.max_recv_bytes == 0 { i32::MAX as usize } else { flags.max_recv_bytes };
    Ok((Channel::balanced(&endpoints, options.with_max_decoding_message_size(most)), tls))
}

impl Flags {
    fn config(&self, capacity: &Capacity) -> Result<ProxyConfig, String> {
        let resolver = match (given(&self.resolver_prefix), self.resolver_ttl) {
            (None, 0) => None,
            (Some(prefix), ttl @ 1..) if !self.advertise_client_url.is_empty() => Some((prefix, ttl.into())),
            _ => {
                return Err(
                    "--resolver-prefix, --resolver-ttl and --advertise-client-url must all be set to register".into()
                );
            }
        };
        let defaults = ProxyConfig::default();
        Ok(ProxyConfig {
            name: dns_lookup::get_hostname().unwrap_or_default(),
            advertise_client_url: self.advertise_client_url.clone(),
            namespace: self.namespace.clone().into(),
            resolver,
            auto_sync_interval: Some(self.outgoing.endpoints_auto_sync_interval).filter(|it| !it.is_zero()),
            request_bytes_max: Some(self.outgoing.max_send_bytes)
                .filter(|it| 0 < *it)
                .unwrap_or(defaults.request_bytes_max),
            budget_bytes: self.max_bytes_in_flight.unwrap_or(capacity.bytes_in_flight),
            ..defaults
        })
    }
}

pub(super) async fn serve(flags: Flags, signals: Signals) -> Result<(), String> {
    flags.ignored.warn();
    machine::disable_huge_pages();
    allocator::configure_purging();
    let memory_limit = memory_limit();
    let capacity = memory_limit.map_or(Capacity::DEFAULT, Settings::capacity_for);
    files::of_this_process().allow_clients(capacity.client_connections);
    let config = flags.config(&capacity)?;
    let tls_config = flags.incoming.tls()?;
    tracing::info!(memory_limit, max_bytes_in_flight = config.budget_bytes, "sized for the available resources");
    let url = listen_url(if tls_config.is_some() { "https" } else { "http" }, &flags.listen_addr).await?;
    let metrics_urls = given(&flags.metrics_addr).map(|text| urls::list("metrics-addr", &text));
    let mut metrics_urls = metrics_urls.transpose().map_err(|error| error.message)?.unwrap_or_default();
    for url in metrics_urls.iter_mut().filter(|url| !Url::of(url).is_unix) {
        let Url { is_tls, address, .. } = Url::of(url);
        *url = listen_url(if is_tls { "https" } else { "http" }, address).await?;
    }
    if tls_config.is_none() && metrics_urls.iter().any(|url| Url::of(url).is_tls) {
        return Err("--metrics-addr with TLS needs --cert-file and --key-file, or --auto-tls".into());
    }
    let tls = tls_config.map(|config| Tls::open(&config, std::slice::from_ref(&url))).transpose()?;
    let bind =
        |urls: &[String], flag| Port::bind_all(urls, flag, tls.as_ref(), false).map_err(|error| error.to_string());
    let ports = bind(&[url], "listen-addr")?;
    let metrics_ports = bind(&metrics_urls, "metrics-addr")?;

    let (members, member_tls) = connect(&flags.members, &flags.outgoing).await?;
    let clock = Arc::new(RealClock::new());
    let proxy = Proxy::new(config, members, clock.clone());
    let pages = || Arc::new(Pages::new(proxy.clone(), member_tls.clone().for_http1()));
    let Incoming { max_concurrent_streams, grpc_keepalive_interval, grpc_keepalive_timeout, .. } = flags.incoming;
    let mut calls = proxy.listener();
    calls.limits = client_limits(&Config {
        max_concurrent_streams,
        grpc_keepalive_interval,
        grpc_keepalive_timeout,
        ..Config::default()
    });
    calls.pages = Some(pages());
    let mut metrics = ListenerConfig::new(clock, Some(pages()));
    metrics.budget = Budget::new(METRICS_BUDGET_BYTES, None);

    let stop = watch::Sender::new(false);
    let mut serving = JoinSet::new();
    for (ports, listener, class) in [
        (ports, Arc::new(calls), ConnectionClass::Clients),
        (metrics_ports, Arc::new(metrics), ConnectionClass::Operators),
    ] {
        ports
            .into_iter()
            .for_each(|port| _ = serving.spawn(listen::serve(port, listener.clone(), class, None, stop.subscribe())));
    }
    tracing::info!(address = flags.listen_addr, endpoints = ?proxy.endpoints(), "started gRPC proxy");
    proxy.run(until_stopped(signals)).await;
    stop.send_replace(true);
    serving.join_all().await;
    Ok(())
}
