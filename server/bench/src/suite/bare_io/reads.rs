//! Measures the CPU time that the system calls of a range request need: a `pread` of each scattered value from the page
//! cache, and `writev` to a loopback socket. Even a server that caches every value needs the `writev`.

use std::io::{self, BufWriter, IoSlice, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::{scratch_file, socket_pair};
use crate::client::kubernetes::{PODS, value};
use crate::client::workload::{PAGE_KEYS, Random};
use crate::cluster::{TICK_MICROS, process_ticks};
use crate::error::Error;
use crate::options::Options;
use crate::suite::rewrite_order::{rewrites, rewritten_object};

/// The size of a value with its key and a header. As in a log, the values are not aligned to pages.
const RECORD_BYTES: usize = PODS.value_bytes + 96;
const VALUES_PER_WRITE: usize = 50;

type Value = [u8; PODS.value_bytes];

/// The cost of sending one value, in milliseconds.
#[derive(Clone, Copy)]
pub struct Cost {
    /// The CPU time of the sending thread.
    pub cpu: f64,
    /// The elapsed time, during which another thread receives the value.
    pub elapsed: f64,
}

/// Returns the cost of a value that is in the page cache, and of one that is in the process's own memory.
pub fn costs(options: &Options, duration: Duration) -> Result<[Cost; 2], Error> {
    let objects = options.objects;
    let file = scratch_file(&options.data)?;
    let mut log = BufWriter::with_capacity(1 << 20, &file);
    let mut offsets = vec![0; objects as usize];
    let writes = (0..objects).chain((0..rewrites(objects)).map(|number| rewritten_object(number, objects)));
    for (position, object) in (0..).zip(writes) {
        log.write_all(&value(position, RECORD_BYTES))?;
        offsets[object as usize] = position * RECORD_BYTES as u64;
    }
    log.flush()?;

    let read = |buffers: &mut [Value], first: usize| {
        buffers.iter_mut().zip(&offsets[first..]).try_for_each(|(buffer, offset)| file.read_exact_at(buffer, *offset))
    };
    // This also brings back values that the kernel has evicted in the meantime.
    let mut all = vec![[0; PODS.value_bytes]; objects as usize];
    read(&mut all, 0)?;
    let mut buffers = vec![[0; PODS.value_bytes]; VALUES_PER_WRITE];
    let from_file = send_pages(objects, duration, |socket, first| {
        read(&mut buffers, first)?;
        send(socket, &buffers)
    })?;
    Ok([from_file, send_pages(objects, duration, |socket, first| send(socket, &all[first..][..VALUES_PER_WRITE]))?])
}

/// Sends random pages for `duration`. `send_some` sends `VALUES_PER_WRITE` values, starting at the given object.
fn send_pages(
    objects: u64,
    duration: Duration,
    mut send_some: impl FnMut(&TcpStream, usize) -> io::Result<()>,
) -> Result<Cost, Error> {
    let (socket, mut receiver) = socket_pair()?;
    let mut random = Random::new(0);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 18];
        while receiver.read(&mut buffer).is_ok_and(|bytes| 0 < bytes) {}
    });
    let start = Instant::now();
    let before = process_ticks("thread-self")?;
    let mut values = 0.0;
    while start.elapsed() < duration {
        let first = random.below(objects - PAGE_KEYS + 1) as usize;
        (first..first + PAGE_KEYS as usize)
            .step_by(VALUES_PER_WRITE)
            .try_for_each(|first| send_some(&socket, first))?;
        values += PAGE_KEYS as f64;
    }
    let cpu = (process_ticks("thread-self")? - before) as f64 * TICK_MICROS / 1e3;
    Ok(Cost { cpu: cpu / values, elapsed: start.elapsed().as_secs_f64() * 1e3 / values })
}

fn send(mut socket: &TcpStream, values: &[Value]) -> io::Result<()> {
    let mut slices = Vec::from_iter(values.iter().map(|value| IoSlice::new(value)));
    let mut unsent = &mut slices[..];
    while !unsent.is_empty() {
        let sent = socket.write_vectored(unsent)?;
        IoSlice::advance_slices(&mut unsent, sent);
    }
    Ok(())
}
