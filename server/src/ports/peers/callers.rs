//! Finds the members that contact the peer port before this member has started.
//!
//! etcd names its peer URLs in a header of each request. Evenkeel names them in heartbeats and vote requests.
#![allow(clippy::disallowed_methods, reason = "this is where the real clocks are read")]

use std::time::Duration;

use evenkeel_proto::peer::{Envelope, Frame};
use futures_core::Stream;
use futures_util::StreamExt;
use prost::Message;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

/// Both programs retry a refused connection three times within this time.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(350);
/// A member that has connected gets this long to send its URLs. Without a leader, that takes until its next campaign.
const URLS_TIMEOUT: Duration = Duration::from_secs(3);
/// The most URLs that are kept.
const URLS_MAX: usize = 8;

#[derive(Default)]
enum State {
    #[default]
    Off,
    Listening,
    Contacted(Vec<String>),
}

/// What the peer port has learned during [`Callers::listen`].
#[derive(Clone, Default)]
pub(super) struct Callers(watch::Sender<State>);

impl Callers {
    /// Begins to listen at once. The future returns the peer URLs of the first member that names them, if any does.
    pub(super) fn listen(&self) -> impl Future<Output = Vec<String>> + use<> {
        self.0.send_replace(State::Listening);
        let (state, mut changes) = (self.0.clone(), self.0.subscribe());
        async move {
            _ = timeout(CONTACT_TIMEOUT, changes.changed()).await;
            let lacks_urls = |state: &State| matches!(state, State::Contacted(urls) if urls.is_empty());
            _ = timeout(URLS_TIMEOUT, changes.wait_for(|state| !lacks_urls(state))).await;
            if let State::Contacted(urls) = state.send_replace(State::Off) { urls } else { Vec::new() }
        }
    }

    /// Records a request of a member, with the URLs that it has named.
    pub(super) fn note(&self, urls: impl IntoIterator<Item = String>) {
        self.0.send_modify(|state| match state {
            State::Off => {}
            State::Contacted(known) if !known.is_empty() => {}
            _ => *state = State::Contacted(urls.into_iter().take(URLS_MAX).collect()),
        });
    }

    /// Reads and drops the messages of a stream for as long as somebody listens.
    pub(super) async fn read(&self, mut frames: impl Stream<Item = Result<Frame, Status>> + Unpin) {
        self.note([]);
        let reading = async {
            while let Some(Ok(frame)) = frames.next().await {
                self.note(Envelope::decode(frame.envelope).unwrap_or_default().from_urls);
            }
        };
        let mut changes = self.0.subscribe();
        tokio::select! {
            biased;
            _ = changes.wait_for(|state| matches!(state, State::Off)) => {}
            () = reading => {}
        }
    }
}
