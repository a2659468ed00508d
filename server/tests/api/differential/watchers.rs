//! One watch stream to one server, and all responses received on it.
//!
//! In both servers, timing determines how events are batched and which watcher is served first. The tests therefore
//! compare only the order of the responses to requests (`answers`), and for each watcher its `events` and whether it
//! was `compacted`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use tokio::sync::mpsc::{Sender, channel};

use super::fields::{list, number};
use super::pair::next;
use crate::support::TIMEOUT;
use crate::support::rpc::{Answers, Rpc, parsed};

pub const WATCH: &str = "Watch/Watch";
/// Always refused, and in its turn: so it shows that the request before it has all its answers.
const MARK: &str = "create_request { key: 'b' range_end: 'a' }";
/// etcd drops a question for progress while a watcher catches up.
const ASK_AGAIN: Duration = Duration::from_millis(25);

pub struct Watchers {
    requests: Sender<DynamicMessage>,
    responses: Answers,
    /// Where each begins, by id.
    live: BTreeMap<i64, i64>,
    events: BTreeMap<i64, Vec<Value>>,
    compacted: BTreeMap<i64, Value>,
}

impl Watchers {
    pub async fn open(client: &Rpc) -> Watchers {
        let (requests, mut sent) = channel(2);
        // etcd sends no headers before its first response.
        let all = stream::iter([parsed(WATCH, MARK)]).chain(stream::poll_fn(move |cx| sent.poll_recv(cx)));
        let mut responses = client.stream(WATCH, all).await.unwrap();
        next(&mut responses).await.unwrap();
        Watchers { requests, responses, live: BTreeMap::new(), events: BTreeMap::new(), compacted: BTreeMap::new() }
    }

    async fn send(&mut self, request: &str) {
        self.requests.send(parsed(WATCH, request)).await.unwrap();
    }

    /// The next response, if a request has caused it.
    async fn receive(&mut self) -> Option<Value> {
        let response = next(&mut self.responses).await.unwrap().expect("the stream stays open");
        let id = number(&response["watch_id"]);
        match list(&response["events"]) {
            [] if response["compact_revision"].is_null() => return Some(response),
            [] => _ = self.compacted.insert(id, response),
            events => self.events.entry(id).or_default().extend_from_slice(events),
        }
        None
    }

    /// The answer to a request; nothing where there is none.
    pub async fn ask(&mut self, request: &str, fields: &Value) -> Value {
        let create = &fields["create_request"];
        let mut answer = json!({});
        self.send(request).await;
        if create.is_null() {
            self.send(MARK).await;
        }
        let created = loop {
            match self.receive().await {
                Some(response) if response["created"] == true => break response,
                Some(response) if response["canceled"] == true => answer = response,
                _ => {}
            }
        };
        if created["canceled"].is_null() {
            self.live.insert(number(&created["watch_id"]), number(&create["start_revision"]));
        }
        if let Some(cancel) = fields.get("cancel_request") {
            self.live.remove(&number(&cancel["watch_id"]));
        }
        if create.is_null() { answer } else { created }
    }

    /// Those that begin at such a revision.
    pub fn beginning(&self, at: impl Fn(i64) -> bool) -> Vec<i64> {
        self.live.iter().filter(|(_, start)| at(**start)).map(|(id, _)| *id).collect()
    }

    pub async fn until_compacted(&mut self, id: i64) {
        while !self.compacted.contains_key(&id) {
            self.receive().await;
        }
    }

    /// All that was said up to the progress of the whole stream.
    pub async fn all(&mut self) -> Value {
        let mut progress = None;
        let deadline = Instant::now() + TIMEOUT;
        while progress.is_none() && !self.live.is_empty() && Instant::now() < deadline {
            self.send("progress_request {}").await;
            while progress.is_none()
                && let Ok(response) = tokio::time::timeout(ASK_AGAIN, self.receive()).await
            {
                progress = response;
            }
        }
        json!({ "events": self.events, "compacted": self.compacted, "progress": progress })
    }
}
