//! An HTTP/2 proxy beside a member, through which that member connects to its peers, as in a service mesh.
//!
//! It accepts every connection and answers pings itself, so neither says anything about the peer. It also drains each connection
//! after a while. If the peer has been silent for long, the proxy's connection is permanently lost without any notice, as when the
//! peer has moved to another machine.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use evenkeel::env::Clock;
use evenkeel_client::{Connector, Duplex};
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

const PREFACE_BYTES: usize = 24;
const HEAD_BYTES: usize = 9;
const PING: u8 = 6;
const ACK: u8 = 1;
/// A GOAWAY without an error, which lets all streams finish.
const GOAWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0];
const BUFFER_BYTES: usize = 64 << 10;
const LOST_AFTER: Duration = Duration::from_secs(5);
const DRAINED_AFTER: Duration = Duration::from_secs(13);

/// The frames for one side. HTTP/2's flow control limits them. `None` closes the connection.
type Frames = UnboundedSender<Option<Vec<u8>>>;

#[derive(Clone)]
pub(super) struct Sidecar {
    pub network: Arc<dyn Connector>,
    pub clock: Arc<dyn Clock>,
}

impl Connector for Sidecar {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        tokio::spawn(self.clone().serve(far, url.to_owned()));
        Box::pin(std::future::ready(Ok(Box::new(near) as Box<dyn Duplex>)))
    }
}

impl Sidecar {
    async fn serve(self, member: tokio::io::DuplexStream, url: String) -> io::Result<()> {
        let (mut from_peer, to_peer) = tokio::io::split(self.network.connect(&url).await?);
        let (mut from_member, to_member) = tokio::io::split(member);
        let (for_peer, peer_frames) = unbounded_channel();
        let (for_member, member_frames) = unbounded_channel();
        let requests = async {
            let mut preface = vec![0; PREFACE_BYTES];
            from_member.read_exact(&mut preface).await?;
            _ = for_peer.send(Some(preface));
            loop {
                pass_on(read_frame(&mut from_member, None).await?, &for_peer, &for_member);
            }
        };
        let responses = async {
            let error = loop {
                match read_frame(&mut from_peer, Some(&*self.clock)).await {
                    Ok(frame) => pass_on(frame, &for_member, &for_peer),
                    Err(error) => break error,
                }
            };
            if error.kind() != io::ErrorKind::TimedOut {
                _ = for_member.send(None);
            }
        };
        let exchange = async {
            let draining = async {
                self.clock.sleep(DRAINED_AFTER).await;
                _ = for_member.send(Some(GOAWAY.into()));
                std::future::pending().await
            };
            let writing = async {
                _ = write_frames(to_peer, peer_frames).await;
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = responses => {}
                () = writing => {}
                () = draining => {}
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            ended = requests => ended,
            ended = exchange => ended,
            ended = write_frames(to_member, member_frames) => ended,
        }
    }
}

fn pass_on(mut frame: Vec<u8>, onward: &Frames, back: &Frames) {
    let is_ping = frame[3] == PING;
    if is_ping {
        frame[4] = ACK;
    }
    _ = if is_ping { back } else { onward }.send(Some(frame));
}

/// With a clock, this fails if no byte arrives for [`LOST_AFTER`].
async fn read_frame(from: &mut (impl AsyncRead + Unpin), clock: Option<&dyn Clock>) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; HEAD_BYTES];
    let mut filled = 0;
    while filled < frame.len() {
        filled += tokio::select! {
            biased;
            read = from.read(&mut frame[filled..]) => Some(read?).filter(|read| 0 < *read).ok_or(io::ErrorKind::UnexpectedEof)?,
            () = async { clock.expect("the branch is enabled").sleep(LOST_AFTER).await }, if clock.is_some() => {
                return Err(io::ErrorKind::TimedOut.into());
            }
        };
        if filled == HEAD_BYTES {
            frame.resize(HEAD_BYTES + u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize, 0);
        }
    }
    Ok(frame)
}

async fn write_frames(
    mut to: impl AsyncWrite + Unpin,
    mut frames: UnboundedReceiver<Option<Vec<u8>>>,
) -> io::Result<()> {
    while let Some(Some(frame)) = frames.recv().await {
        to.write_all(&frame).await?;
    }
    Ok(())
}
