//! Object storage with faults, and the other parts of the backup agent's environment.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_archive::env::{Cipher, Encryptor, Host, Spool, Storage};
use evenkeel_archive::{Error, Result};
use evenkeel_storage::Disk;
use evenkeel_storage::bbolt::Source;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;

use crate::env::disk::SimDisk;
use crate::env::rng::Draws;
use crate::env::timer::Time;
use crate::nemesis::side_cluster::QUICK_DISK;

const LATENCY_MICROS_MAX: u64 = 10_000;
const OUTAGE_MILLIS_MAX: u64 = 700;
/// One in this many requests or responses is lost, and one in this many begins an outage.
const ODDS: (u64, u64) = (40, 300);

pub struct Environment {
    pub draws: Draws,
    pub time: Time,
    pub faults_until: Duration,
    pub outage_until: Mutex<Duration>,
    pub objects: Mutex<BTreeMap<String, Bytes>>,
    /// When the last upload of each object began.
    pub uploads: Mutex<BTreeMap<String, Duration>>,
    /// Every read of this object fails, until it is written again.
    pub unreadable: Mutex<Option<String>>,
    /// While the faults last, an upload takes this long for each of its parts.
    pub part_delay: Duration,
    pub is_encrypted: bool,
    /// From each of these times on, the wall clock is ahead by this many jumps.
    pub jumps: Vec<(Duration, u32)>,
}

impl Environment {
    /// Returns an empty storage without faults.
    pub fn new(draws: &Draws, time: &Time, is_encrypted: bool) -> Environment {
        Environment {
            draws: draws.clone(),
            time: time.clone(),
            faults_until: Duration::ZERO,
            outage_until: Mutex::default(),
            objects: Mutex::default(),
            uploads: Mutex::default(),
            unreadable: Mutex::default(),
            part_delay: Duration::ZERO,
            is_encrypted,
            jumps: Vec::new(),
        }
    }

    pub fn below(&self, count: u64) -> u64 {
        self.draws.below(self.draws.label("archive"), count)
    }

    pub fn pick<T: Clone>(&self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len().max(1) as u64) as usize).cloned()
    }

    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock().expect("one thread")
    }

    pub fn unreadable(&self) -> MutexGuard<'_, Option<String>> {
        self.unreadable.lock().expect("one thread")
    }

    /// Carries a request or a response.
    async fn travel(&self) -> Result<()> {
        if self.faults_until <= self.time.now() {
            return Ok(());
        }
        self.time.sleep(Duration::from_micros(self.below(LATENCY_MICROS_MAX))).await;
        let mut outage = self.outage_until.lock().expect("one thread");
        let now = self.time.now();
        if self.below(ODDS.1) == 1 {
            *outage = now + Duration::from_millis(self.below(OUTAGE_MILLIS_MAX));
        }
        if now < *outage || self.below(ODDS.0) == 1 {
            Err(Error::Unavailable("the storage has failed".into()))
        } else {
            Ok(())
        }
    }
}

#[tonic::async_trait]
impl Storage for Environment {
    async fn put(&self, name: &str, parts: BoxStream<'_, Result<Bytes>>) -> Result<()> {
        self.uploads.lock().expect("one thread").insert(name.to_owned(), self.time.now());
        let slowly = async |part| {
            if !self.part_delay.is_zero() && self.time.now() < self.faults_until {
                self.time.sleep(self.part_delay).await;
            }
            Ok(part)
        };
        let parts: Vec<Bytes> = parts.and_then(slowly).try_collect().await?;
        self.travel().await?;
        self.unreadable().take_if(|unreadable| unreadable == name);
        self.objects().insert(name.to_owned(), parts.concat().into());
        self.travel().await
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        self.travel().await?;
        if self.unreadable().as_deref() == Some(name) && self.objects().contains_key(name) {
            return Err(Error::Unavailable("the disk with this object has failed".into()));
        }
        Ok(self
            .objects()
            .get(name)
            .map(|all| all.slice(all.len().min(range.start as usize)..all.len().min(range.end as usize))))
    }

    async fn list(&self, directory: &str, range: Range<&str>) -> Result<Vec<(String, u64)>> {
        let names = format!("{directory}/{}", range.start)..format!("{directory}/{}", range.end);
        let found = self
            .objects()
            .range(names)
            .map(|(name, it)| (name[directory.len() + 1..].into(), it.len() as u64))
            .collect();
        self.travel().await.map(|()| found)
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        for some in names.rchunks(names.len() / 2 + 1) {
            self.travel().await?;
            self.objects().retain(|name, _| !some.contains(name));
        }
        Ok(())
    }
}

/// Stands in for encryption, which needs real randomness.
struct Inversion;

impl Encryptor for Inversion {
    fn push(&mut self, bytes: &[u8], _: bool) -> Bytes {
        bytes.iter().map(|byte| !byte).collect()
    }
}

impl Cipher for Environment {
    fn recipients(&self) -> String {
        if self.is_encrypted { "key".into() } else { String::new() }
    }

    fn encryptor(&self) -> Box<dyn Encryptor> {
        Box::new(Inversion)
    }

    fn decrypt(&self, _: &str, from: &dyn Source, to: &mut dyn Write) -> Result<()> {
        from.read(0, from.size() as usize)
            .and_then(|all| to.write_all(&Inversion.push(&all, true)))
            .map_err(Error::scratch)
    }
}

impl Host for Environment {
    fn spool(&self) -> io::Result<Box<dyn Spool>> {
        Ok(Box::new(Vec::new()))
    }

    fn scratch_disk(&self) -> io::Result<(Arc<dyn Disk>, u32)> {
        Ok((SimDisk::new("scratch", &self.draws, QUICK_DISK).mount(), 256 << 10))
    }

    fn progress(&self, _: &'static str, _: u64, _: u64) {}

    fn busy(&self, _: &'static str) {}
}
