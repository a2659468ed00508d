//! One machine of a cluster: the state that every kind of machine has, and the [`Host`] that runs its process.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};

use evenkeel_scenario::cluster::{Build, Cluster as Settings};
use evenkeel_types::release::Release;

use crate::observe::names::release;
use crate::observe::status::StatusReporter;

/// The storage and the process of one machine.
pub trait Host {
    /// The type that tracks the status of the machine's member.
    type Observer: Deref<Target = StatusReporter>;

    /// Returns whether the process is running.
    fn is_up(&self) -> bool;

    /// Returns whether the process was started and the scenario has not killed or stopped it. It may have exited on its
    /// own.
    fn is_meant_to_run(&self) -> bool;

    /// Returns whether there is a WAL, which means that the member has begun to bootstrap or join the cluster.
    fn has_data(&self) -> bool;

    /// Returns whether the member could restart from its data. A bootstrap that was interrupted leaves only a WAL.
    fn is_initialized(&self) -> bool {
        self.has_data()
    }

    /// Returns the total size of the member's files.
    fn disk_bytes(&self) -> u64;
}

/// One member and the machine that it runs on. Dereferences to its [`Host`].
pub struct Machine<H: Host> {
    /// The machine's number, which is 1 for n1.
    pub number: u64,
    /// The observer of its member.
    pub observer: Arc<H::Observer>,
    host: H,
    options: Mutex<StartOptions>,
    /// The old and the new release of the rolling upgrade or downgrade in progress.
    roll: Mutex<Option<(Release, Release)>>,
}

/// The settings of a machine's next process that can change during a run.
#[derive(Clone)]
pub(super) struct StartOptions {
    pub release: Release,
    pub build: Build,
    /// The machines in `--initial-cluster`.
    pub members: BTreeSet<u64>,
    /// Whether the process joins an existing cluster instead of bootstrapping a new one.
    pub joins: bool,
    /// Whether the process replaces the machine's previous member.
    pub replaces: bool,
}

impl<H: Host> Machine<H> {
    /// Creates a machine whose first process bootstraps the cluster that `settings` describes.
    pub(super) fn new(number: u64, settings: &Settings, observer: Arc<H::Observer>, host: H) -> Self {
        let members = (1..=settings.nodes).collect();
        let build = settings.build.unwrap_or(Build::Current);
        let options =
            StartOptions { release: release(settings.release), build, members, joins: false, replaces: false };
        Machine { number, observer, host, options: Mutex::new(options), roll: Mutex::default() }
    }

    /// Makes the next process a founder of a cluster with these members.
    pub fn found_with(&self, members: BTreeSet<u64>) {
        let mut options = self.start_options();
        (options.members, options.joins, options.replaces) = (members, false, false);
    }

    pub(super) fn start_options(&self) -> MutexGuard<'_, StartOptions> {
        self.options.lock().expect("one thread")
    }

    /// Returns the release of its next process.
    pub fn release(&self) -> Release {
        self.start_options().release
    }

    /// Returns the code that its next process runs.
    pub fn build(&self) -> Build {
        self.start_options().build
    }

    /// Sets the code that its next processes run.
    pub fn set_build(&self, build: Build) {
        self.start_options().build = build;
    }

    /// Starts a rolling upgrade or downgrade. Until it ends, the machine may restart with either release.
    pub fn begin_roll(&self, to: Release) {
        *self.roll.lock().expect("one thread") = Some((self.release(), to));
    }

    /// Ends the rolling upgrade or downgrade.
    pub fn end_roll(&self) {
        *self.roll.lock().expect("one thread") = None;
    }

    /// Returns the old and the new release of the rolling upgrade or downgrade in progress.
    pub fn rolling(&self) -> Option<(Release, Release)> {
        *self.roll.lock().expect("one thread")
    }
}

impl<H: Host> Deref for Machine<H> {
    type Target = H;

    fn deref(&self) -> &H {
        &self.host
    }
}

/// Returns the name of the member with this number.
pub(super) fn name(number: u64) -> String {
    format!("n{number}")
}
