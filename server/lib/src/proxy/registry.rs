//! How proxies and members find each other. A proxy registers under a key prefix in the format of etcd's gRPC resolver,
//! and lists the registered proxies as the members of the cluster, so that clients that sync their endpoints stay on
//! proxies. These calls are the proxy's own, and use the identity of its certificate.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::{Client, GetOptions, PutOptions, Session};
use evenkeel_proto::etcdserverpb as pb;
use serde_json::{Value, json};
use tonic::Status;

use super::{OWN_CALL_TIMEOUT, Proxy};

/// The pause before a failed or lost registration is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

fn key_of(proxy: &Proxy, prefix: &str, address: &str) -> Bytes {
    let mut key = format!("{prefix}/{address}").into();
    proxy.namespace.name(&mut key);
    key
}

/// Keeps the proxy registered until `stop` resolves, and then removes the registration.
pub(super) async fn register(proxy: &Proxy, stop: impl Future<Output = ()>) {
    let Some((prefix, ttl)) = &proxy.config.resolver else { return stop.await };
    let client = Client::from(proxy.members.clone());
    let address = &proxy.config.advertise_client_url;
    let value = json!({"Op": 0, "Addr": address, "Metadata": json!({"name": proxy.config.name}).to_string()});
    let mut current: Option<Session> = None;
    let registering = async {
        loop {
            let registered = async {
                let session = current.insert(client.session(*ttl).await?);
                let options = PutOptions::new().with_lease(session.lease());
                client.put(key_of(proxy, prefix, address), value.to_string(), Some(options)).await?;
                tracing::info!(address, ttl, "registered session with lease");
                Err::<(), _>(session.lost().await)
            };
            let error: evenkeel_client::Error = registered.await.expect_err("it ends only with an error");
            tracing::warn!(%error, "the proxy is not registered; trying again");
            proxy.clock.sleep(RETRY_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = stop => {}
        () = registering => {}
    }
    if let Some(session) = current {
        // If this fails, the registration ends with its lease.
        tokio::select! {
            biased;
            _ = session.close() => {}
            () = proxy.clock.sleep(OWN_CALL_TIMEOUT) => {}
        }
    }
}

/// Returns the registered proxies, or only this one if proxies do not register.
pub(super) async fn member_list(proxy: &Proxy) -> Result<pb::MemberListResponse, Status> {
    let member =
        |name: &str, url: &str| pb::Member { name: name.into(), client_urls: vec![url.into()], ..Default::default() };
    let mut members = Vec::new();
    if let Some((prefix, _)) = &proxy.config.resolver {
        let all = Some(GetOptions::new().with_prefix());
        let found = Client::from(proxy.members.clone()).get(key_of(proxy, prefix, ""), all).await?;
        members.extend(found.kvs().iter().filter_map(|kv| {
            let value: Value = serde_json::from_slice(kv.value()).ok()?;
            let metadata: Value =
                value["Metadata"].as_str().and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
            Some(member(metadata["name"].as_str().unwrap_or_default(), value["Addr"].as_str()?))
        }));
    }
    // An empty list would leave a client that syncs its endpoints with none.
    if members.is_empty() {
        members.push(member(&proxy.config.name, &proxy.config.advertise_client_url));
    }
    Ok(pb::MemberListResponse { header: None, members })
}

/// Periodically replaces the endpoints with the client URLs of the voters, if that is configured. Never returns.
pub(super) async fn sync_endpoints(proxy: &Proxy) {
    let Some(interval) = proxy.config.auto_sync_interval else { return pending().await };
    loop {
        proxy.clock.sleep(interval).await;
        match Client::from(proxy.members.clone()).member_list().await {
            Ok(list) => {
                let voters = list.members().iter().filter(|member| !member.is_learner());
                let urls = Vec::from_iter(voters.flat_map(|member| member.client_urls()).cloned());
                if !urls.is_empty() {
                    proxy.members.set_endpoints(&urls);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot update the endpoints from the member list"),
        }
    }
}
