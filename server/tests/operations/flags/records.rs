//! Tests of `--discovery-srv`, with the test's own DNS server in an isolated network.

use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};

use simple_dns::rdata::{RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};

use super::{cluster, is_apart, members, refused};

/// Over UDP only the first record fits. The last is of a member whose name leads nowhere yet.
fn answer(query: &[u8], ports: [u16; 2], is_udp: bool) -> Vec<u8> {
    let mut reply = Packet::parse(query).unwrap().into_reply();
    let name = reply.questions[0].qname.clone();
    match name.to_string().as_str() {
        "_etcd-server-blue._tcp.a.test" | "_etcd-server-half._tcp.a.test" => {
            for (host, port) in [("localhost", ports[0]), ("localhost", ports[1]), ("late.a.test", 1)] {
                let record = SRV { priority: 0, weight: 0, port, target: Name::new_unchecked(host) };
                reply.answers.push(ResourceRecord::new(name.clone(), CLASS::IN, 0, RData::SRV(record)));
            }
            if is_udp {
                reply.answers.truncate(1);
                reply.set_flags(PacketFlag::TRUNCATION);
            }
        }
        "_etcd-server-ssl-half._tcp.a.test" => *reply.rcode_mut() = RCODE::ServerFailure,
        _ => *reply.rcode_mut() = RCODE::NameError,
    }
    reply.build_bytes_vec_compressed().unwrap()
}

fn serve_names(ports: [u16; 2]) {
    let udp = UdpSocket::bind("127.0.0.1:53").unwrap();
    let tcp = TcpListener::bind("127.0.0.1:53").unwrap();
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((len, from)) = udp.recv_from(&mut query) {
            udp.send_to(&answer(&query[..len], ports, true), from).unwrap();
        }
    });
    std::thread::spawn(move || {
        for mut stream in tcp.incoming().flatten() {
            let mut len = [0; 2];
            stream.read_exact(&mut len).unwrap();
            let mut query = vec![0; u16::from_be_bytes(len).into()];
            stream.read_exact(&mut query).unwrap();
            let answer = answer(&query, ports, false);
            stream.write_all(&[&(answer.len() as u16).to_be_bytes(), &answer[..]].concat()).unwrap();
        }
    });
}

#[tokio::test]
async fn all_records_are_members_and_without_a_whole_answer_nothing_is_founded() {
    if !is_apart() {
        return;
    }
    let mut cluster = cluster(3, "--initial-cluster= --discovery-srv=a.test --discovery-srv-name=blue");
    refused(&mut cluster.nodes[0], "error querying DNS SRV records");
    serve_names([0, 1].map(|index| cluster.nodes[index].peer.rsplit(':').next().unwrap().parse().unwrap()));
    refused(&mut cluster.nodes.pop().unwrap(), "cannot find local etcd member");
    for (name, why) in [("", "cannot find local etcd member"), ("half", "ServerFailure")] {
        cluster.nodes[0].add(&format!("--discovery-srv-name={name}"));
        refused(&mut cluster.nodes[0], why);
    }
    cluster.nodes[0].add("--discovery-srv-name=blue");
    cluster.start();
    assert_eq!(members(&cluster.nodes[0]).await, 3);
}
