//! The server: everything that waits, sends, stores or measures around the two cores.
//!
//! [`serve`] is the one way in, for `main` and for the simulator alike. It is handed its configuration and its
//! world ([`env::Env`]) and reaches nothing else.
//!
//! Three tasks of a member own one thing each, joined by bounded queues:
//! [`node`] owns the Raft core, [`wal`] the log, [`apply`] the state. Services are thin: they translate requests
//! and ask the [`member::Member`] handle.

pub mod boot;
pub mod cluster;
pub mod config;
pub mod consensus;
pub mod disk;
pub mod env;
pub mod error;
pub mod leader;
pub mod member;
pub mod peers;
pub mod pipeline;
pub mod ports;
pub mod release;
pub mod service;
pub mod state;
pub mod watch;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use config::Config;
use env::pulse::Pulse;
use env::{Env, Event};
use evenkeel_raft::{Index, NodeId};
use member::Member;
use tokio::sync::mpsc;

pub use error::ServeError;

/// After a member has stopped, its clients may read for so long what it still had to say.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// A running member.
pub struct Server {
    member: Arc<Member>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
    pulses: [Arc<Pulse>; 3],
}

/// Starts a member: boots from its disk, joins its peers, listens for clients, and serves them as soon as the
/// cluster knows this member.
pub async fn serve(config: Config, env: Env) -> Result<Server, ServeError> {
    config.limits.check();
    let mut listeners = ports::bind(&config).await.map_err(|e| ServeError::Listen(e.to_string()))?;
    let booted = boot::boot(&config, &env).await?;
    let base = booted.raft.first_index().prev().0;
    let log: Vec<_> = (base..=booted.raft.last_index().0)
        .filter_map(|index| Some((Index(index), booted.raft.term_at(Index(index))?)))
        .collect();
    env.observer.observe(Event::Booted {
        hard_state: booted.raft.hard_state(),
        last_index: booted.raft.last_index(),
        last_term: booted.raft.term_at(booted.raft.last_index()).unwrap_or_default(),
        applied: booted.raft.applied(),
        revision: booted.state.store.revision().0,
        state_hash: booted.state.hash(),
        storage: booted.storage,
        release: config.release,
        log: &log,
    });
    let limits = config.limits;
    let (inputs, input_queue) =
        env::queue::queue(env::queue::Limits { items: limits.inputs, bytes: limits.input_bytes });
    let (inbox, inbox_queue) = env::queue::queue(env::queue::Limits { items: limits.inbox, bytes: limits.inbox_bytes });
    let (log, log_queue) = mpsc::channel(limits.log_queue);
    let (apply, apply_queue) = mpsc::channel(limits.apply_queue);

    let reader = state::values::Reader::new(booted.wal.values(), &booted.state.store)
        .map_err(|error| ServeError::Data(format!("data directory {}: {error}", config.data_dir)))?;
    let applied = Index(booted.state.store.applied().0);
    let member = Member::new(config, booted.ids, env, booted.state, booted.storage, reader, inputs.clone());
    member.places().restore(booted.places.into_iter().filter(|(index, _)| applied < *index));
    member.env().network.start(NodeId(booted.ids.member), booted.ids.cluster, inbox);

    let (has_persisted, persisted) = tokio::sync::watch::channel(Default::default());
    let log_task = pipeline::log::LogTask {
        wal: booted.wal,
        member: Arc::clone(&member),
        works: log_queue,
        persisted: has_persisted,
        apply: apply.clone(),
        held: pipeline::log::Held::default(),
        marker: None,
    };
    let collector = disk::collect::run(Arc::clone(&member), log.downgrade());
    let checkpointer = disk::checkpointer::Checkpointer::new(&log, applied);
    let applier = pipeline::apply::Applier::new(Arc::clone(&member), apply_queue, checkpointer);
    let pulses = [Pulse::steady("driver"), Pulse::of_queue("log", &log), Pulse::of_queue("apply", &apply)];
    let [driver_pulse, log_pulse, apply_pulse] = pulses.clone();
    let node =
        pipeline::driver::Node::new(booted.raft, Arc::clone(&member), input_queue, inbox_queue, log, apply, persisted);
    listeners.serve_metrics(member.clone());
    let services = service::Services::new(Arc::clone(&member));
    let serving = serve_clients(Arc::clone(&member), listeners, services);
    let watched = |name, task| tokio::spawn(watched(Arc::clone(&member), name, task));
    let mut tasks = vec![
        watched("log", Box::pin(log_pulse.follow(log_task.run())) as Task),
        watched("apply", Box::pin(apply_pulse.follow(applier.run()))),
        watched("driver", Box::pin(driver_pulse.follow(node.run()))),
        watched("collection", Box::pin(collector)),
        watched("lease", Box::pin(leader::lease::expiry::run(Arc::clone(&member)))),
        watched("storage", Box::pin(crate::disk::migrate::keep(Arc::clone(&member)))),
        watched("front", Box::pin(serving)),
    ];
    if let Some(keep) = member.config().auto_compaction {
        tasks.push(watched("compaction", Box::pin(leader::compaction::run(Arc::clone(&member), keep))));
    }
    Ok(Server { member, tasks, pulses })
}

