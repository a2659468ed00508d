//! Parses the TLS flags. A flag that requests a check which cannot be performed on a TLS port is an error, and each URL
//! that is left unprotected produces a warning.

use std::net::IpAddr;

use evenkeel_proto::url::Url;

use super::ConfigError;
use super::values::{Source, Values};
use evenkeel_server::config::Config;
use evenkeel_server::config::tls::{Allowed, KeyFiles, TlsConfig, TlsVersion};

/// Keeps the expiry year of a certificate within four digits.
const YEARS_MAX: u64 = 1_000;

/// The TLS flags of one side: client or peer.
struct Side<'a> {
    values: &'a Values,
    /// `client` or `peer`.
    name: &'static str,
    /// The prefix that most flags of this side have.
    prefix: &'static str,
}

/// Fills in the TLS settings of `config`.
pub(super) fn configure(config: &mut Config, values: &Values, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    let client = Side { values, name: "client", prefix: "" };
    let peer = Side { values, name: "peer", prefix: "peer-" };
    let client_urls = [&config.listen_client_urls, &config.listen_client_http_urls, &config.listen_metrics_urls];
    let members_urls = config.initial_cluster.iter().map(|(_, urls)| urls);
    let peer_urls = members_urls.chain([&config.listen_peer_urls, &config.initial_advertise_peer_urls]);
    config.client_tls = client.read_for(client_urls.into_iter().flatten(), &config.data_dir, warnings)?;
    config.peer_tls = peer.read_for(peer_urls.flatten(), &config.data_dir, warnings)?;
    for (side, tls, urls, has_data) in [
        (&client, &config.client_tls, &config.listen_client_urls, true),
        (&client, &config.client_tls, &config.listen_metrics_urls, false),
        (&client, &config.client_tls, &config.listen_client_http_urls, false),
        (&peer, &config.peer_tls, &config.listen_peer_urls, true),
    ] {
        for url in urls {
            let parts = Url::of(url);
            let prefix = side.prefix;
            let open = match tls {
                None if parts.is_tls => {
                    return Err(ConfigError::config(format!(
                        "cannot listen on TLS for {url}: set --{prefix}cert-file and --{prefix}key-file, or \
                         --{prefix}auto-tls"
                    )));
                }
                None if !is_local(parts) => "is served without TLS",
                Some(_) if !parts.is_tls => "is served without TLS, although a certificate is configured",
                Some(tls) if !tls.client_cert_auth => "does not require client certificates",
                _ => continue,
            };
            warnings.extend(has_data.then(|| {
                format!("{url} {open}: anyone who can connect to it may be able to read and modify all data")
            }));
        }
    }
    Ok(())
}

fn is_local(url: Url<'_>) -> bool {
    url.is_unix || url.host() == "localhost" || url.host().parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

impl Side<'_> {
    /// Reads the settings. Like etcd, it tolerates leftover flags on a side none of whose `urls` uses TLS.
    fn read_for<'u>(
        &self,
        mut urls: impl Iterator<Item = &'u String>,
        data_dir: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Option<TlsConfig>, ConfigError> {
        match self.read(data_dir, warnings) {
            Err(error) if !urls.any(|url| Url::of(url).is_tls) => {
                warnings.push(format!(
                    "ignoring the {0} TLS settings, because no {0} URL uses TLS: {1}",
                    self.name, error.message
                ));
                Ok(None)
            }
            read => read,
        }
    }

    fn read(&self, data_dir: &str, warnings: &mut Vec<String>) -> Result<Option<TlsConfig>, ConfigError> {
        let Side { values, name, prefix } = *self;
        let is_peer = name == "peer";
        let trusted_ca_file = self.text(&format!("{prefix}trusted-ca-file"));
        // As in etcd, setting a CA file is enough to require client certificates.
        let client_cert_auth = trusted_ca_file.is_some() || values.is_true(&format!("{prefix}client-cert-auth"));
        let crl_file = self.text(&format!("{name}-crl-file"));
        let allowed = self.allowed()?;
        if !client_cert_auth && (crl_file.is_some() || allowed != Allowed::Any) {
            return Err(ConfigError::config(format!(
                "--{name}-crl-file and --{name}-cert-allowed-* require certificate authentication; set \
                 --{prefix}trusted-ca-file"
            )));
        }
        let is_auto = values.is_true(&format!("{prefix}auto-tls"));
        let (identity, self_signed_years) = match self.key_files(prefix)? {
            Some(files) => {
                warnings.extend(is_auto.then(|| format!("ignoring {name} auto TLS since certs given")));
                (files, None)
            }
            // A generated certificate does not help peers: it would fail the verification that they require of each
            // other.
            None if client_cert_auth && (is_peer || !is_auto) => {
                return Err(ConfigError::config(format!(
                    "--{prefix}client-cert-auth and --{prefix}trusted-ca-file need --{prefix}cert-file and --{prefix}key-file"
                )));
            }
            None if is_auto => {
                let file = |what| format!("{data_dir}/fixtures/{name}/{what}.pem");
                (KeyFiles { cert: file("cert"), key: file("key") }, Some(self.years()?))
            }
            None => return Ok(None),
        };
        if client_cert_auth && trusted_ca_file.is_none() {
            warnings.push(format!(
                "--{prefix}trusted-ca-file is not set, so a {name} certificate from any CA in the system trust store \
                 is accepted"
            ));
        }
        Ok(Some(TlsConfig {
            identity,
            self_signed_years,
            client_identity: self.key_files(&format!("{prefix}client-"))?.filter(|_| is_peer),
            trusted_ca_file,
            client_cert_auth,
            crl_file,
            allowed,
            checks_address: is_peer && !values.is_true("peer-skip-client-san-verification"),
            versions: self.versions()?,
            cipher_suites: self.values.list("cipher-suites"),
        }))
    }

    fn text(&self, flag: &str) -> Option<String> {
        Some(self.values.text(flag).to_owned()).filter(|text| !text.is_empty())
    }

    fn key_files(&self, prefix: &str) -> Result<Option<KeyFiles>, ConfigError> {
        match (self.text(&format!("{prefix}cert-file")), self.text(&format!("{prefix}key-file"))) {
            (Some(cert), Some(key)) => Ok(Some(KeyFiles { cert, key })),
            (None, None) => Ok(None),
            _ => Err(ConfigError::config(format!("--{prefix}cert-file and --{prefix}key-file must both be present"))),
        }
    }

    fn allowed(&self) -> Result<Allowed, ConfigError> {
        let [by_name, by_host] = ["cn", "hostname"].map(|what| format!("{}-cert-allowed-{what}", self.name));
        let names = self.values.list(&by_name);
        let hosts = self.values.list(&by_host);
        match (names.is_empty(), hosts.is_empty()) {
            (true, true) => Ok(Allowed::Any),
            (false, true) => Ok(Allowed::CommonNames(names)),
            (true, false) => Ok(Allowed::Hosts(hosts)),
            (false, false) => {
                Err(ConfigError::config(format!("--{by_name} and --{by_host} are mutually exclusive; remove one")))
            }
        }
    }

    fn years(&self) -> Result<u32, ConfigError> {
        match self.values.unsigned("self-signed-cert-validity") {
            0 if self.values.source("self-signed-cert-validity") == Some(Source::File) => Ok(1),
            0 => Err(ConfigError::config("--self-signed-cert-validity must be 1 or more (years)")),
            years => Ok(years.min(YEARS_MAX) as u32),
        }
    }

    fn versions(&self) -> Result<std::ops::RangeInclusive<TlsVersion>, ConfigError> {
        let versions = versions(self.values.text("tls-min-version"), self.values.text("tls-max-version"))?;
        if *versions.start() == TlsVersion::V1_3 && !self.values.list("cipher-suites").is_empty() {
            return Err(ConfigError::config(
                "cipher suites cannot be configured when only TLS1.3 is enabled; remove --cipher-suites",
            ));
        }
        Ok(versions)
    }
}

