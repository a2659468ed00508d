//! A proxy between clients and one member that injects faults.

use std::sync::{Arc, Mutex, MutexGuard};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

pub struct Way {
    pub url: String,
    shared: Arc<(Mutex<State>, Notify)>,
}

#[derive(Default)]
pub struct State {
    /// What the member says is lost without a word.
    pub loses_answers: bool,
    /// Connections are closed as they come.
    pub is_closed: bool,
    /// The connection that brings `bytes_down` beyond this breaks.
    pub breaks_at: Option<usize>,
    pub bytes_up: usize,
    pub bytes_down: usize,
    pub dials: usize,
    pub open: usize,
    cuts: usize,
}

impl Way {
    pub async fn to(endpoint: &str) -> Way {
        let (scheme, target) = endpoint.split_once("://").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let way = Way { url: format!("{scheme}://{}", listener.local_addr().unwrap()), shared: Arc::default() };
        let shared = way.shared.clone();
        let target = target.to_owned();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(carry(client, target.clone(), shared.clone()));
            }
        });
        way
    }

    pub fn urls(&self) -> Vec<String> {
        vec![self.url.clone()]
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.shared.0.lock().unwrap()
    }

    /// Breaks the connections that there are. New ones lose nothing.
    pub fn cut(&self) {
        let mut state = self.state();
        (state.cuts, state.loses_answers) = (state.cuts + 1, false);
        self.shared.1.notify_waiters();
    }
}

async fn carry(mut client: TcpStream, target: String, shared: Arc<(Mutex<State>, Notify)>) {
    let state = || shared.0.lock().unwrap();
    let (cuts, cut) = {
        let state = state();
        (state.cuts, shared.1.notified())
    };
    state().dials += 1;
    if state().is_closed {
        return;
    }
    let mut member = TcpStream::connect(target).await.unwrap();
    _ = (client.set_nodelay(true), member.set_nodelay(true));
    let (mut from_client, mut to_client) = client.split();
    let (mut from_member, mut to_member) = member.split();
    let up = async {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(bytes @ 1..) = from_client.read(&mut buffer).await {
            state().bytes_up += bytes;
            _ = to_member.write_all(&buffer[..bytes]).await;
        }
    };
    let down = async {
        let mut buffer = vec![0; 1 << 16];
        let mut is_lost = false;
        loop {
            is_lost |= state().loses_answers;
            let Ok(bytes @ 1..) = from_member.read(&mut buffer).await else { return };
            state().bytes_down += bytes;
            let sum = state().bytes_down;
            if state().breaks_at.take_if(|at| *at < sum).is_some() {
                return;
            }
            // Another thread may have cut the connection since these bytes were read.
            is_lost |= state().loses_answers;
            is_lost |= state().cuts != cuts;
            if !is_lost {
                _ = to_client.write_all(&buffer[..bytes]).await;
            }
        }
    };
    state().open += 1;
    tokio::select! {
        biased;
        () = cut => {}
        () = up => {}
        () = down => {}
    }
    state().open -= 1;
}
