//! Measures the system calls that a replicated put needs. Three threads act as members: the leader forwards each batch of
//! puts to two followers, all three write and sync it, and the leader responds once one follower has acknowledged it.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{scratch_file, socket_pair};
use crate::cluster::{TICK_MICROS, process_ticks};
use crate::error::Error;
use crate::measure::quantile_millis;

/// The size of a put of 256 bytes with its key and headers.
const PUT_BYTES: usize = 320;
/// The log is preallocated and reused, so that a sync writes no metadata.
const LOG_BYTES: u64 = 16 << 20;
const PAGE_BYTES: usize = 4_096;

pub struct Puts {
    pub p50_millis: f64,
    pub per_cpu_second: f64,
}

/// Replicates batches of `puts`, one at a time, for `duration`.
pub fn measure(directory: &Path, puts: usize, duration: Duration) -> Result<Puts, Error> {
    let [mut own_log, first_log, second_log] = [Log::new(directory)?, Log::new(directory)?, Log::new(directory)?];
    let [(client, leader), first, second, (acks_out, mut acks)] =
        [socket_pair()?, socket_pair()?, socket_pair()?, socket_pair()?];
    let len = puts * PUT_BYTES;
    let mut followers = [first.0, second.0];
    let mut members = Vec::new();
    for (socket, mut log) in [(first.1, first_log), (second.1, second_log)] {
        // The followers share a socket, so that the leader can wait for either of them.
        let mut acks_out = acks_out.try_clone()?;
        members.push(member(socket, len, move |number, batch, _| {
            log.append(batch)?;
            acks_out.write_all(&number.to_le_bytes())
        }));
    }
    drop(acks_out);
    // The slower follower may still acknowledge a batch after the leader has ended.
    let _late_acks = acks.try_clone()?;
    members.push(member(leader, len, move |number, batch, mut client| {
        followers.iter_mut().try_for_each(|follower| follower.write_all(batch))?;
        own_log.append(batch)?;
        let mut ack = [0; 8];
        while u64::from_le_bytes(ack) < number {
            acks.read_exact(&mut ack)?;
        }
        client.write_all(&[0])
    }));

    let start = Instant::now();
    let batch = vec![1; len];
    let mut latencies = Vec::new();
    while start.elapsed() < duration {
        let sent = Instant::now();
        (&client).write_all(&batch)?;
        (&client).read_exact(&mut [0])?;
        latencies.push(sent.elapsed().as_micros() as u32);
    }
    client.shutdown(Shutdown::Write)?;
    let ticks =
        members.into_iter().map(|member| member.join().expect("a member does not panic")).sum::<Result<u64, _>>()?;
    let per_cpu_second = (puts * latencies.len()) as f64 / (ticks as f64 * TICK_MICROS / 1e6);
    Ok(Puts { p50_millis: quantile_millis(&mut latencies, 0.5)?, per_cpu_second })
}

/// Starts a thread that handles each batch of `len` bytes with its number, until `socket` is closed. It returns its CPU time.
fn member(
    socket: TcpStream,
    len: usize,
    mut handle: impl FnMut(u64, &[u8], &TcpStream) -> io::Result<()> + Send + 'static,
) -> std::thread::JoinHandle<Result<u64, Error>> {
    std::thread::spawn(move || {
        let mut batch = vec![0; len];
        let mut number = 0;
        while (&socket).read_exact(&mut batch).is_ok() {
            number += 1;
            handle(number, &batch, &socket)?;
        }
        process_ticks("thread-self")
    })
}

struct Log {
    file: File,
    end: u64,
}

impl Log {
    fn new(directory: &Path) -> io::Result<Log> {
        let file = scratch_file(directory)?;
        (0..LOG_BYTES).step_by(PAGE_BYTES).try_for_each(|offset| file.write_all_at(&[0; PAGE_BYTES], offset))?;
        file.sync_all().map(|()| Log { file, end: 0 })
    }

    fn append(&mut self, batch: &[u8]) -> io::Result<()> {
        let start = if self.end + batch.len() as u64 <= LOG_BYTES { self.end } else { 0 };
        self.end = start + batch.len() as u64;
        self.file.write_all_at(batch, start)?;
        self.file.sync_data()
    }
}
