//! CAs, certificates and clients that are generated for each test.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod,
    KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

/// Somebody who signs.
pub struct Ca(CertifiedIssuer<'static, KeyPair>);

/// Both in PEM.
#[derive(Clone)]
pub struct Identity {
    pub certificates: String,
    pub key: String,
}

impl Identity {
    /// Whether or not the key is that of the certificate.
    pub fn shown(&self) -> Arc<SingleCertAndKey> {
        let chain = CertificateDer::pem_slice_iter(self.certificates.as_bytes()).map(Result::unwrap).collect();
        let key = any_supported_type(&PrivateKeyDer::from_pem_slice(self.key.as_bytes()).unwrap()).unwrap();
        Arc::new(CertifiedKey::new(chain, key).into())
    }
}

fn params(name: &str, is_ca: bool) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned(), "localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::ExplicitNoCa };
    params
}

impl Ca {
    pub fn new(name: &str) -> Ca {
        Ca::odd(name, |_| {})
    }

    pub fn odd(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Ca {
        let mut params = params(name, true);
        change(&mut params);
        Ca(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub fn intermediate(&self, change: impl FnOnce(&mut CertificateParams)) -> Ca {
        let mut params = params("intermediate", true);
        change(&mut params);
        Ca(CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &self.0).unwrap())
    }

    /// Another certificate for the key of this CA. It is self-signed if there is no `issuer`.
    pub fn reissued(&self, name: &str, issuer: Option<&Ca>) -> String {
        let params = params(name, true);
        let key = self.0.key();
        issuer.map_or_else(|| params.self_signed(key), |issuer| params.signed_by(key, &issuer.0)).unwrap().pem()
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    pub fn itself(&self) -> Identity {
        Identity { certificates: self.pem(), key: self.0.key().serialize_pem() }
    }

    /// For `member` on loopback, unless that is changed.
    pub fn issue(&self, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let mut params = params("member", false);
        let key = KeyPair::generate().unwrap();
        change(&mut params);
        Identity { certificates: params.signed_by(&key, &self.0).unwrap().pem(), key: key.serialize_pem() }
    }

    pub fn revoke(&self, serial: u64) -> rcgen::CertificateRevocationList {
        let this_update = date_time_ymd(2020, 1, 1);
        let next_update = date_time_ymd(3000, 1, 1);
        let revoked = RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update,
            next_update,
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.0).unwrap()
    }

    /// A client that trusts this CA alone. Its key need not be that of its certificate.
    pub fn client(&self, identity: Option<&Identity>, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
        let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
        let Some(identity) = identity else { return builder.with_no_client_auth().into() };
        builder.with_client_cert_resolver(identity.shown()).into()
    }

    /// One of X.509 version 1, which rcgen does not make: one of its own without version and extensions, signed anew.
    pub fn issue_version_1(&self) -> Identity {
        use rcgen::SigningKey;
        let key = KeyPair::generate().unwrap();
        let modern = params("old", false).signed_by(&key, &self.0).unwrap();
        let outer = der::items(modern.der());
        let signed = der::item(0x30, &der::items(outer[0])[1..7].concat());
        let signature = der::item(0x03, &[vec![0], self.0.key().sign(&signed).unwrap()].concat());
        let whole = der::item(0x30, &[&signed, outer[1], &signature].concat());
        Identity { certificates: pem::encode(&pem::Pem::new("CERTIFICATE", whole)), key: key.serialize_pem() }
    }
}

mod der {
    use x509_parser::asn1_rs::{Any, FromDer};

    /// What a sequence holds, each with its header.
    pub fn items(sequence: &[u8]) -> Vec<&[u8]> {
        let mut rest = Any::from_der(sequence).unwrap().1.data;
        std::iter::from_fn(|| rest.split_off(..rest.len() - Any::from_der(rest).ok()?.0.len())).collect()
    }

    pub fn item(tag: u8, content: &[u8]) -> Vec<u8> {
        let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
            [0, short @ ..128] => vec![tag, short],
            [0, low] => vec![tag, 0x81, low],
            [high, low] => vec![tag, 0x82, high, low],
        };
        [&header, content].concat()
    }
}
