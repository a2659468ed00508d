//! Sends the requests of one seed to a new pair of servers, one request at a time.
//!
//! The grammar generates the requests. This module keeps the two servers' states equal and useful for further requests:
//! no lease is left to expire, alarms are soon disarmed, and a user whose token became invalid logs in again.

use evenkeel::release::Release;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::SplitMix64;
use serde_json::{Value, json};

use super::fields::{has_empty_range, number, text, tree};
use super::grammar::expand;
use super::known::Known;
use super::listed::{Call, changed_twice, depth, fails, refuses_caller};
use super::pair::{Pair, ask};
use super::tally::Tally;
use super::watchers::{WATCH, Watchers};
use super::{gateway, older};
use crate::support::rpc::{Rpc, parsed};

/// Small, so that many requests reach it.
const REQUEST_BYTES: usize = 2_000;
/// After a difference the states may differ, and with them all that follows.
const DIFFERENCES_MAX: usize = 10;
const ROOT: &str = "root";
/// Who has not logged in shows a token that means nothing; the last shows none.
const CALLERS: &[&str] = &[ROOT, ROOT, ROOT, ROOT, ROOT, ROOT, "ann", "ann", "Zoë", "Zoë", "stranger", ""];

pub struct Session<'a> {
    release: Release,
    seed: u64,
    random: SplitMix64,
    pair: Pair,
    tally: &'a mut Tally,
    /// The tally's calls before this session.
    began: usize,
    known: Known,
}

