use std::io::{PipeReader, Read, pipe};
use std::time::Instant;

use super::*;

const LONG: Duration = Duration::from_secs(20);
/// More than a pipe and the queue hold.
const MANY: usize = 20_000;

fn to(file: impl Into<OwnedFd>) -> Output {
    Output::new(file.into(), SinkKind::Plain, |lines| format!("lost {lines}\n")).expect("a thread can be started")
}

fn line(number: usize) -> String {
    format!("{number:08} {}\n", "x".repeat(100))
}

/// The lines that come out of a pipe until the last way into it is closed.
fn read(mut pipe: PipeReader) -> Vec<String> {
    let mut text = String::new();
    pipe.read_to_string(&mut text).expect("text");
    text.lines().map(|line| format!("{line}\n")).collect()
}

/// Asserts that `lines` are whole, in order, and end with the newest of [`MANY`], and returns how many were reported lost.
fn complete(lines: &[String]) -> usize {
    let mut next = 0;
    let mut lost = 0;
    for text in lines {
        match text.strip_prefix("lost ") {
            Some(count) => {
                let count: usize = count.trim().parse().expect("a number");
                (next, lost) = (next + count, lost + count);
            }
            None => {
                assert_eq!(*text, line(next));
                next += 1;
            }
        }
    }
    assert_eq!(next, MANY);
    lost
}

#[test]
fn who_logs_does_not_wait_for_who_reads_and_the_reader_learns_what_it_missed() {
    let (reader, writer) = pipe().expect("a pipe");
    let output = to(writer);
    (0..MANY).for_each(|number| output.write(&line(number)));
    assert!(output.0.queue().text.len() <= QUEUE_BYTES_MAX);
    drop(output);
    assert!(0 < complete(&read(reader)));
}

#[test]
fn what_still_waits_at_the_end_goes_into_the_pipe() {
    let (reader, writer) = pipe().expect("a pipe");
    let output = to(writer);
    (0..MANY).for_each(|number| output.write(&line(number)));
    output.hurry();
    output.settle(LONG);
    assert!(!output.0.queue().is_busy, "nothing waits, and nobody has read");
    drop(output);
    complete(&read(reader));
}

#[test]
fn a_slow_reader_gets_every_line() {
    let (mut reader, writer) = pipe().expect("a pipe");
    let output = to(writer);
    let mut text = Vec::new();
    for number in 0..MANY {
        output.write(&line(number));
        if number % 1_000 == 999 {
            let mut some = vec![0; 1_000 * line(0).len()];
            reader.read_exact(&mut some).expect("written by then, or soon");
            text.extend(some);
        }
    }
    let lines: Vec<String> = String::from_utf8(text).expect("text").lines().map(|line| format!("{line}\n")).collect();
    assert_eq!(complete(&lines), 0);
}

#[test]
fn a_file_gets_every_line() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let output = to(file.reopen().expect("a second way to it"));
    for number in 0..MANY {
        output.write(&line(number));
        if number % 1_000 == 999 {
            output.settle(LONG);
        }
    }
    let text = std::fs::read_to_string(file.path()).expect("text");
    let lines: Vec<String> = text.lines().map(|line| format!("{line}\n")).collect();
    assert_eq!(complete(&lines), 0);
}

#[test]
fn an_output_that_fails_is_not_waited_for() {
    let (reader, writer) = pipe().expect("a pipe");
    drop(reader);
    let full = std::fs::File::options().write(true).open("/dev/full").expect("a disk without room");
    for output in [to(writer), to(full)] {
        (0..MANY).for_each(|number| output.write(&line(number)));
        assert!(output.0.queue().text.len() <= QUEUE_BYTES_MAX);
        let began = Instant::now();
        output.hurry();
        output.settle(LONG);
        assert!(began.elapsed() < LONG / 2);
        assert!(output.0.queue().is_busy, "it will be tried again");
    }
}

#[test]
fn nothing_follows_the_last_line() {
    let (reader, writer) = pipe().expect("a pipe");
    let output = to(writer);
    output.write(&line(0));
    output.write_last(&line(1));
    output.write(&line(2));
    drop(output);
    assert_eq!(read(reader), [line(0), line(1)]);
}
