//! Calls the Changes service. The agent stays with one member until it fails, because that member keeps more changes for it.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use evenkeel::member::incarnation::Record;
use evenkeel_client::raw::{Call, Channel, Receiver};
use evenkeel_proto::changes::{Cursor, HashResponse, ReadResponse};
use futures_util::future::join_all;

use super::Settings;
use crate::error::{Error, Result};

const READ: &str = "/evenkeel.changes.Changes/Read";
/// The timeout of a read. It doubles while all members fail, because the link may be slow.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const DOUBLINGS_MAX: u32 = 4;
const HASH_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Members {
    channels: Vec<(String, Channel)>,
    current: AtomicUsize,
    doublings: AtomicU32,
}

impl Members {
    pub fn new(settings: &Settings) -> Members {
        let connect = |url: &String| (url.clone(), Channel::pinned(url, settings.options.clone()));
        Members { channels: settings.endpoints.iter().map(connect).collect(), current: 0.into(), doublings: 0.into() }
    }

    /// The member to ask after this many failures.
    fn place(&self, failures: usize) -> usize {
        (self.current.load(Relaxed) + failures) % self.channels.len()
    }

    /// Asks one member after the other. A gap is final, so a member that has failed gets a second attempt before one.
    pub async fn read(&self, cursor: &Cursor) -> Result<ReadResponse> {
        match self.read_once(cursor).await {
            Err(Error::Behind) => self.read_once(cursor).await,
            result => result,
        }
    }

    async fn read_once(&self, cursor: &Cursor) -> Result<ReadResponse> {
        let doublings = self.doublings.load(Relaxed);
        let mut errors = Vec::new();
        let mut texts = Vec::new();
        let call = Call::read(READ).with_timeout(READ_TIMEOUT * (1 << doublings));
        let mut rejected_certificates = 0;
        for failures in 0..self.channels.len() {
            let (url, channel) = &self.channels[self.place(failures)];
            match channel.unary(&call, cursor).await {
                Ok(response) => {
                    self.current.store(self.place(failures), Relaxed);
                    self.doublings.store(doublings.saturating_sub(1), Relaxed);
                    return Ok(response);
                }
                Err(error) => {
                    rejected_certificates += usize::from(Error::is_about_certificate(&error));
                    let error = Error::from(error);
                    let text = error.to_string();
                    texts.push(if text.contains(url) { text } else { format!("{url}: {text}") });
                    errors.push(error);
                }
            }
        }
        self.doublings.store(DOUBLINGS_MAX.min(doublings + 1), Relaxed);
        let any = |is: fn(&Error) -> bool| errors.iter().any(is);
        // One member's certificate may have expired, but if half of them are rejected, the agent's flags are wrong.
        let has_wrong_certificates = self.channels.len() <= 2 * rejected_certificates;
        Err(if any(|error| matches!(error, Error::Behind)) {
            Error::Behind
        } else if any(|error| matches!(error, Error::OtherHistory)) {
            Error::OtherHistory
        } else if any(|error| matches!(error, Error::Unavailable(_))) && !has_wrong_certificates {
            Error::Unavailable(texts.join("; "))
        } else {
            Error::Refused(texts.join("; "))
        })
    }

    /// Returns the incarnation of each endpoint that responds.
    pub async fn incarnations(&self) -> Vec<Option<Record>> {
        let call = Call::read(READ).with_timeout(READ_TIMEOUT * (1 << self.doublings.load(Relaxed)));
        let any = Cursor::default();
        let responses = join_all(self.channels.iter().map(|it| it.1.unary::<ReadResponse>(&call, &any))).await;
        responses.into_iter().map(|response| response.ok()?.incarnation.map(Record::from)).collect()
    }

    pub async fn hash(&self, cursor: &Cursor) -> Result<HashResponse> {
        let call = Call::read("/evenkeel.changes.Changes/Hash").with_timeout(HASH_TIMEOUT);
        Ok(self.channels[self.place(0)].1.unary(&call, cursor).await?)
    }

    /// Requests a snapshot on a connection of its own, so that the changes do not queue behind it.
    pub async fn snapshot(&self, cursor: &Cursor, failures: usize) -> Result<Receiver> {
        let (url, channel) = &self.channels[self.place(failures)];
        let channel = channel.at(url);
        // Unlike a stream, this call replaces an expired token.
        channel.unary::<ReadResponse>(&Call::read(READ), &Cursor::default()).await?;
        let (requests, responses) = channel.stream(&Call::read("/evenkeel.changes.Changes/Snapshot")).await?;
        requests.send(cursor)?;
        requests.finish();
        Ok(responses)
    }
}
