//! TLS as a layer below HTTP: it wraps one byte stream in another.
//!
//! Each handshake uses the most recently loaded contents (`reload`) of the member's certificate (`identity`), the
//! trusted CAs and the certificate revocation list (`trust`). A reload does not affect established connections. Session
//! resumption is disabled, because it would admit a client or a server on the basis of outdated trust.

mod certificate;
mod chain;
mod ciphers;
mod expiry;
mod identity;
mod pem;
mod reload;
mod remote;
mod replay;
mod revoked;
mod self_signed;
mod server_name;
mod trust;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::socket::Stream;
use crate::config::tls::{KeyFiles, TlsConfig};
use crate::metrics::Metrics;
use expiry::Loaded;

/// The server and client TLS configuration for one kind of port.
#[derive(Clone)]
pub struct Tls {
    /// `None` if this configuration is only for outgoing connections.
    acceptor: Option<Arc<Acceptor>>,
    client: Arc<ClientConfig>,
    checks_address: bool,
    files: Arc<[expiry::File]>,
}

/// The parts from which the configuration of each incoming handshake is built.
struct Acceptor {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    trust: Arc<trust::Trust>,
    own: Arc<reload::Reloading<CertifiedKey>>,
}

impl Acceptor {
    fn for_handshake(&self, hides_server_name: bool) -> Result<TlsAcceptor, rustls::Error> {
        let provider =
            if hides_server_name { Arc::new(server_name::restoring(&self.provider)) } else { self.provider.clone() };
        let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&self.versions)?;
        let server = server.with_client_cert_verifier(Arc::new(self.trust.for_handshake(hides_server_name)));
        let mut server = server.with_cert_resolver(self.own.clone());
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        (server.session_storage, server.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Ok(Arc::new(server).into())
    }
}

impl Tls {
    /// Loads the TLS files and reloads them whenever they change. `urls` are the URLs of the port. An error names the
    /// invalid file.
    pub fn open(config: &TlsConfig, urls: &[String]) -> Result<Tls, String> {
        let (provider, versions) = ciphers::choose(config)?;
        if let Some(years) = config.self_signed_years {
            self_signed::ensure(&config.identity, urls, years)?;
        }
        let own = identity::follow(&config.identity)?;
        let as_client = config.client_identity.as_ref().map_or_else(|| Ok(own.clone()), identity::follow)?;
        let trust = Arc::new(trust::Trust::follow(config, provider.signature_verification_algorithms)?);
        let files = [
            ("cert", Some(config.identity.cert.clone()), Loaded::Identity(own.clone())),
            (
                "client-cert",
                config.client_identity.clone().map(|files| files.cert),
                Loaded::Identity(as_client.clone()),
            ),
            ("ca", config.trusted_ca_file.clone(), Loaded::Trusted(trust.trusted.clone())),
        ];
        let files =
            files.into_iter().filter_map(|(usage, path, loaded)| Some(expiry::File { usage, path: path?, loaded }));

        let acceptor = Acceptor { provider: provider.clone(), versions: versions.clone(), trust: trust.clone(), own };
        acceptor.for_handshake(false).map_err(|e| e.to_string())?;

        let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions);
        let client = client.map_err(|e| e.to_string())?.dangerous().with_custom_certificate_verifier(trust);
        let mut client = client.with_client_cert_resolver(as_client);
        (client.alpn_protocols, client.resumption) = (vec![b"h2".to_vec()], Resumption::disabled());
        Ok(Tls {
            acceptor: Some(Arc::new(acceptor)),
            client: Arc::new(client),
            checks_address: config.checks_address,
            files: files.collect(),
        })
    }

    /// Creates a client-only configuration for connecting to another cluster. The client certificate is optional.
    pub fn client_only(
        own: Option<&KeyFiles>,
        trusted_ca_file: Option<String>,
        takes_any_server: bool,
    ) -> Result<Tls, String> {
        let config =
            TlsConfig { trusted_ca_file, ..TlsConfig::of(KeyFiles { cert: String::new(), key: String::new() }) };
        let (provider, versions) = ciphers::choose(&config)?;
        let mut trust = trust::Trust::follow(&config, provider.signature_verification_algorithms)?;
        trust.takes_any_server = takes_any_server;
        let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions);
        let client = client.map_err(|e| e.to_string())?.dangerous().with_custom_certificate_verifier(Arc::new(trust));
        let mut client = match own {
            Some(own) => client.with_client_cert_resolver(identity::follow(own)?),
            None => client.with_no_client_auth(),
        };
        (client.alpn_protocols, client.resumption) = (vec![b"h2".to_vec()], Resumption::disabled());
        Ok(Tls { acceptor: None, client: Arc::new(client), checks_address: false, files: Arc::default() })
    }

    /// Returns the same configuration for outgoing connections that speak HTTP/1.1.
    #[must_use]
    pub fn for_http1(mut self) -> Tls {
        Arc::make_mut(&mut self.client).alpn_protocols = vec![b"http/1.1".to_vec()];
        self
    }

    /// Exports the expiry times of the certificates in `metrics`. `port` is `client` or `peer`.
    pub fn register_metrics(&self, metrics: &Metrics, port: &'static str) {
        self.files.iter().for_each(|file| file.clone().register_metrics(metrics, port));
    }

    /// Performs the server side of the handshake. `from` is the remote address, or `None` for a Unix socket. Also
    /// returns the common name of the client's certificate, if any.
    pub async fn accept(&self, stream: Stream, from: Option<IpAddr>) -> io::Result<(Stream, Option<Arc<str>>)> {
        let acceptor = self.acceptor.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let (stream, hides_server_name) = server_name::read_hello(stream).await?;
        let acceptor = acceptor.for_handshake(hides_server_name).map_err(io::Error::other)?;
        let mut stream = acceptor.accept(stream).await.map_err(trust::readable)?;
        stream.get_mut().1.set_buffer_limit(Some(super::connection::ENCRYPTED_BYTES_MAX));
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        if let (true, Some(from), Some(shown)) = (self.checks_address, from, shown) {
            remote::check(shown, from).await.map_err(io::Error::other)?;
        }
        let shown = shown.and_then(|shown| certificate::parse(shown).ok());
        let name = shown.as_ref().and_then(certificate::common_name).filter(|name| !name.is_empty()).map(Arc::from);
        Ok((Box::new(stream), name))
    }

    /// Performs the client side of the handshake with a server that is expected to be `host`.
    pub async fn connect(&self, stream: Stream, host: &str) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(self.client.clone()).connect(name, stream).await.map_err(trust::readable)?))
    }
}
