//! Correct calls in encodings that the client library never uses: Huffman codes, a dynamic table that is resized and
//! overflows, CONTINUATION frames, padding, priorities, unknown frames, tiny DATA frames and tiny windows.

use std::collections::VecDeque;

use super::Below;
use super::frames::*;

/// The number of calls on a connection.
const CALLS: u32 = 12;
/// Some symbols with their Huffman codes and the codes' lengths in bits, from appendix B of RFC 7541.
const CODES: [(u8, u32, u32); 12] = [
    (b'0', 0x0, 5),
    (b'a', 0x3, 5),
    (b't', 0x9, 5),
    (b'.', 0x17, 6),
    (b'B', 0x5d, 7),
    (b'z', 0x7b, 7),
    (b'X', 0xfc, 8),
    (b'!', 0x3f8, 10),
    (b'$', 0x1ff9, 13),
    (b'~', 0x1ffd, 13),
    (b'{', 0x7ffe, 15),
    (b'/', 0x18, 6),
];
/// The index of `:path` in the static table, and of the newest entry in the dynamic one.
const PATH_INDEX: usize = 4;
const NEWEST_INDEX: usize = 62;
/// The default capacity of the dynamic table, and what an entry for `:path` costs besides its value.
const TABLE_BYTES: usize = 4096;
const ENTRY_BYTES: usize = 37;

fn huffman(text: &str) -> Vec<u8> {
    let code = |symbol| CODES.iter().find(|(known, ..)| *known == symbol).expect("the text uses known symbols");
    let bits =
        text.bytes().map(code).flat_map(|(_, code, len)| (0..*len).rev().map(move |bit| (code >> bit) as u8 & 1));
    let bits: Vec<u8> = bits.collect();
    bits.chunks(8).map(|byte| (0..8).fold(0, |all, bit| all << 1 | byte.get(bit).unwrap_or(&1))).collect()
}

/// The client's view of the member's dynamic table, which holds only paths. The newest is first.
struct Table {
    paths: VecDeque<String>,
    capacity: usize,
}

impl Table {
    fn evict(&mut self) {
        while self.capacity < self.paths.iter().map(|path| ENTRY_BYTES + path.len()).sum() {
            self.paths.pop_back();
        }
    }

    /// Chooses the path of an unknown service, and returns it with its encoded field.
    fn path(&mut self, below: Below<'_>) -> (String, Vec<u8>) {
        if !self.paths.is_empty() && below(2) == 0 {
            let age = below(self.paths.len() as u64) as usize;
            return (self.paths[age].clone(), integer(0x80, 7, NEWEST_INDEX + age));
        }
        let symbol = |_| char::from(CODES[below(CODES.len() as u64 - 1) as usize].0);
        let path = format!("/{}/a", (0..=below(200)).map(symbol).collect::<String>());
        let (mark, string) = if below(4) == 0 { (0, path.clone().into_bytes()) } else { (0x80, huffman(&path)) };
        self.paths.push_front(path.clone());
        self.evict();
        (path, [integer(0x40, 6, PATH_INDEX), integer(mark, 7, string.len()), string].concat())
    }
}

/// Returns a frame that may be padded.
fn padded(kind: u8, flags: u8, stream: u32, payload: &[u8], below: Below<'_>) -> Vec<u8> {
    match below(3) {
        0 => {
            let padding = vec![0; below(256) as usize];
            frame(kind, flags | PADDED, stream, &[&[padding.len() as u8][..], payload, &padding].concat())
        }
        _ => frame(kind, flags, stream, payload),
    }
}

/// Splits a header block into a HEADERS frame and up to two CONTINUATION frames.
fn header_frames(stream: u32, block: &[u8], below: Below<'_>) -> Vec<Vec<u8>> {
    let mut ends: Vec<usize> = (0..below(3)).map(|_| below(block.len() as u64) as usize).chain([block.len()]).collect();
    ends.sort_unstable();
    let last = ends.len() - 1;
    let mut start = 0;
    let piece = |(place, end): (usize, usize)| {
        let piece = &block[std::mem::replace(&mut start, end)..end];
        let flags = if place == last { END_HEADERS } else { 0 };
        match place {
            0 if below(3) == 0 => {
                padded(HEADERS, flags | HAS_PRIORITY, stream, &[&[0, 0, 0, 0, 7], piece].concat(), below)
            }
            0 => padded(HEADERS, flags, stream, piece, below),
            _ => frame(CONTINUATION, flags, stream, piece),
        }
    };
    ends.into_iter().enumerate().map(piece).collect()
}

/// Returns a frame that must have no effect on a call.
fn noise(stream: u32, below: Below<'_>) -> Vec<u8> {
    match below(6) {
        0 => frame(PRIORITY, 0, stream, &[0, 0, 0, 0, 1]),
        1 => frame(0x42, 0xff, stream, b"an extension"),
        2 => frame(PING, 0, 0, b"12345678"),
        3 => settings(&[(0x99, 1), (MAX_FRAME_SIZE, 1 << 20), (ENABLE_PUSH, 0)]),
        4 => data(stream, 0, &[]),
        _ => Vec::new(),
    }
}

/// Makes some calls on a new connection. Returns a description of the first wrong response.
pub(super) async fn talk(mut peer: Peer, below: Below<'_>) -> Option<String> {
    peer.trickle = (below(2) == 0).then(|| 1 + below(4) as u32);
    peer.greet(&Vec::from_iter(peer.trickle.map(|bytes| (INITIAL_WINDOW_SIZE, bytes)))).await?;
    let mut table = Table { paths: VecDeque::new(), capacity: TABLE_BYTES };
    for stream in (0..CALLS).map(|call| 4 * call + 1) {
        let mut fields = Vec::new();
        if below(4) == 0 {
            table.capacity = below(TABLE_BYTES as u64 + 1) as usize >> below(4);
            table.evict();
            fields.push(integer(0x20, 5, table.capacity));
        }
        // The member names an unknown service in its error, which shows how it has decoded the path.
        let (path, field) = if below(3) == 0 { (HEALTH.into(), literal(":path", HEALTH)) } else { table.path(below) };
        fields.extend([vec![0x83, 0x86], field, literal("content-type", "application/grpc+proto")]);
        fields.extend((below(2) == 0).then(|| literal("content-length", "5")));
        fields.push(literal("grpc-timeout", ["1H", "9M", "99S", "99999m", "99999999u"][below(5) as usize]));
        let mut frames = header_frames(stream, &fields.concat(), below);
        let message = grpc_message(0, &[]);
        let split = below(5) as usize;
        frames.extend([padded(DATA, 0, stream, &message[..split], below), noise(stream, below)]);
        frames.push(padded(DATA, END_STREAM, stream, &message[split..], below));
        peer.send(frames).await?;
        let reaction = peer.reaction(stream).await?;
        let is_right = match path.as_str() {
            HEALTH => reaction == Reaction::Status(0) && peer.body == SERVING,
            _ => {
                reaction == Reaction::Status(12) && peer.says(&format!("unknown service {}", &path[1..path.len() - 2]))
            }
        };
        if !is_right {
            let body = &peer.body;
            let trailers = peer.trailers.escape_ascii();
            return Some(format!("responds to a valid call of {path} with {reaction:?}, {body:?} and \"{trailers}\""));
        }
    }
    None
}