/// Parses the values of `--tls-min-version` and `--tls-max-version`.
pub fn versions(min: &str, max: &str) -> Result<std::ops::RangeInclusive<TlsVersion>, ConfigError> {
    let version = |flag, text, default| match text {
        "" => Ok(default),
        "TLS1.2" => Ok(TlsVersion::V1_2),
        "TLS1.3" => Ok(TlsVersion::V1_3),
        other => Err(ConfigError::config(format!(
            "--{flag}: unexpected TLS version {other:?} (must be one of: TLS1.2, TLS1.3)"
        ))),
    };
    let min = version("tls-min-version", min, TlsVersion::V1_2)?;
    let max = version("tls-max-version", max, TlsVersion::V1_3)?;
    if max < min {
        return Err(ConfigError::config("--tls-min-version is greater than --tls-max-version"));
    }
    Ok(min..=max)
}

#[cfg(test)]
mod tests {
    use super::super::{Command, parse};
    use super::*;

    /// Parses a file with these additional keys in the client and peer sections.
    fn of_file(client: &str, peer: &str) -> Result<[TlsConfig; 2], ConfigError> {
        let files = "cert-file: c, key-file: k, trusted-ca-file: t";
        let text =
            format!("client-transport-security: {{{files}, {client}}}\npeer-transport-security: {{{files}, {peer}}}");
        let Command::Serve(settings) = parse(&["--config-file=f".into()], &[], |_| Ok(text.clone()))? else {
            panic!("it serves")
        };
        Ok([settings.config.client_tls.unwrap(), settings.config.peer_tls.unwrap()])
    }

    #[test]
    fn a_key_of_the_configuration_file_restricts_its_own_side_and_not_the_other() {
        let [client, peer] = of_file("", "").unwrap();
        for key in ["allowed-cn: [a]", "allowed-hostname: [a]", "crl-file: l"] {
            let unchanged = |[c, p]: [TlsConfig; 2]| (c == client, p == peer);
            assert_eq!(unchanged(of_file(key, "").unwrap()), (false, true), "{key}");
            assert_eq!(unchanged(of_file("", key).unwrap()), (true, false), "{key}");
        }
        assert!(of_file("allowed-cn: ['a,b']", "").unwrap_err().message.contains("a name with a comma"));
    }

    #[test]
    fn an_unknown_key_is_an_error_only_if_a_restriction_would_be_lost() {
        let plain = of_file("", "").unwrap();
        assert_eq!(of_file("comment: x, ca-file: t", "peer-client-cert-auth: true").unwrap(), plain);
        for key in ["peer-cert-allowed-cn: a", "allow-cn: a", "client-crl: l"] {
            assert!(of_file("", key).unwrap_err().message.contains("would not apply"), "{key}");
        }
    }
}
