//! The key for signing and verifying JWTs with one algorithm of RFC 7518. The configuration fixes the algorithm; a
//! token cannot choose it.
#![allow(clippy::disallowed_methods, reason = "keys are the operator's files, not member data")]

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as sig, EcdsaKeyPair, Ed25519KeyPair, KeyPair, ParsedPublicKey, RsaKeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::pem::Pem;

use crate::config::auth::JwtKeys;
use crate::config::encoding;

const METHODS: &str = "RS, PS, ES or HS with 256, 384 or 512, such as RS256, or EdDSA";

pub(super) enum Key {
    Shared(Box<hmac::Key>),
    Pair(ParsedPublicKey, Option<Private>),
}

pub(super) enum Private {
    Rsa(RsaKeyPair, &'static dyn sig::RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

#[derive(Clone, Copy)]
enum Family {
    Rsa(&'static dyn sig::RsaEncoding),
    Ecdsa(&'static sig::EcdsaSigningAlgorithm),
    Ed25519,
}

impl Key {
    pub(super) fn read(keys: &JwtKeys) -> Result<Key, String> {
        let method = keys.method.as_str();
        let (family, algorithm): (_, &'static dyn sig::VerificationAlgorithm) = match method {
            "HS256" => return Key::shared(keys, hmac::HMAC_SHA256),
            "HS384" => return Key::shared(keys, hmac::HMAC_SHA384),
            "HS512" => return Key::shared(keys, hmac::HMAC_SHA512),
            "RS256" => (Family::Rsa(&sig::RSA_PKCS1_SHA256), &sig::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => (Family::Rsa(&sig::RSA_PKCS1_SHA384), &sig::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => (Family::Rsa(&sig::RSA_PKCS1_SHA512), &sig::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => (Family::Rsa(&sig::RSA_PSS_SHA256), &sig::RSA_PSS_2048_8192_SHA256),
            "PS384" => (Family::Rsa(&sig::RSA_PSS_SHA384), &sig::RSA_PSS_2048_8192_SHA384),
            "PS512" => (Family::Rsa(&sig::RSA_PSS_SHA512), &sig::RSA_PSS_2048_8192_SHA512),
            "ES256" => (Family::Ecdsa(&sig::ECDSA_P256_SHA256_FIXED_SIGNING), &sig::ECDSA_P256_SHA256_FIXED),
            "ES384" => (Family::Ecdsa(&sig::ECDSA_P384_SHA384_FIXED_SIGNING), &sig::ECDSA_P384_SHA384_FIXED),
            "ES512" => (Family::Ecdsa(&sig::ECDSA_P521_SHA512_FIXED_SIGNING), &sig::ECDSA_P521_SHA512_FIXED),
            "EdDSA" => (Family::Ed25519, &sig::ED25519),
            _ => return Err(format!("invalid auth signature method {method:?}; set sign-method= to {METHODS}")),
        };
        let unfit = |path, kind| {
            format!(
                "{path} has no {kind} key for {method}: the key must be unencrypted PEM, and an RSA key needs at \
                least 2048 bits"
            )
        };
        let private = match &keys.private {
            Some(path) => Some(Private::parse(family, &text(path)?).ok_or_else(|| unfit(path, "private"))?),
            None => None,
        };
        let parsed = |bytes: &[u8]| ParsedPublicKey::new(algorithm, bytes).ok();
        let public = match (&keys.public, &private) {
            (Some(path), _) => {
                public_keys(&text(path)?).find_map(|der| parsed(&der)).ok_or_else(|| unfit(path, "public"))?
            }
            (None, Some(private)) => {
                parsed(private.public()).expect("the public key of a valid private key fits the same method")
            }
            (None, None) => return Err("missing key data; add priv-key=FILE, or pub-key=FILE to verify only".into()),
        };
        let key = Key::Pair(public, private);
        match key.sign(b"") {
            Some(signature) if !key.has_signed(b"", &signature) => Err("public and private keys don't match".into()),
            _ => Ok(key),
        }
    }

    /// Reads an HMAC key. As in etcd, the entire file is the secret, including a trailing newline.
    fn shared(keys: &JwtKeys, algorithm: hmac::Algorithm) -> Result<Key, String> {
        let secret = keys.private.as_deref().map(bytes).transpose()?.filter(|secret| !secret.is_empty());
        let secret = secret.ok_or("missing key data; add priv-key=FILE, with the secret in it")?;
        Ok(Key::Shared(Box::new(hmac::Key::new(algorithm, &secret))))
    }

    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        Some(match self {
            Key::Shared(key) => hmac::sign(key, message).as_ref().to_vec(),
            Key::Pair(_, None) => return None,
            Key::Pair(_, Some(Private::Ed25519(key))) => key.sign(message).as_ref().to_vec(),
            Key::Pair(_, Some(Private::Ecdsa(key))) => key.sign(&SystemRandom::new(), message).ok()?.as_ref().to_vec(),
            Key::Pair(_, Some(Private::Rsa(key, padding))) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*padding, &SystemRandom::new(), message, &mut signature).ok()?;
                signature
            }
        })
    }

    pub(super) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Key::Shared(key) => hmac::verify(key, message, signature).is_ok(),
            Key::Pair(public, _) => public.verify_sig(message, signature).is_ok(),
        }
    }
}

impl Private {
    fn parse(family: Family, pem: &str) -> Option<Private> {
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?;
        let der = key.secret_der();
        Some(match family {
            Family::Rsa(padding) => {
                Private::Rsa(RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok()?, padding)
            }
            Family::Ecdsa(curve) => Private::Ecdsa(EcdsaKeyPair::from_private_key_der(curve, der).ok()?),
            Family::Ed25519 => Private::Ed25519(Ed25519KeyPair::from_pkcs8(der).ok()?),
        })
    }

    fn public(&self) -> &[u8] {
        match self {
            Private::Rsa(key, _) => key.public_key().as_ref(),
            Private::Ecdsa(key) => key.public_key().as_ref(),
            Private::Ed25519(key) => key.public_key().as_ref(),
        }
    }
}

/// The public keys in a PEM file, whether bare or inside a certificate.
fn public_keys(pem: &str) -> impl Iterator<Item = Vec<u8>> {
    let blocks = Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok);
    blocks.map(|block| block.parse_x509().map_or_else(|_| block.contents.clone(), |it| it.public_key().raw.to_vec()))
}

fn bytes(path: &str) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("cannot read {path}: {error}"))
}

fn text(path: &str) -> Result<String, String> {
    encoding::decoded(bytes(path)?).map_err(|why| format!("{path}: {why}"))
}