/// Serves clients from the moment the cluster knows this member until it leaves.
async fn serve_clients(member: Arc<Member>, listeners: ports::Listeners, services: service::Services) {
    let served = async {
        tokio::select! {
            biased;
            () = member.leaving() => return,
            () = cluster::attributes::attributes(&member) => {}
        }
        if member.ended().is_some() {
            return;
        }
        member.env().observer.observe(Event::Ready);
        member.became_ready();
        tracing::info!("ready to serve client requests");
        if let Err(error) = listeners.serve(services, member.clone()).await {
            member.fail(format!("serving clients failed: {error}"));
        }
    };
    let cut = async {
        member.stopping().await;
        member.env().clock.sleep(LAST_WORDS).await;
    };
    tokio::select! {
        biased;
        () = served => {}
        () = cut => {}
    }
    member.leave_taking().front_closed();
    member.stopping().await;
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs a task without which the member is not whole: when it panics, or ends before the member does, the member
/// stops, so that whoever supervises the process notices.
async fn watched(member: Arc<Member>, name: &'static str, task: Task) {
    struct Fall(Arc<Member>, &'static str);
    impl Drop for Fall {
        fn drop(&mut self) {
            if std::thread::panicking() {
                self.0.fail(format!("the {} task has panicked", self.1));
            }
        }
    }
    let fall = Fall(member, name);
    task.await;
    if fall.0.ended().is_none() {
        fall.0.fail(format!("the {name} task has ended by itself"));
    }
}

impl Server {
    /// The member's handle.
    pub fn member(&self) -> &Arc<Member> {
        &self.member
    }

    /// Signs of life of the tasks without which nothing goes on: driver, log and apply.
    pub fn pulses(&self) -> &[Arc<Pulse>] {
        &self.pulses
    }

    /// Resolves when the member serves clients, or stops before it could.
    pub async fn ready(&self) {
        self.member.ready().await;
    }

    /// Resolves when the member has ended: `Ok` after [`Server::stop`], an error when it could not go on.
    pub async fn wait(&self) -> Result<(), String> {
        self.member.stopping().await;
        self.member.ended().unwrap_or(Ok(()))
    }

    /// Stops the member in good order (see [`leaving`]): leadership is handed over, requests in flight are answered,
    /// everything handed to the log is written, all tasks end.
    pub async fn stop(self) {
        let member = &self.member;
        tokio::select! {
            biased;
            () = member.stopping() => {}
            () = member.leave() => {}
            () = member.env().clock.sleep(member.request_timeout()) => {
                tracing::warn!("not everybody was served in time; stopping all the same");
            }
        }
        member.stop();
        for task in self.tasks {
            let _ = task.await;
        }
    }
}