impl<'a> Session<'a> {
    /// None without etcd. `planted` are flags for ours alone.
    pub async fn start(version: &str, seed: u64, planted: &[&str], tally: &'a mut Tally) -> Option<Session<'a>> {
        let size = format!("--max-request-bytes={REQUEST_BYTES}");
        // The election timeout makes the shortest lease 5 s long.
        let mut flags = vec![&*size, "--max-txn-ops=12", "--auth-token-ttl=36000", "--election-timeout=3000"];
        let release: Release = version.parse().unwrap();
        flags.extend((Release::V3_5 < release).then_some("--max-learners=2"));
        let pair = Pair::start(version, &flags, planted)?;
        let random = SplitMix64::seed_from_u64(seed);
        pair.stores(release.cluster()).await;
        let mut session = Session { release, seed, random, pair, began: tally.calls, tally, known: Known::default() };
        session.known.own_id = session.call(ROOT, "Maintenance/Status", "").await["leader"].take();
        Some(session)
    }

    /// At least so many calls that `pattern` stands for.
    pub async fn run(mut self, pattern: &str, calls: usize) {
        while self.tally.calls < self.began + calls && self.tally.left.len() < DIFFERENCES_MAX {
            self.draw(pattern).await;
            if self.random.random_ratio(1, 15)
                && let Some(alarm) = self.known.alarms.pop()
            {
                let member = alarm["memberID"].as_u64().unwrap_or(0);
                let kind = number(&alarm["alarm"]);
                self.call(ROOT, "Maintenance/Alarm", &format!("action: DEACTIVATE memberID: {member} alarm: {kind}"))
                    .await;
            }
        }
    }

    fn filled(&mut self, pattern: &str) -> String {
        let mut words = Vec::new();
        expand(pattern, &mut self.random, &mut words);
        Vec::from_iter(words.into_iter().map(|word| self.word(word))).join(" ").replace("/ ", "/")
    }

    fn floor(&self) -> i64 {
        self.known.floors.last().copied().unwrap_or(0)
    }

    fn word(&mut self, word: &str) -> String {
        let (floor, Session { known, random, pair, .. }) = (self.floor(), self);
        let bytes = |count| format!("'{}'", "x".repeat(count));
        match word {
            "$NOW" => known.revision.to_string(),
            "$NEXT" => (known.revision + random.random_range(1..4)).to_string(),
            "$PAST" => random.random_range(floor - 1..=known.revision).to_string(),
            "$FLOOR" => floor.to_string(),
            "$OLD_FLOOR" => known.floors.iter().nth_back(random.random_range(0..12)).unwrap_or(&1).to_string(),
            "$FILLING" => bytes(random.random_range(0..300)),
            "$LARGEST" => bytes(REQUEST_BYTES - random.random_range(15..50)),
            "$HUGE" => bytes(REQUEST_BYTES + (512 << 10) - random.random_range(0..16)),
            "$SELF" => known.own_id.to_string(),
            "$LEARNER" => known.learners.get(random.random_range(0..2)).unwrap_or(&json!(7)).to_string(),
            "$REMOVED" => known.removed.as_ref().unwrap_or(&json!(7)).to_string(),
            "$OWN_URL" => format!("'{}'", pair.url),
            "$NEW_URL" => format!("'{}'", pair.new_url()),
            plain => plain.to_owned(),
        }
    }

    async fn draw(&mut self, pattern: &str) {
        let line = self.filled(pattern);
        let caller = *CALLERS.choose(&mut self.random).unwrap();
        let (method, request) = line.split_once(' ').unwrap_or((&line, ""));
        if method == WATCH {
            return Box::pin(self.watch(caller)).await;
        }
        let fields = tree(&parsed(method, request));
        if ["Lock/Lock", "Election/Campaign"].contains(&method) {
            return Box::pin(self.queue(caller, method, request, &fields)).await;
        }
        match self.parts_them(caller, method, &fields) {
            Some(name) => *self.tally.not_sent.entry(name).or_default() += 1,
            None => _ = self.call_parsed(caller, method, request, &fields).await,
        }
    }

    /// The listed difference by which this call would end etcd, or leave the two with different states.
    fn parts_them(&self, caller: &str, method: &str, request: &Value) -> Option<&'static str> {
        let keeps = |put: &&Value| put["ignore_value"] == true || put["ignore_lease"] == true;
        let name = text(&request["name"]);
        let revision = number(&request["revision"]);
        match method {
            "KV/Txn" if changed_twice(request).iter().any(keeps) => Some("changed-twice"),
            "KV/Compact" if self.known.doubled.contains(&revision) => Some("changed-twice"),
            "Maintenance/HashKV"
                if self.known.doubled.contains(if revision == 0 { &self.known.revision } else { &revision }) =>
            {
                Some("changed-twice")
            }
            "KV/Txn" if 8 < depth(request) && request.to_string().contains("key") => Some("depth"),
            "KV/Txn" if self.may_be_refused(caller) && has_empty_range(request) => Some("empty-range-right"),
            "Auth/UserChangePassword" if name == "x" && request["password"].is_null() => Some("bad-hash"),
            "Auth/Authenticate" if self.known.failed_logins.get(name).is_some_and(|failed| 9 <= *failed) => {
                Some("login-limit")
            }
            _ => older::not_sent(self.release, &self.known, method, request),
        }
    }

    fn may_be_refused(&self, caller: &str) -> bool {
        self.known.has_auth && caller != ROOT
    }

    fn token(&self, caller: &str, side: usize) -> Option<&str> {
        (!caller.is_empty()).then(|| self.known.tokens.get(caller).map_or("nonsense", |tokens| text(&tokens[side])))
    }

    fn clients(&self, caller: &str) -> [Rpc; 2] {
        let with_token = |side, client: &Rpc| self.token(caller, side).map(|token| client.with("token", token));
        [0, 1].map(|side| with_token(side, &self.pair.clients[side]).unwrap_or(self.pair.clients[side].clone()))
    }

    fn compare(&mut self, caller: &str, method: &str, request: &str, fields: &Value, answers: &[Value; 2]) {
        let call = Call {
            release: self.release,
            method,
            request: fields,
            ids: &self.known.ids,
            may_be_refused: self.may_be_refused(caller),
            compacted_at_zero: self.known.floors.first() == Some(&0),
        };
        let seed = self.seed;
        let number = self.tally.calls - self.began;
        self.tally
            .compare(&call, answers, || format!("seed {seed}, call {number}, by {caller:?}: {method} {request:.1500}"));
    }

    /// Gives etcd's answer.
    async fn call(&mut self, caller: &str, method: &str, request: &str) -> Value {
        Box::pin(self.call_parsed(caller, method, request, &tree(&parsed(method, request)))).await
    }

