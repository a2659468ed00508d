//! One Evenkeel server and one etcd server, configured as similarly as their flags allow. In every pair of values,
//! Evenkeel's comes first.

use std::net::TcpListener;

use evenkeel::release::Release;
use serde_json::{Value, json};
use tonic::Status;

use super::fields::tree;
use crate::support::rpc::{Answers, Rpc, method, words};
use crate::support::{Cluster, TIMEOUT, oracle_program, page, until};

pub struct Pair {
    pub clients: [Rpc; 2],
    pub endpoints: [String; 2],
    /// What both advertise, so that their ids are equal.
    pub url: String,
    _servers: [Cluster; 2],
    ports: Vec<TcpListener>,
}

impl Pair {
    /// None without etcd. `planted` are flags for ours alone.
    pub fn start(version: &str, flags: &[&str], planted: &[&str]) -> Option<Pair> {
        let mut servers = [Cluster::new(1), Cluster::new(1)];
        let mut ports = Vec::new();
        servers[1].nodes[0].program = oracle_program(version, "etcd")?;
        let release: Release = version.parse().unwrap();
        servers[0].nodes[0].add(&format!("--release-level={release}"));
        // This bit decides the length of requests' ids, and so the largest request. A seed must not depend on a port.
        let has_long_ids =
            |url: &String| evenkeel::boot::member_id(std::slice::from_ref(url), "etcd-cluster") & 1 << 15 != 0;
        let url =
            std::iter::repeat_with(|| held_url(&mut ports)).take(64).find(has_long_ids).expect("every second has");
        for (server, own) in servers.iter_mut().zip([planted, &[]]) {
            for flag in ["advertise-client-urls", "initial-advertise-peer-urls", "initial-cluster=n1"] {
                server.nodes[0].add(&format!("--{flag}={url}"));
            }
            let quick = ["--unsafe-no-fsync", "--bcrypt-cost=4"];
            quick.iter().chain(flags).chain(own).for_each(|flag| server.nodes[0].add(flag));
            server.start();
        }
        // See `first-term`.
        servers[0].nodes[0].terminate();
        servers[0].start();
        let clients = servers.each_ref().map(|server| Rpc::to(&server.nodes[0].endpoint));
        let endpoints = servers.each_ref().map(|server| server.nodes[0].endpoint.clone());
        Some(Pair { clients, endpoints, url, _servers: servers, ports })
    }

    /// For a member that never starts: whoever dials it reaches this process.
    pub fn new_url(&mut self) -> String {
        held_url(&mut self.ports)
    }

    /// Waits until both have their data at this level.
    pub async fn stores(&self, version: &str) {
        // That version has no storage version.
        if version == Release::V3_5.cluster() {
            return until(version, async || self.endpoints.iter().all(|url| page(url, "/version").contains(version)))
                .await;
        }
        for client in &self.clients {
            let mut looks = tokio::time::interval(std::time::Duration::from_millis(20));
            let stored = async {
                while ask(client, "Maintenance/Status", "").await["storageVersion"] != version {
                    looks.tick().await;
                }
            };
            tokio::time::timeout(TIMEOUT, stored).await.expect(version);
        }
    }
}

fn held_url(ports: &mut Vec<TcpListener>) -> String {
    ports.push(TcpListener::bind("127.0.0.1:0").unwrap());
    format!("http://{}", ports.last().unwrap().local_addr().unwrap())
}

/// The answer; all `pieces` of a stream that ends by itself; or an `error`.
pub async fn ask(client: &Rpc, name: &str, request: &str) -> Value {
    let answer = async {
        let mut answers = client.open(name, request).await?;
        let mut pieces = Vec::new();
        while let Some(piece) = next(&mut answers).await? {
            if method(name).is_client_streaming() || ["Health/Watch", "Election/Observe"].contains(&name) {
                return Ok(piece);
            }
            pieces.push(piece);
        }
        Ok(if method(name).is_server_streaming() { Value::from_iter([("pieces", pieces)]) } else { pieces.remove(0) })
    };
    answer.await.unwrap_or_else(|status| json!({ "error": words(status) }))
}

pub async fn next(answers: &mut Answers) -> Result<Option<Value>, Status> {
    Ok(tokio::time::timeout(TIMEOUT, answers.0.message()).await.expect("an answer in time")?.as_ref().map(tree))
}
