//! Measures the CPU time that the system calls of a range request need: a `pread` of each scattered value from the page
//! cache, and `writev` to a loopback socket. A server that keeps its values in a log cannot be faster without a cache.

use std::fs::File;
use std::io::{BufWriter, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use crate::Error;
use crate::cluster::{TICK_MICROS, process_ticks};
use crate::kubernetes::value;
use crate::objects::{PODS, rewrites, rewritten_object};
use crate::options::Options;
use crate::workload::{PAGE_KEYS, Random};

/// The size of a value with its key and a header. As in a log, the values are not aligned to pages.
const RECORD_BYTES: usize = PODS.value_bytes + 96;
const VALUES_PER_WRITE: usize = 50;

/// Returns the sending thread's CPU time per value, in milliseconds.
pub fn cpu_millis_per_value(options: &Options, duration: Duration) -> Result<f64, Error> {
    let (objects, path) = (options.objects, options.data.join("bare-io"));
    let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    std::fs::remove_file(&path)?;
    let (mut log, mut offsets) = (BufWriter::with_capacity(1 << 20, &file), vec![0; objects as usize]);
    let writes = (0..objects).chain((0..rewrites(objects)).map(|number| rewritten_object(number, objects)));
    for (position, object) in (0..).zip(writes) {
        log.write_all(&value(position, RECORD_BYTES))?;
        offsets[object as usize] = position * RECORD_BYTES as u64;
    }
    log.flush()?;

    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (mut socket, mut receiver) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 18];
        while receiver.read(&mut buffer).is_ok_and(|bytes| 0 < bytes) {}
    });
    let (mut buffers, mut random) = (vec![[0; PODS.value_bytes]; VALUES_PER_WRITE], Random::new(0));
    let (start, before, mut values) = (Instant::now(), process_ticks("thread-self")?, 0);
    while start.elapsed() < duration {
        let first = random.below(objects - PAGE_KEYS + 1) as usize;
        for offsets in offsets[first..][..PAGE_KEYS as usize].chunks_exact(VALUES_PER_WRITE) {
            buffers.iter_mut().zip(offsets).try_for_each(|(buffer, offset)| file.read_exact_at(buffer, *offset))?;
            let mut slices = Vec::from_iter(buffers.iter().map(|buffer| IoSlice::new(buffer)));
            let mut unsent = &mut slices[..];
            while !unsent.is_empty() {
                let sent = socket.write_vectored(unsent)?;
                IoSlice::advance_slices(&mut unsent, sent);
            }
        }
        values += PAGE_KEYS;
    }
    Ok((process_ticks("thread-self")? - before) as f64 * TICK_MICROS / 1e3 / values as f64)
}