    async fn call_parsed(&mut self, caller: &str, method: &str, request: &str, fields: &Value) -> Value {
        let chosen = self.known.ids.iter().find(|[_, etcds]| *etcds == fields["ID"] || *etcds == fields["targetID"]);
        let own = chosen.map_or(request.into(), |[ours, etcds]| request.replace(&etcds.to_string(), &ours.to_string()));
        let clients = self.clients(caller);
        let style = self.random.random::<u8>();
        let is_json = style < 64 && gateway::route(method).is_some();
        let send = async |side: usize, request| match is_json {
            true => {
                gateway::ask(&self.pair.endpoints[side], self.token(caller, side), method, request, style, self.release)
                    .await
            }
            false => ask(&clients[side], method, request).await,
        };
        let answers: [Value; 2] = match older::unchecked(self.release, &self.known, method, fields) {
            // etcd would execute what Evenkeel rejects, and the states would then differ.
            Some(name) if self.may_be_refused(caller) => match send(0, &own).await {
                ours if refuses_caller(&ours) => {
                    *self.tally.not_sent.entry(name).or_default() += 1;
                    return ours;
                }
                ours => [ours, send(1, request).await],
            },
            _ => tokio::join!(send(0, &own), send(1, request)).into(),
        };
        self.tally.through_gateway += usize::from(is_json);
        let is_done = answers.iter().all(|answer| answer["error"].is_null());
        if is_done {
            self.known.learn(method, fields, &answers);
        }
        self.compare(caller, method, request, fields, &answers);
        let [_, answer] = answers;
        if is_done {
            self.follow_up(method, fields, &answer).await;
        } else if fails(&answer, "invalid auth token") && self.known.users.contains(caller) {
            self.log_in(caller).await;
        } else if method == "Auth/Authenticate" && fails(&answer, "authentication failed") {
            *self.known.failed_logins.entry(text(&fields["name"]).into()).or_default() += 1;
        }
        answer
    }

    async fn log_in(&mut self, user: &str) {
        self.call("", "Auth/Authenticate", &format!("name: '{user}' password: 'a password'")).await;
    }

    async fn follow_up(&mut self, method: &str, request: &Value, answer: &Value) {
        match method {
            "Auth/AuthEnable" | "Auth/UserChangePassword" if self.known.has_auth => self.log_in(ROOT).await,
            // Refused, but only when etcd has done with the first.
            "KV/Compact" if request["physical"].is_null() => {
                self.call(ROOT, method, &format!("revision: {} physical: true", self.floor())).await;
            }
            // On a key, an id that each has chosen for itself would be in every hash.
            "Lease/LeaseGrant" if request["ID"].is_null() || number(&answer["TTL"]) < 60 => {
                for method in ["Lease/LeaseKeepAlive", "Lease/LeaseRevoke"] {
                    self.call(ROOT, method, &format!("ID: {}", answer["ID"])).await;
                }
            }
            _ => {}
        }
    }

    /// Joins an empty queue, uses the key and leaves the queue empty again, so that no call ever waits.
    async fn queue(&mut self, caller: &str, method: &str, request: &str, fields: &Value) {
        let name = text(&fields["name"]);
        let lease = number(&fields["lease"]);
        let won = self.call_parsed(caller, method, request, fields).await;
        // etcd's service renews the lease in the background, if it is quick enough.
        self.call(ROOT, "Lease/LeaseKeepAlive", &format!("ID: {lease}")).await;
        if !won["error"].is_null() {
            return;
        }
        let key = text(won.get("key").unwrap_or(&won["leader"]["key"]));
        let rev = number(&won["header"]["revision"]);
        self.call(caller, "Election/Observe", &format!("name: '{name}'")).await;
        for _ in 0..self.random.random_range(1..6) {
            let rev = rev + i64::from(self.random.random_ratio(1, 4));
            let leader = format!("leader {{ name: '{name}' key: '{key}' rev: {rev} lease: {lease} }}");
            let (method, request) = match self.random.random_range(0..6) {
                0 => ("Lock/Unlock", format!("key: '{key}'")),
                1 => ("Election/Resign", leader),
                2 | 3 => ("Election/Proclaim", format!("{leader} {}", self.filled("value: $VALUE"))),
                _ => ("Election/Leader", format!("name: '{name}'")),
            };
            self.call(caller, method, &request).await;
        }
        self.call(ROOT, "KV/DeleteRange", &format!("key: '{key}'")).await;
    }

