//! Balanced clients, which use the client library as an application would. Each has its own connections to the members
//! that it knows, and the library chooses a member, retries requests and resumes watches.
//!
//! The checkers see what the application sees. A call is one operation, however often the library sends it, and a watch
//! is one watch, however many members serve it. A write that is applied twice, a missing event and a repeated event are
//! therefore violations.

use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use evenkeel_check::history::WatchRequest;
use evenkeel_check::{MemberId, Observation, Revision, StreamId, WatchKey};
use evenkeel_client::Error;
use evenkeel_client::raw::{Call, Channel};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_types::error::RequestError;
use serde_json::json;

use super::client::Client;
use crate::cluster::{convert, settings};

/// A balanced channel of the client library, and the members that are its endpoints.
pub(super) struct Balancer {
    channel: Channel,
    members: Vec<u64>,
    /// The password with which the library logs in, if any.
    password: Option<String>,
    /// When the channel was created, and how often the cluster had been rolled back by then.
    created: (Duration, u64),
    /// Dropped when the client replaces the channel, which ends the watches that still use it.
    alive: tokio::sync::watch::Sender<()>,
}

impl Client {
    /// Returns this client's balanced channel. Updates its endpoints if the group's selector now matches other members.
    pub(super) fn balancer(&self) -> Channel {
        let meant = Some(self.meant(&self.group.knobs.on)).filter(|meant| !meant.is_empty());
        let members = meant.unwrap_or_else(|| self.shared.names.voters());
        let urls = || members.iter().map(|number| self.shared.urls[*number as usize - 1].clone()).collect::<Vec<_>>();
        let mut balancer = self.balancer.lock().expect("one thread");
        let balancer = balancer.get_or_insert_with(|| {
            let (options, password) = self.library_options();
            let below = |label, limit| self.below(label, limit);
            let options = if self.is_rare() { settings::of_client(options, &below) } else { options };
            let options = options.with_seed(self.below("library", u64::MAX));
            let channel = match self.proxy(&urls()) {
                Some(proxy) => {
                    proxy.set_endpoints(&urls());
                    proxy.channel(options)
                }
                None => Channel::balanced(&urls(), options),
            };
            let created = (self.shared.run_log.now(), self.shared.rollbacks.load(Ordering::Relaxed));
            Balancer { channel, members: members.clone(), password, created, alive: Default::default() }
        });
        if balancer.members != members {
            match self.proxy(&urls()) {
                Some(proxy) => proxy.set_endpoints(&urls()),
                None => balancer.channel.set_endpoints(&urls()),
            }
            balancer.members = members;
        }
        balancer.channel.clone()
    }

    /// Makes the library replace an expired token. It does that for a unary call, but does not read the messages of a raw stream.
    pub(super) async fn renew_library_token(&self) {
        let call = Call::read("/etcdserverpb.KV/Range").with_timeout(self.group.knobs.timeout.to_std());
        let request = pb::RangeRequest { key: "token".into(), serializable: true, ..Default::default() };
        // After a failure, the next stream is rejected too, and this is repeated.
        let _ = self.balancer().unary::<pb::RangeResponse>(&call, &request).await;
    }

    /// Returns the password of the current balanced channel.
    pub(super) fn library_password(&self) -> Option<String> {
        self.balancer.lock().expect("one thread").as_ref()?.password.clone()
    }

    /// Returns when the current channel was created, if the cluster has been rolled back since. The library may then
    /// still hold a token that the cluster issued before the rollback.
    pub(super) fn library_created_before_rollback(&self) -> Option<Duration> {
        let (created, rollbacks) = self.balancer.lock().expect("one thread").as_ref()?.created;
        (rollbacks < self.shared.rollbacks.load(Ordering::Relaxed)).then_some(created)
    }

    /// Runs a watch through the client library until the time `until`.
    pub(super) async fn watch_anywhere(&self, request: WatchRequest, until: Duration) {
        let run_log = &self.shared.run_log;
        let mut finish = self.shared.finish.clone();
        let watch = WatchKey(1 + self.shared.watches.fetch_add(1, Ordering::Relaxed));
        let create = convert::watch(&request);
        let stream = StreamId(watch.0);
        run_log.aside("watching", || json!({"watch": watch.0, "client": self.id.0}));
        let (connection, login) = self.credentials(MemberId::ANY);
        let opened = run_log.now();
        self.watch_opened(watch, MemberId::ANY, &request, login.clone());
        run_log.observe(Observation::WatchOpen { watch, stream, member: MemberId::ANY, request, resumes: None });
        self.watched(watch, true);
        let mut alive = self.balancer.lock().expect("one thread").as_ref().expect("just used").alive.subscribe();
        tokio::select! {
            biased;
            _ = finish.wait_for(|finish| *finish) => {}
            () = run_log.time().alarm(until) => {}
            _ = alive.changed() => {}
            ended = self.read_watch(watch, create) => match ended {
                Ok(()) => {}
                Err(error) if error.message() == RequestError::AuthFailed.text() => self.password_rejected(login),
                Err(error) if self.watch_ended(watch, error.message()).is_some() => {
                    connection.failed("Watch", opened, None, &error);
                    run_log.happened("watch_cancelled", None);
                }
                Err(error) if error.message().contains("too many watchers") => {
                    let (compact_revision, reason) = (Revision(0), error.message().to_owned());
                    run_log.observe(Observation::WatchCanceled { watch, compact_revision, reason });
                }
                Err(error) => connection.refused(&"Watch", error.status()),
            },
        }
        self.watch_ended(watch, "");
        self.watched(watch, false);
        run_log.observe(Observation::WatchClosed { watch });
    }

