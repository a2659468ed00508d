//! Looks for HTTP proxies between the members. etcd's peers use HTTP/1.1, but Evenkeel's need HTTP/2.

use std::time::Duration;

use evenkeel_proto::url::Url;
use evenkeel_server::transport::dial;
use futures_util::future::join_all;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

const TIMEOUT: Duration = Duration::from_secs(3);
const HEAD_BYTES_MAX: u64 = 16 << 10;
pub const REQUIREMENT: &str = "Members talk HTTP/2, so a proxy between them must pass TCP or gRPC through.";

/// Returns a warning for each peer URL that shows a proxy.
pub async fn warnings(urls: &[String]) -> Vec<String> {
    let heads = join_all(urls.iter().map(async |url| tokio::time::timeout(TIMEOUT, head(url)).await.ok()?)).await;
    let warning = |(url, head): (&String, &Option<Vec<String>>)| {
        let sign = sign_of_proxy(head.as_ref()?)?;
        Some(format!(
            "the peer URL {url} leads to an HTTP proxy, as `{sign}` shows. {REQUIREMENT} Otherwise writes stop when the quorum moves."
        ))
    };
    Vec::from_iter(urls.iter().zip(&heads).filter_map(warning))
}

/// The header lines of `/version`, as they were sent. A peer port with TLS needs a member's certificate, so it is not examined.
async fn head(url: &str) -> Option<Vec<String>> {
    let parsed = Some(Url::of(url)).filter(|url| !url.is_tls)?;
    let mut stream = dial::connect(url, None).await.ok()?;
    let request = format!("GET /version HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", parsed.host());
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut lines = BufReader::new(stream.take(HEAD_BYTES_MAX)).lines();
    let mut head = Vec::new();
    while let Some(line) = lines.next_line().await.ok()?.filter(|line| !line.is_empty()) {
        head.push(line);
    }
    Some(head)
}

/// Proxies add headers that neither program sends. HAProxy adds none, but changes the case of etcd's.
fn sign_of_proxy(head: &[String]) -> Option<&String> {
    let is_added =
        |line: &&String| ["server:", "via:", "x-envoy-"].iter().any(|it| line.to_lowercase().starts_with(it));
    let is_evenkeel = head.iter().any(|line| line.to_lowercase().starts_with("x-content-type-options:"));
    head.iter().find(is_added).or_else(|| head.iter().find(|line| !is_evenkeel && line.starts_with("content-type:")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_response_shows_a_proxy() {
        for (head, is_proxy) in [
            ("Content-Type: application/json|Date: today", false),
            ("content-type: application/json|x-content-type-options: nosniff", false),
            ("Server: nginx|Content-Type: application/json", true),
            ("content-type: application/json|date: today", true),
        ] {
            assert_eq!(sign_of_proxy(&Vec::from_iter(head.split('|').map(String::from))).is_some(), is_proxy, "{head}");
        }
    }
}
