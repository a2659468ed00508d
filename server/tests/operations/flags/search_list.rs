//! Checks that Evenkeel and etcd find SRV records despite faulty name servers and search domains, in an isolated network.

use std::io::{BufRead, BufReader};
use std::net::UdpSocket;
use std::process::Stdio;

use simple_dns::rdata::{RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};

use super::{cluster, is_apart, shell};
use crate::support::{differential_rounds, free_port, program, reference, server};

/// The server on 127.0.0.1 knows only the zone `a.test`. That on 127.0.0.2 always fails, and that on 127.0.0.3 responds
/// without recursion or authority.
fn respond(server: u8, query: &[u8], port: u16) -> Vec<u8> {
    let mut reply = Packet::parse(query).unwrap().into_reply();
    let name = reply.questions[0].qname.clone();
    match (server, &name.to_string().to_lowercase()[..]) {
        (3, _) => {}
        (1, "_etcd-server._tcp.db.a.test" | "_etcd-client._tcp.db.a.test") => {
            let record = SRV { priority: 0, weight: 0, port, target: Name::new_unchecked("m.a.test") };
            reply.answers.push(ResourceRecord::new(name, CLASS::IN, 0, RData::SRV(record)));
            reply.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        }
        (1, name) if name.ends_with(".a.test") && !name.starts_with("_etcd-client-ssl") => {
            *reply.rcode_mut() = RCODE::NameError
        }
        _ => *reply.rcode_mut() = RCODE::ServerFailure,
    }
    reply.build_bytes_vec().unwrap()
}

fn serve_names(server: u8, port: u16) {
    let socket = UdpSocket::bind(format!("127.0.0.{server}:53")).unwrap();
    let mut query = [0; 512];
    std::thread::spawn(move || {
        while let Ok((len, from)) = socket.recv_from(&mut query) {
            let response = respond(server, &query[..len], port);
            // A late response to another query arrives first.
            socket.send_to(&[&[!response[0]], &response[1..]].concat(), from).unwrap();
            socket.send_to(&response, from).unwrap();
        }
    });
}

#[test]
fn records_are_found_as_by_etcd_although_other_queries_fail() {
    let (Some(etcd), true) = (reference("etcd"), is_apart()) else { return };
    shell("cd /run; touch resolv.conf; echo 127.0.0.1 localhost m.a.test >hosts");
    shell("for name in resolv.conf hosts; do mount --bind /run/$name /etc/$name; done");
    let mut cluster = cluster(1, "--initial-cluster= --unsafe-no-fsync");
    let port = cluster.nodes[0].peer.rsplit(':').next().unwrap().parse().unwrap();
    (1..=3).for_each(|server| serve_names(server, port));

    let mut cases = Vec::new();
    for domain in ["db.a.test", "DB.a.test.", "db"] {
        for search in ["office.test a.test", "a.test. . -odd_.test"] {
            for (first, dots) in [(1, 1), (2, 5), (3, 1), (3, 5)] {
                let servers = format!("nameserver 127.0.0.{first}\nnameserver 127.0.0.1");
                cases.push((domain, format!("{servers}\nsearch {search}\noptions ndots:{dots}\n")));
            }
        }
    }
    for (domain, configuration) in cases.into_iter().step_by(if differential_rounds() == 1 { 7 } else { 1 }) {
        std::fs::write("/run/resolv.conf", &configuration).unwrap();
        for path in [etcd.clone(), server()] {
            println!("{path:?} with {domain} and {configuration:?}");
            let flag = format!("--discovery-srv={domain}");
            let listen = format!("--listen-addr=127.0.0.1:{}", free_port());
            let mut gateway =
                program(&path, ["gateway", "start", "--insecure-discovery", "--endpoints=", &flag, &listen]);
            let mut gateway = gateway.stderr(Stdio::piped()).spawn().unwrap();
            let mut lines = BufReader::new(gateway.stderr.take().unwrap()).lines().map(Result::unwrap);
            let is_ready = lines.any(|line| line.contains("ready to proxy"));
            _ = gateway.kill();
            _ = gateway.wait();
            assert!(is_ready);

            cluster.nodes[0].program = path;
            cluster.nodes[0].add(&flag);
            cluster.start();
            cluster.nodes[0].kill();
            cluster.nodes[0].wipe();
        }
    }
}