    /// Opens the watch and records its responses. Returns an error only if the watch could not be opened, or if its user
    /// was rejected. Any other end is recorded as a cancellation, for which compaction is the only valid reason.
    async fn read_watch(&self, watch: WatchKey, create: pb::WatchCreateRequest) -> Result<(), Error> {
        let run_log = &self.shared.run_log;
        let signed =
            |header: Option<&pb::ResponseHeader>| convert::header(header, |it| self.shared.names.responder(it));
        let opened = run_log.now();
        // The library may have taken its position from a diverged member's progress notification, which it does not pass on.
        let is_excused = || run_log.divergence().excuses(opened);
        let channel = self.balancer();
        let (watcher, mut answers) = tokio::select! {
            biased;
            created = channel.watch(create) => created?,
            () = self.library_password_outdated() => return Ok(()),
        };
        let mut last = signed(Some(watcher.header()));
        if is_excused() {
            return Ok(());
        }
        run_log.observe(Observation::WatchCreated { watch, watch_id: 0, header: last });
        let mut interruptions = 0;
        let (compacted, reason) = loop {
            // A resumption needs a login too. Each of the library's attempts polls this future.
            let mut broken_at = None;
            let locked_out = std::future::poll_fn(|_| {
                let is_late = interruptions < watcher.interruptions()
                    && *broken_at.get_or_insert(run_log.now()) + self.group.knobs.timeout.to_std() <= run_log.now();
                let gives_up = is_late && self.library_password().is_some_and(|it| self.is_outdated(&it));
                if gives_up { Poll::Ready(()) } else { Poll::Pending }
            });
            let message = tokio::select! {
                biased;
                message = answers.message() => message,
                () = locked_out => return Ok(()),
            };
            let answer = match message {
                Ok(Some(_)) if is_excused() => return Ok(()),
                Ok(Some(answer)) if answer.canceled && self.watch_ended(watch, &answer.cancel_reason).is_some() => {
                    run_log.happened("watch_cancelled", None);
                    return Ok(());
                }
                Ok(Some(answer)) if answer.canceled => break (answer.compact_revision, answer.cancel_reason),
                Ok(Some(answer)) => answer,
                Ok(None) => break (0, String::new()),
                Err(error) if self.group.knobs.user.is_some() && is_about_the_user(&error) => return Err(error),
                Err(error) => break (0, error.to_string()),
            };
            let header = signed(answer.header.as_ref());
            if std::mem::replace(&mut interruptions, watcher.interruptions()) < interruptions {
                run_log.aside("watch_reopened", || serde_json::json!({"watch": watch.0, "node": header.member.0}));
            }
            if std::mem::replace(&mut last, header).member != header.member {
                run_log.happened("watch_resumed", None);
            }
            if answer.events.is_empty() {
                run_log.observe(Observation::WatchProgress { stream: StreamId(watch.0), watch: Some(watch), header });
            } else {
                let events: Vec<_> = answer.events.into_iter().map(convert::event).collect();
                self.watch_delivered(opened, &events);
                run_log.observe(Observation::WatchEvents { watch, header, events, fragment: answer.fragment });
                self.watched(watch, true);
                if self.is_rare() {
                    // An error means that the watch has ended, which the next message reports.
                    _ = watcher.request_progress().await;
                }
            }
            self.pause_reading(StreamId(watch.0)).await;
        };
        run_log.happened("watch_cancelled", None);
        if compacted != 0 {
            run_log.happened("watch_compacted", None);
        }
        run_log.observe(Observation::WatchCanceled { watch, compact_revision: Revision(compacted), reason });
        Ok(())
    }
}

fn is_about_the_user(error: &Error) -> bool {
    RequestError::from_text(error.message())
        .is_some_and(|it| it.is_about_the_caller() || it == RequestError::AuthFailed)
}
