//! Runs each job in its own process, forked from a parent that never runs a job itself.
//!
//! A run depends on process-global state that cannot be reset, such as counters in libraries and the random state of
//! hash maps. Every job must therefore start from the same memory state, so the parent stays single-threaded, holds
//! only the plan, and forks. A child sends one result through a pipe and exits without running destructors. Its output
//! goes to an anonymous temporary file, whose tail is included in the report if the child dies.
//!
//! This is the only file of the simulator that contains `unsafe` code.
#![allow(unsafe_code)]
#![allow(clippy::disallowed_methods, reason = "uses real files and real time, outside every run")]

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
#[cfg(target_os = "linux")]
use std::os::unix::process::CommandExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::panics;

/// The number of bytes kept from the end of a dead child's output.
const OUTPUT_TAIL_BYTES: u64 = 4096;

/// The maximum size of a result. A child that sends more is assumed to be broken.
const RESULT_BYTES_MAX: usize = 256 << 20;

/// The parent checks its children this many times within their timeout, but at most once per `CHECK_INTERVAL_MIN`.
const CHECKS_PER_TIMEOUT: u32 = 50;
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// Exit code of a child that panicked outside every run.
const EXIT_PANIC: i32 = 101;

/// Exit code of a child that could not send its result.
const EXIT_PIPE: i32 = 102;

/// The increment by which a child's heap grows.
#[cfg(target_env = "gnu")]
const HEAP_STEP_BYTES: i32 = 4 << 20;

/// The limits on the number and the running time of child processes.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of concurrent children.
    pub jobs: usize,
    /// The wall-clock time after which a child is killed. The time during which the whole command is suspended does not
    /// count. On Linux, neither does the time that the child waits for a CPU.
    pub wall: Duration,
}

/// Why a child has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Death {
    /// The child was terminated by this signal.
    Signal(i32),
    /// The child exited with this code and without a complete result.
    Exit(i32),
    /// The child was killed after this timeout.
    Timeout(Duration),
    /// The child was killed because its result exceeded the size limit.
    Flood,
    /// The child could not be started.
    Start(String),
}

impl fmt::Display for Death {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Death::Signal(libc::SIGABRT) => f.write_str("aborted (SIGABRT)"),
            Death::Signal(libc::SIGSEGV) => f.write_str("crashed (SIGSEGV)"),
            Death::Signal(libc::SIGKILL) => f.write_str("was killed (SIGKILL; out of memory?)"),
            Death::Signal(signal) => write!(f, "was terminated by signal {signal}"),
            Death::Exit(EXIT_PANIC) => f.write_str("panicked"),
            Death::Exit(code) => write!(f, "exited with code {code} and without a result"),
            Death::Timeout(limit) => write!(f, "was killed after {} s without a result", limit.as_secs_f64()),
            Death::Flood => f.write_str("was killed because its result exceeded the size limit"),
            Death::Start(error) => write!(f, "could not be started: {error}"),
        }
    }
}

/// A child process that has exited.
#[derive(Clone, Debug)]
pub struct Finished<R> {
    /// The child's result, or the cause of its failure and the tail of its output.
    pub result: Result<R, (Death, String)>,
    /// The CPU time that the child used.
    pub cpu: Duration,
    /// The child's peak resident memory.
    pub memory_bytes: u64,
    /// The child's wall-clock running time.
    pub wall: Duration,
}

/// Runs `work` for each job in its own process, `limits.jobs` at a time, and passes each result to `done` as it
/// arrives.
///
/// # Panics
/// If this process has more than one thread.
pub fn run_all<J, R: Serialize + DeserializeOwned>(
    jobs: impl IntoIterator<Item = J>,
    limits: Limits,
    work: impl Fn(&J) -> R,
    mut done: impl FnMut(J, Finished<R>),
) {
    assert_single_threaded();
    let mut waiting = jobs.into_iter();
    let mut children: Vec<(J, Child)> = Vec::new();
    loop {
        while children.len() < limits.jobs.max(1)
            && let Some(job) = waiting.next()
        {
            match Child::fork(|| work(&job)) {
                Ok(child) => children.push((job, child)),
                Err(error) => done(job, failed_to_start(&error)),
            }
        }
        if children.is_empty() {
            return;
        }
        wait_for_any(&mut children, limits.wall);
        let ended = children.extract_if(.., |(_, child)| child.read_all()).collect::<Vec<_>>();
        for (job, child) in ended {
            done(job, child.reap());
        }
    }
}

