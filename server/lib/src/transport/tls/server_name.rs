//! Accepts a handshake whose server name (SNI) is not a DNS name, such as the `HOST:PORT` that some gRPC libraries send.
//!
//! A member has one certificate and never uses the name. Go accepts any name, but rustls 0.23 aborts the handshake and has
//! no option for this. The extension of such a `ClientHello` therefore gets an unassigned type before rustls reads it.
//! Both sides must authenticate the same transcript, so the type is restored wherever rustls hashes or verifies it. Any
//! other handshake is unaffected.

use std::borrow::Cow;
use std::io;
use std::sync::LazyLock;

use bytes::Buf;
use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};
use tokio::io::AsyncReadExt;

use crate::transport::socket::Stream;

const SERVER_NAME: [u8; 2] = [0, 0];
/// An extension type from the range for private use, which rustls ignores.
const HIDDEN: [u8; 2] = [0xff, 0xe7];
const RECORD_HEAD_BYTES: usize = 5;
const CLIENT_HELLO: u8 = 1;

/// Splits off a field that starts with its length, in `width` bytes.
fn field<'a>(bytes: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let len = bytes.try_get_uint(width).ok()?;
    bytes.split_off(..len as usize)
}

/// Finds an extension in the `ClientHello` with which `message` begins. Returns the offset of its type, and its content.
fn find_extension(message: &[u8], wanted: [u8; 2]) -> Option<(usize, &[u8])> {
    let mut hello = field(&mut message.strip_prefix(&[CLIENT_HELLO])?, 3)?;
    // Skip the version, the random value, the session ID, the cipher suites and the compression methods.
    hello.split_off(..34)?;
    [1, 2, 1].into_iter().try_for_each(|width| field(&mut hello, width).map(drop))?;
    let mut extensions = field(&mut hello, 2)?;
    loop {
        let kind = extensions.split_off(..2)?;
        let content = field(&mut extensions, 2)?;
        if kind == wanted {
            return Some((kind.as_ptr().addr() - message.as_ptr().addr(), content));
        }
    }
}

/// Hides the server name in a `ClientHello` if rustls would reject it. Returns whether it did so.
fn hide(message: &mut [u8]) -> bool {
    let invalid = find_extension(message, SERVER_NAME).and_then(|(at, mut content)| {
        let mut names = field(&mut content, 2)?.get(1..)?;
        ServerName::try_from(field(&mut names, 2)?).is_err().then_some(at)
    });
    invalid.map(|at| message[at..at + 2].copy_from_slice(&HIDDEN)).is_some()
}

/// Returns a transcript as the client has sent it.
pub fn restored(transcript: &[u8]) -> Cow<'_, [u8]> {
    match find_extension(transcript, HIDDEN) {
        Some((at, _)) => [&transcript[..at], &SERVER_NAME, &transcript[at + 2..]].concat().into(),
        None => transcript.into(),
    }
}

/// Reads the first TLS record. Returns a stream that still contains it, and whether its server name has been hidden.
pub async fn read_hello(mut stream: Stream) -> io::Result<(Stream, bool)> {
    let mut record = vec![0; RECORD_HEAD_BYTES];
    stream.read_exact(&mut record).await?;
    let len = u16::from_be_bytes([record[3], record[4]]);
    (&mut stream).take(len.into()).read_to_end(&mut record).await?;
    let is_hidden = hide(&mut record[RECORD_HEAD_BYTES..]);
    Ok((Box::new(super::replay::Replay::new(record, stream)), is_hidden))
}

/// Returns `provider` with cipher suites that hash the [`restored`] transcript.
pub fn restoring(provider: &CryptoProvider) -> CryptoProvider {
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
        let common = |of: &CipherSuiteCommon| CipherSuiteCommon {
            hash_provider: Box::leak(Box::new(Restoring(of.hash_provider))),
            ..*of
        };
        let wrap = |suite: &SupportedCipherSuite| match *suite {
            SupportedCipherSuite::Tls12(it) => {
                (&*Box::leak(Box::new(Tls12CipherSuite { common: common(&it.common), ..*it }))).into()
            }
            SupportedCipherSuite::Tls13(it) => {
                SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite { common: common(&it.common), ..*it })))
            }
        };
        aws_lc_rs::ALL_CIPHER_SUITES.iter().map(wrap).collect()
    });
    let wrapped = |suite: &SupportedCipherSuite| SUITES.iter().find(|it| it.suite() == suite.suite()).copied();
    CryptoProvider { cipher_suites: provider.cipher_suites.iter().filter_map(wrapped).collect(), ..provider.clone() }
}

struct Restoring(&'static dyn Hash);

impl Hash for Restoring {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Transcript { hash: self.0.start(), is_empty: true })
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

/// The running hash of a handshake. Its first input is the `ClientHello`.
struct Transcript {
    hash: Box<dyn Context>,
    is_empty: bool,
}

impl Context for Transcript {
    fn fork_finish(&self) -> Output {
        self.hash.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Transcript { hash: self.hash.fork(), is_empty: self.is_empty })
    }

    fn finish(self: Box<Self>) -> Output {
        self.hash.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.hash.update(&if self.is_empty { restored(data) } else { data.into() });
        self.is_empty &= data.is_empty();
    }
}
