//! Creates the certificates, keys and users of a secured cluster.

use std::path::Path;

use evenkeel_client::TlsOptions;
use evenkeel_proto::{authpb, etcdserverpb as pb};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::client::connection::Connection;
use crate::error::Error;
use crate::options::{Options, TokenType};

pub const USER: &str = "app";
pub const PASSWORD: &str = "benchmark";

/// Writes the keys for `--tls` and `--auth`. Returns the servers' flags and the clients' TLS settings.
pub fn create_keys(directory: &Path, options: &Options) -> Result<(Vec<String>, Option<TlsOptions>), Error> {
    let write = |name: &str, pem: String| {
        let path = directory.join(name);
        std::fs::write(&path, pem).map(|()| path.display().to_string())
    };
    let mut flags = Vec::new();
    let mut tls = None;
    if options.tls {
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, "benchmark CA");
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
        let key = KeyPair::generate()?;
        let pem = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &ca)?.pem();
        for (name, text) in [("cert", pem.clone()), ("key", key.serialize_pem()), ("trusted-ca", ca.pem())] {
            let path = write(&format!("{name}.pem"), text)?;
            flags.extend([format!("--{name}-file={path}"), format!("--peer-{name}-file={path}")]);
        }
        flags.extend(["--client-cert-auth", "--peer-client-cert-auth"].map(str::to_owned));
        tls = Some(TlsOptions::new().ca_certificate(ca.pem()).identity(pem, key.serialize_pem()));
    }
    if options.auth == Some(TokenType::Jwt) {
        let key = write("jwt.pem", KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?.serialize_pem())?;
        flags.push(format!("--auth-token=jwt,sign-method=RS256,priv-key={key}"));
    }
    Ok((flags, tls))
}

pub fn auth(method: &str) -> String {
    format!("/etcdserverpb.Auth/{method}")
}

/// Enables authentication, with a non-root user that has access to the keys that start with a digit.
pub async fn enable_auth(connection: &Connection) -> Result<(), Error> {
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
