//! The messages between the simulator and a test binary.
//!
//! The simulator sends an instance's input and then [`Kind::Turn`]. The test binary responds with the instance's output
//! and then [`Kind::Turn`].

use std::io::{self, Read};

/// The environment variable that makes a test binary serve the simulator on its standard input.
pub const GUEST: &str = "EVENKEEL_TEST_GUEST";
/// The time of the next timer of an instance that has none.
pub const NEVER: u64 = u64::MAX;

/// The meaning of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The first message of a run. The number is the seed, and the data is the list of endpoints.
    Begin,
    /// The instance starts.
    Start,
    /// From the simulator, the number is the current time. From the test binary, it is the time of the next timer.
    Turn,
    /// The instance opens the connection with this number. The data is the number of the member.
    Connect,
    /// Bytes on the connection with this number.
    Data,
    /// The connection with this number is closed.
    Close,
    /// The data is an assertion.
    Assert,
    /// From the simulator, the instance is killed. From the test binary, it has ended, and any data says how it failed.
    Exit,
    /// The instance has done something that cannot be simulated, which the data describes.
    Escape,
}

/// One message.
#[derive(Debug)]
pub struct Message {
    /// What it means.
    pub kind: Kind,
    /// The instance that it concerns.
    pub instance: u32,
    /// A number, whose meaning depends on the kind.
    pub number: u64,
    /// Bytes, whose meaning depends on the kind.
    pub data: Vec<u8>,
}

impl Message {
    /// Returns the bytes that [`Message::read`] accepts.
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.kind as u64, self.instance.into(), self.number, self.data.len() as u64];
        [numbers.map(u64::to_le_bytes).as_flattened(), &self.data].concat()
    }

    /// Waits for the next message.
    pub fn read(from: &mut impl Read) -> io::Result<Message> {
        use Kind::*;
        let mut head = [[0; 8]; 4];
        from.read_exact(head.as_flattened_mut())?;
        let [kind, instance, number, length] = head.map(u64::from_le_bytes);
        let kind =
            [Begin, Start, Turn, Connect, Data, Close, Assert, Exit, Escape].into_iter().find(|it| *it as u64 == kind);
        let mut data = vec![0; length as usize];
        from.read_exact(&mut data)?;
        Ok(Message { kind: kind.ok_or(io::ErrorKind::InvalidData)?, instance: instance as u32, number, data })
    }
}