fn failed_to_start<R>(error: &io::Error) -> Finished<R> {
    let death = Death::Start(error.to_string());
    Finished { result: Err((death, String::new())), cpu: Duration::ZERO, memory_bytes: 0, wall: Duration::ZERO }
}

struct Child {
    pid: libc::pid_t,
    pipe: File,
    received: Vec<u8>,
    output: File,
    born: Instant,
    checked_at: Instant,
    /// The child's age at `checked_at`, without the time during which the parent was suspended.
    age: Duration,
    /// The time that the child is known to have waited for a CPU.
    starved: Duration,
    /// The reason, if the parent killed the child.
    killed: Option<Death>,
}

impl Child {
    fn fork<R: Serialize>(work: impl FnOnce() -> R) -> io::Result<Child> {
        let output = tempfile::tempfile()?;
        let (read_end, write_end) = pipe()?;
        // SAFETY: `run_all` saw that this process has one thread, so no lock of the allocator or of anything else
        // can be held by a thread that does not exist in the child.
        match unsafe { libc::fork() } {
            -1 => Err(io::Error::last_os_error()),
            0 => {
                drop(read_end);
                child_main(&output, File::from(write_end), work)
            }
            pid => {
                drop(write_end);
                let pipe = File::from(read_end);
                let born = Instant::now();
                let age = Duration::ZERO;
                let starved = Duration::ZERO;
                Ok(Child {
                    pid,
                    pipe,
                    received: Vec::new(),
                    output,
                    born,
                    checked_at: born,
                    age,
                    starved,
                    killed: None,
                })
            }
        }
    }

    /// Reads the available data from the pipe. Returns true once the child has closed it.
    fn read_all(&mut self) -> bool {
        loop {
            let mut chunk = [0; 64 << 10];
            match self.pipe.read(&mut chunk) {
                Ok(0) => return true,
                Ok(count) if self.received.len() + count <= RESULT_BYTES_MAX => {
                    self.received.extend_from_slice(&chunk[..count]);
                }
                Ok(_) => self.kill(Death::Flood),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return true,
            }
        }
    }

    /// Returns whether the child has exceeded its timeout. Neither a busy machine nor a suspension may fail a correct run.
    fn is_hung(&mut self, limit: Duration, check_interval: Duration) -> bool {
        // A much longer time between two checks means that the parent was suspended, for example by Ctrl-Z or with its container.
        self.age += std::mem::replace(&mut self.checked_at, Instant::now()).elapsed().min(2 * check_interval);
        if limit < self.age.saturating_sub(self.starved) {
            self.starved = self.starved.max(run_queue_delay(self.pid).unwrap_or_default());
        }
        limit < self.age.saturating_sub(self.starved)
    }

    fn kill(&mut self, reason: Death) {
        // SAFETY: a plain system call; the pid is ours until `reap` has waited for it.
        unsafe { libc::kill(self.pid, libc::SIGKILL) };
        self.killed.get_or_insert(reason);
    }

    /// Reaps the process, and returns its result and resource usage.
    fn reap<R: DeserializeOwned>(mut self) -> Finished<R> {
        let mut status = 0;
        // SAFETY: `rusage` is plain data for which zeros are valid.
        let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
        // SAFETY: both pointers are to live variables of the right type.
        while unsafe { libc::wait4(self.pid, &raw mut status, 0, &raw mut usage) } == -1
            && io::Error::last_os_error().kind() == io::ErrorKind::Interrupted
        {}
        let result = match self.message() {
            Some(result) => Ok(result),
            None => {
                let death = match self.killed.take() {
                    Some(reason) => reason,
                    None if libc::WIFSIGNALED(status) => Death::Signal(libc::WTERMSIG(status)),
                    None => Death::Exit(libc::WEXITSTATUS(status)),
                };
                Err((death, self.output_tail().unwrap_or_default()))
            }
        };
        let time = |at: libc::timeval| Duration::new(at.tv_sec as u64, at.tv_usec as u32 * 1000);
        Finished {
            result,
            cpu: time(usage.ru_utime) + time(usage.ru_stime),
            memory_bytes: usage.ru_maxrss as u64 * MAXRSS_UNIT,
            wall: self.born.elapsed(),
        }
    }

    /// Decodes the child's only message, which is a length followed by JSON.
    fn message<R: DeserializeOwned>(&self) -> Option<R> {
        let (len, json) = self.received.split_first_chunk::<8>()?;
        if u64::from_le_bytes(*len) != json.len() as u64 {
            return None;
        }
        serde_json::from_slice(json).ok()
    }

