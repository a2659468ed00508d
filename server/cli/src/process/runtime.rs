//! Builds the async runtime, sized for the available CPUs.

use std::time::Duration;

use super::allocator;

/// With two threads, one can send heartbeats while the other applies a slow entry.
const THREADS_MIN: usize = 2;
/// One task orders all writes and one applies them, so further threads add little besides their own heaps.
const THREADS_MAX: usize = 16;
/// A thread that has handed its tasks to another one in `block_in_place` exits after being idle for this long. Until then,
/// no other thread can reuse the memory of its heap, which the memory budget does not count. Idle threads are woken in
/// turn, so a longer time would keep all of them alive for as long as long reads arrive.
const SPARE_THREAD_IDLE: Duration = Duration::from_millis(1);

/// Returns the number of CPUs, and of worker threads. The standard library takes the cgroup's CPU quota into account.
pub fn cores_and_threads() -> (usize, usize) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores, cores.clamp(THREADS_MIN, THREADS_MAX))
}

pub fn build() -> Result<tokio::runtime::Runtime, String> {
    let (mut runtime, (_, threads)) = (tokio::runtime::Builder::new_multi_thread(), cores_and_threads());
    runtime.on_thread_start(evenkeel_allocator::recycle).on_thread_park(allocator::collect_if_due);
    let runtime = runtime.worker_threads(threads).thread_keep_alive(SPARE_THREAD_IDLE).enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    runtime.spawn(allocator::keep_collecting(threads));
    Ok(runtime)
}