    /// One stream: watchers come and go, others begin in the past or future, keys change, and all that was said is compared.
    async fn watch(&mut self, caller: &str) {
        let [ours, etcd] = self.clients(caller);
        let mut streams = [Watchers::open(&ours).await, Watchers::open(&etcd).await];
        let mut created = json!({});
        let counts =
            [("$OF_WATCHERS", self.random.random_range(1..7)), ("$OF_HISTORY", self.random.random_range(0..4))];
        for pattern in counts.into_iter().flat_map(|(pattern, count)| std::iter::repeat_n(pattern, count)) {
            let request = self.filled(pattern);
            let mut fields = tree(&parsed(WATCH, &request));
            let caller_matters = self.may_be_refused(caller) && has_empty_range(&fields);
            if let Some(name) =
                caller_matters.then_some("empty-range-right").or(self.parts_them(caller, WATCH, &fields))
            {
                *self.tally.not_sent.entry(name).or_default() += 1;
                continue;
            }
            let Some(answer) = self.ask_both(caller, &mut streams, &request, &fields).await else { return };
            if answer["created"] == true && answer["canceled"].is_null() {
                created[number(&answer["watch_id"]).to_string()] = fields["create_request"].take();
            }
            for id in streams[1].beginning(|start| (1..self.floor()).contains(&start)) {
                streams[0].until_compacted(id).await;
                streams[1].until_compacted(id).await;
                self.cancel(caller, &mut streams, id, true).await;
            }
        }
        for _ in 0..self.random.random_range(0..20) {
            self.draw("$WRITE").await;
        }
        // No progress is told while they wait.
        for id in streams[1].beginning(|start| self.known.revision < start) {
            self.cancel(caller, &mut streams, id, false).await;
        }
        let answers = [streams[0].all().await, streams[1].all().await];
        self.compare(caller, WATCH, &created.to_string(), &created, &answers);
    }

    async fn cancel(&mut self, caller: &str, streams: &mut [Watchers; 2], id: i64, was_compacted: bool) {
        let fields = json!({ "cancel_request": { "watch_id": id }, "was_compacted": was_compacted });
        self.ask_both(caller, streams, &format!("cancel_request {{ watch_id: {id} }}"), &fields).await;
    }

    /// etcd's answer, unless ours differs.
    async fn ask_both(
        &mut self,
        caller: &str,
        streams: &mut [Watchers; 2],
        request: &str,
        fields: &Value,
    ) -> Option<Value> {
        let [ours, etcds] = streams;
        let before = self.tally.left.len();
        let mut answers: [Value; 2] = tokio::join!(ours.ask(request, fields), etcds.ask(request, fields)).into();
        self.compare(caller, WATCH, request, fields, &answers);
        (self.tally.left.len() == before).then(|| answers[1].take())
    }

    /// Apart from the rest: see `downgrade-unknown-enum`. Each lowers and raises its level in its own time.
    pub async fn downgrade(mut self) {
        self.call(ROOT, "Maintenance/Downgrade", "action: ENABLE version: '3.6'").await;
        self.pair.stores("3.6.0").await;
        self.call(ROOT, "Maintenance/Status", "").await;
        for _ in 0..30 {
            self.draw("Maintenance/Downgrade action: ENABLE version: $VERSION").await;
            self.draw("KV/Put $PUT").await;
            self.draw("KV/RangeStream $STREAMED").await;
        }
        self.call(ROOT, "Maintenance/Downgrade", "action: CANCEL").await;
        self.pair.stores("3.7.0").await;
        self.call(ROOT, "Maintenance/Status", "").await;
    }
}