    fn output_tail(&mut self) -> io::Result<String> {
        let len = self.output.seek(SeekFrom::End(0))?;
        self.output.seek(SeekFrom::Start(len.saturating_sub(OUTPUT_TAIL_BYTES)))?;
        let mut tail = Vec::new();
        self.output.read_to_end(&mut tail)?;
        Ok(String::from_utf8_lossy(&tail).trim_end().to_owned())
    }
}

/// Returns the longest time that a thread of the process has waited for a CPU, if the kernel reports it.
fn run_queue_delay(pid: libc::pid_t) -> Option<Duration> {
    let delay = |thread: io::Result<std::fs::DirEntry>| {
        let statistics = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        statistics.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
    };
    std::fs::read_dir(format!("/proc/{pid}/task")).ok()?.filter_map(delay).max()
}

/// Linux counts resident memory in KiB, macOS in bytes.
const MAXRSS_UNIT: u64 = if cfg!(target_os = "macos") { 1 } else { 1024 };

/// The main function of a child. It never returns to the parent's code.
fn child_main<R: Serialize>(output: &File, mut pipe: File, work: impl FnOnce() -> R) -> ! {
    let code = catch_unwind(AssertUnwindSafe(|| {
        // SAFETY: plain system calls on descriptors that are open.
        unsafe {
            #[cfg(target_os = "linux")]
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            libc::dup2(output.as_raw_fd(), libc::STDOUT_FILENO);
            libc::dup2(output.as_raw_fd(), libc::STDERR_FILENO);
            // The run has its own thread. A second malloc arena for it would grow one page, and one system call, at a
            // time.
            #[cfg(target_env = "gnu")]
            {
                libc::mallopt(libc::M_ARENA_MAX, 1);
                libc::mallopt(libc::M_TOP_PAD, HEAP_STEP_BYTES);
            }
        }
        panics::install_hook();
        let json = serde_json::to_vec(&work()).expect("a result can be written as JSON");
        let sent = pipe.write_all(&(json.len() as u64).to_le_bytes()).and_then(|()| pipe.write_all(&json));
        if sent.is_ok() { 0 } else { EXIT_PIPE }
    }))
    .unwrap_or(EXIT_PANIC);
    write_counts();
    // SAFETY: `_exit` ends this process. Nothing in it is needed any more, and only the parent may run destructors.
    unsafe { libc::_exit(code) }
}

/// Writes the profile counters of an instrumented build (`scripts/trained-sim` and `scripts/coverage`), because `_exit`
/// skips the exit handler that would do so. In other builds the function is empty but still exists, so that its caller
/// matches the profile.
#[inline(never)]
fn write_counts() {
    #[cfg(profiled)]
    {
        unsafe extern "C" {
            fn __llvm_profile_write_file() -> i32;
        }
        // SAFETY: the profiling runtime defines this function. It takes no arguments and locks the file that it
        // updates.
        unsafe { __llvm_profile_write_file() };
    }
}

/// Kills the children that have exceeded the timeout, then sleeps until a pipe is readable or the next check is due.
fn wait_for_any<J>(children: &mut [(J, Child)], limit: Duration) {
    let check_interval = (limit / CHECKS_PER_TIMEOUT).max(CHECK_INTERVAL_MIN);
    for (_, child) in children.iter_mut().filter(|(_, child)| child.killed.is_none()) {
        if child.is_hung(limit, check_interval) {
            child.kill(Death::Timeout(limit));
        }
    }
    let pipes: Vec<&File> = children.iter().map(|(_, child)| &child.pipe).collect();
    poll_readable(&pipes, check_interval);
}

/// Waits up to `timeout` until one of the files is readable or closed, and returns whether that happened.
pub fn poll_readable(files: &[&File], timeout: Duration) -> bool {
    let mut fds: Vec<libc::pollfd> =
        files.iter().map(|file| libc::pollfd { fd: file.as_raw_fd(), events: libc::POLLIN, revents: 0 }).collect();
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    // SAFETY: the pointer and the length describe one live vector.
    let ready = unsafe { libc::poll(fds.as_mut_ptr(), fds.len() as libc::nfds_t, timeout_ms) };
    0 < ready
}

