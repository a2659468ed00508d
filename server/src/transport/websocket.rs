//! WebSocket connections, which begin as an HTTP/1.1 request. Each message of the client is a chunk of the request body,
//! and each part of the response is a text message.

use futures_util::{SinkExt, StreamExt, stream};
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};

use super::call::{Piece, Requests, Work};

/// The size of a connection's read buffer. Requests are small, and there may be many idle connections.
const READ_BYTES: usize = 4 << 10;

/// Returns whether the request asks for a WebSocket connection.
pub fn is_upgrade<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    request.method() == Method::GET
        && headers.get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
        && headers.contains_key(header::SEC_WEBSOCKET_KEY)
}

/// Returns the response that accepts a request with this `Sec-WebSocket-Key`.
pub(super) fn accept(key: &HeaderValue, protocol: Option<HeaderValue>) -> Response<()> {
    let mut response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes()));
    if let Some(protocol) = protocol {
        response = response.header(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    response.body(()).expect("the headers are valid")
}

/// Serves an upgraded connection until its call or its client ends it. `received` is called after each complete message.
pub async fn serve(
    io: impl AsyncRead + AsyncWrite + Unpin,
    message_bytes_max: usize,
    begin: impl FnOnce(Requests) -> Work,
    received: impl Fn(),
) {
    let most = Some(message_bytes_max);
    let config = WebSocketConfig::default().read_buffer_size(READ_BYTES).write_buffer_size(0);
    let config = config.max_message_size(most).max_frame_size(most);
    let (mut output, mut input) = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await.split();
    let (requests, mut chunks) = mpsc::channel(1);
    let mut work = begin(Box::pin(stream::poll_fn(move |cx| chunks.poll_recv(cx))));
    let (pinged, mut pings) = mpsc::channel(1);
    let reading = async {
        while let Some(Ok(message)) = input.next().await {
            received();
            if message.is_text() || message.is_binary() {
                // A call with a single request discards the others.
                _ = requests.send(Ok(message.into_data())).await;
            } else if message.is_ping() {
                // Wait until the previous pong has been written, so that pongs cannot accumulate.
                _ = pinged.send(()).await;
            }
        }
    };
    let writing = async {
        loop {
            let piece = tokio::select! {
                biased;
                Some(()) = pings.recv() => {
                    output.flush().await.ok()?;
                    continue;
                }
                piece = work.next() => piece,
            };
            match piece {
                Some(Piece::Part(text, _memory)) => output.send(Message::Text(text.try_into().ok()?)).await.ok()?,
                Some(_) => {}
                None => return output.close().await.ok(),
            }
        }
    };
    tokio::select! {
        biased;
        () = reading => {}
        _ = writing => {}
    }
}
