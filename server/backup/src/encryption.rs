//! Encryption with age.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::mpsc;

use age::secrecy::ExposeSecret;
use age::{Identity, Recipient, pq, x25519};
use bytes::Bytes;
use evenkeel_archive::env::{Cipher, Encryptor};
use evenkeel_archive::{Error, Problem, Result};
use evenkeel_storage::bbolt::Source;

const BUFFER_BYTES: usize = 64 << 10;

#[derive(clap::Args)]
pub struct Keygen {
    /// The file for the private key. It must not exist.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

impl Keygen {
    pub fn run(self) -> Result<()> {
        let key = pq::Identity::generate();
        let written =
            std::fs::File::options().write(true).create_new(true).mode(0o600).open(&self.out).and_then(|mut file| {
                writeln!(file, "# public key: {}\n{}", key.to_public(), key.to_string().expose_secret())?;
                file.sync_all()
            });
        written.map_err(|error| Error::Refused(format!("cannot create {}: {error}", self.out.display())))?;
        println!("{}", key.to_public());
        Ok(())
    }
}

/// The keys of the command line.
#[derive(Default)]
pub struct Keys {
    public: BTreeMap<String, Box<dyn Recipient + Send + Sync>>,
    private: Vec<Box<dyn Identity + Send + Sync>>,
}

#[expect(deprecated, reason = "operators already have X25519 keys")]
fn public_key(text: &str) -> Option<Box<dyn Recipient + Send + Sync>> {
    text.parse::<pq::Recipient>()
        .ok()
        .map(|key| Box::new(key) as _)
        .or_else(|| Some(Box::new(text.parse::<x25519::Recipient>().ok()?) as _))
}

fn private_key(line: &str) -> Option<Box<dyn Identity + Send + Sync>> {
    let text = line.trim_start_matches('\u{feff}').trim();
    text.parse::<pq::Identity>()
        .ok()
        .map(|key| Box::new(key) as _)
        .or_else(|| Some(Box::new(text.parse::<x25519::Identity>().ok()?) as _))
}

// No error repeats an argument that may be a private key.
impl Keys {
    pub fn public(texts: &[String]) -> Result<Keys> {
        let public: Option<_> =
            texts.iter().map(|text| Some((text.trim().to_owned(), public_key(text.trim())?))).collect();
        let invalid = "--encrypt-to needs a public key (age1...), as `evenkeel-backup keygen` prints it";
        let keys = Keys { public: public.ok_or(Error::Refused(invalid.into()))?, private: Vec::new() };
        if !texts.is_empty() && keys.begin().is_none() {
            return Err(Error::Refused(
                "either all keys of --encrypt-to or none must be post-quantum (age1pq1...)".into(),
            ));
        }
        Ok(keys)
    }

    fn begin(&self) -> Option<age::Encryptor> {
        age::Encryptor::with_recipients(self.public.values().map(|key| &**key as _)).ok()
    }

    pub fn private(files: &[String]) -> Result<Keys> {
        let mut keys = Keys::default();
        for file in files {
            if file.contains("AGE-SECRET-KEY") {
                return Err(Error::Refused("--identity needs the name of a file, not the key".into()));
            }
            let text = std::fs::read_to_string(file)
                .map_err(|error| Error::Refused(format!("cannot read {file}: {error}")))?;
            let found = Vec::from_iter(text.lines().filter_map(private_key));
            if found.is_empty() {
                return Err(Error::Refused(format!("{file} has no private key (AGE-SECRET-KEY-...)")));
            }
            keys.private.extend(found);
        }
        Ok(keys)
    }
}

impl Cipher for Keys {
    fn recipients(&self) -> String {
        Vec::from_iter(self.public.keys().cloned()).join(",")
    }

    fn encryptor(&self) -> Box<dyn Encryptor> {
        let encryptor = self.begin().expect("the keys were checked");
        let (sender, output) = mpsc::channel();
        Box::new(Encrypting { input: Some(encryptor.wrap_output(Output(sender)).expect("the output is open")), output })
    }

    fn decrypt(&self, name: &str, from: &dyn Source, to: &mut dyn Write) -> Result<()> {
        let corrupt = |error: String| {
            Error::Corrupt(Problem { object: name.into(), what: format!("cannot be decrypted: {error}") })
        };
        let decryptor = age::Decryptor::new(Sequential { from, offset: 0 });
        let mut plain = decryptor.and_then(|it| it.decrypt(self.private.iter().map(|key| &**key as _))).map_err(
            |error| match error {
                _ if self.private.is_empty() => {
                    Error::Refused("the archive is encrypted; set --identity to the file with its private key".into())
                }
                age::DecryptError::NoMatchingKeys => {
                    Error::Refused(format!("{name} is encrypted to another key; add it with --identity"))
                }
                error => corrupt(error.to_string()),
            },
        )?;
        let mut buffer = vec![0; BUFFER_BYTES];
        while let len @ 1.. = plain.read(&mut buffer).map_err(|error| corrupt(error.to_string()))? {
            to.write_all(&buffer[..len]).map_err(Error::scratch)?;
        }
        Ok(())
    }
}

/// The output is emptied after each input.
struct Encrypting {
    input: Option<age::stream::StreamWriter<Output>>,
    output: mpsc::Receiver<Vec<u8>>,
}

impl Encryptor for Encrypting {
    fn push(&mut self, bytes: &[u8], is_last: bool) -> Bytes {
        self.input.as_mut().expect("nothing follows the last part").write_all(bytes).expect("the output is open");
        if let Some(input) = self.input.take_if(|_| is_last) {
            input.finish().expect("the output is open");
        }
        Vec::from_iter(self.output.try_iter()).concat().into()
    }
}

struct Output(mpsc::Sender<Vec<u8>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Sequential<'a> {
    from: &'a dyn Source,
    offset: u64,
}

impl Read for Sequential<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = buffer.len().min((self.from.size() - self.offset) as usize);
        buffer[..len].copy_from_slice(&self.from.read(self.offset, len)?);
        self.offset += len as u64;
        Ok(len)
    }
}