/// Puts `file` in non-blocking mode.
pub fn set_nonblocking(file: &impl AsRawFd) -> io::Result<()> {
    // SAFETY: plain system calls on a descriptor that is open.
    let result = unsafe {
        let flags = libc::fcntl(file.as_raw_fd(), libc::F_GETFL);
        libc::fcntl(file.as_raw_fd(), libc::F_SETFL, flags | libc::O_NONBLOCK)
    };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let mut fds = [0; 2];
    // SAFETY: the pointer is to an array of two descriptors.
    if unsafe { libc::pipe(fds.as_mut_ptr()) } == -1 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: both descriptors were just opened and belong to nobody else.
    let (read_end, write_end) = unsafe { (OwnedFd::from_raw_fd(fds[0]), OwnedFd::from_raw_fd(fds[1])) };
    set_nonblocking(&read_end)?;
    Ok((read_end, write_end))
}

/// Arranges for the process that `command` starts to be killed when the thread that started it ends for any reason.
/// This has no effect on systems other than Linux.
pub fn dies_with_its_parent(command: &mut Command) {
    #[cfg(target_os = "linux")]
    {
        let ask = || match unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        };
        // SAFETY: between fork and exec only a system call is made, which allocates nothing and takes no lock.
        unsafe { command.pre_exec(ask) };
    }
    #[cfg(not(target_os = "linux"))]
    let _ = command;
}

/// Arranges for this process to be killed when the thread that started it ends. This has no effect on systems other than
/// Linux.
pub fn die_with_parent() {
    // SAFETY: a plain system call.
    #[cfg(target_os = "linux")]
    unsafe {
        libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL)
    };
}

/// Disables address space layout randomization for the process that `command` starts, so that its layout differs from
/// that of a randomized parent. This works only on Linux and only where it is permitted. [`ProcessLayout::here`]
/// reports the actual layout.
pub fn with_fixed_layout(command: &mut Command) {
    #[cfg(target_os = "linux")]
    {
        let ask = || {
            unsafe { libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong) };
            Ok(())
        };
        // SAFETY: between fork and exec only a system call is made, which allocates nothing and takes no lock.
        unsafe { command.pre_exec(ask) };
    }
    #[cfg(not(target_os = "linux"))]
    let _ = command;
}

/// The environment variable that salts the standard library's hash maps during runs, in addition to the seed. The
/// default is 0.
pub const SALT: &str = "EVENKEEL_SIM_SALT";

/// Returns the salt from the environment, or 0 if it is invalid (see [`check_salt`]).
pub fn salt() -> u16 {
    check_salt().unwrap_or_default()
}

/// Returns the salt, or an error if it is invalid. Call this before starting any run.
pub fn check_salt() -> Result<u16, String> {
    let Some(text) = std::env::var_os(SALT) else { return Ok(0) };
    let number = text.to_str().and_then(|text| text.parse().ok());
    number.ok_or_else(|| format!("{SALT}={} is not a number from 0 to {}", text.display(), u16::MAX))
}

/// Opens the running executable. On Linux this works even if its file has been replaced or deleted.
pub fn program_file() -> io::Result<File> {
    File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))
}

/// The memory layout and hash salt of a process. No run may depend on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessLayout {
    /// Address of a function.
    pub code: usize,
    /// Address of a local variable.
    pub stack: usize,
    /// Address of an allocation.
    pub heap: usize,
    /// See [`SALT`].
    pub salt: u16,
}

/// The bound on the number of leaked blocks per size. More would use memory without revealing anything new.
const DISPLACED_MAX: u16 = 64;

/// Leaks blocks of various sizes, depending on the salt, so that later allocations get different addresses.
pub fn displace_heap() {
    for _ in 0..salt() % DISPLACED_MAX {
        // `black_box` keeps the compiler from removing the unused allocation.
        (3..16).for_each(|power| std::mem::forget(std::hint::black_box(vec![0u8; 1 << power])));
    }
}

impl ProcessLayout {
    /// Returns the layout and salt of this process.
    pub fn here() -> ProcessLayout {
        let local = Box::new(0u8);
        ProcessLayout {
            code: ProcessLayout::here as fn() -> ProcessLayout as usize,
            stack: &raw const local as usize,
            heap: &raw const *local as usize,
            salt: salt(),
        }
    }
}

fn assert_single_threaded() {
    // Only Linux exposes the thread count. Elsewhere the rule holds because the runner starts no threads.
    if let Ok(tasks) = std::fs::read_dir("/proc/self/task") {
        assert_eq!(tasks.count(), 1, "a process with several threads must not fork");
    }
}
