//! Queries the name servers in `/etc/resolv.conf` for SRV and PTR records. A truncated response is retried over TCP.
//!
//! As in Go, a failure leads to the next name server, and then to the next domain of the search list. It is reported only if
//! it may hide records.
#![allow(clippy::disallowed_methods, reason = "reads the system's resolver files, and needs unpredictable query IDs")]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

const PORT: u16 = 53;
const HEADER_BYTES: usize = 12;
/// The maximum number of attempts per server, regardless of `resolv.conf` (as in the C library).
const ATTEMPTS_MAX: u32 = 5;

/// One SRV record.
pub struct Target {
    /// The host name, in lowercase and without a trailing dot.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Lower values are preferred.
    pub priority: u16,
    /// The share of connections among targets of equal priority.
    pub weight: u16,
}

type Targets = Vec<Target>;

/// The resolver configuration: name servers, search list and timeouts.
pub struct Resolver(resolv_conf::Config);

impl Resolver {
    /// Reads the system's configuration.
    pub fn of_system() -> Resolver {
        let text = std::fs::read("/etc/resolv.conf").unwrap_or_default();
        let (mut config, _) = resolv_conf::Config::parse_with_errors(&text);
        if config.nameservers.is_empty() {
            config.nameservers.push(Ipv4Addr::LOCALHOST.into());
        }
        if config.get_last_search_or_domain().next().is_none()
            && let Some((_, domain)) = dns_lookup::get_hostname().unwrap_or_default().split_once('.')
        {
            config.set_domain(domain.to_owned());
        }
        Resolver(config)
    }

    /// Returns the SRV targets of two services of one domain. If only one has records, they show which entry of the search
    /// list is meant, and the failures of the other under the remaining entries are ignored.
    pub async fn targets(&self, services: [&str; 2]) -> [Result<Targets, String>; 2] {
        let (one, other) = futures_util::future::join(self.search(services[0]), self.search(services[1])).await;
        let found = |outcomes: &[Result<Targets, String>]| outcomes.iter().position(has_records);
        let meant = found(&one).or(found(&other));
        [one, other].map(|mut outcomes| {
            let at = found(&outcomes).or(meant).or(outcomes.iter().position(Result::is_err));
            outcomes.swap_remove(at.unwrap_or(0))
        })
    }

    /// Queries `name` itself and under each domain of the search list, until one has records. Returns each outcome.
    async fn search(&self, name: &str) -> Vec<Result<Targets, String>> {
        let search = self.0.get_last_search_or_domain().filter(|_| !name.ends_with('.'));
        let mut names: Vec<_> = search.map(|domain| format!("{name}.{domain}")).collect();
        let is_short = name.matches('.').count() < self.0.ndots as usize;
        names.insert(if is_short { names.len() } else { 0 }, name.to_owned());
        let mut outcomes = Vec::new();
        for name in names {
            outcomes.push(self.ask_all(name.trim_end_matches('.'), TYPE::SRV).await);
            if outcomes.last().is_some_and(has_records) {
                break;
            }
        }
        outcomes
    }

    /// Returns all names of an address: those in `/etc/hosts`, or otherwise its PTR records. The C library would return only
    /// the first.
    pub async fn names_of(&self, address: IpAddr) -> Vec<String> {
        let hosts = String::from_utf8_lossy(&std::fs::read("/etc/hosts").unwrap_or_default()).to_lowercase();
        let names = hosts.lines().flat_map(|line| {
            let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
            let is_its = words.next().and_then(|word| word.parse().ok()) == Some(address);
            words.filter(move |_| is_its).map(|name| name.trim_end_matches('.').to_owned())
        });
        let names = Vec::from_iter(names);
        if !names.is_empty() {
            return names;
        }
        let labels: Vec<String> = match address {
            IpAddr::V4(address) => address.octets().iter().rev().map(u8::to_string).chain(["in-addr".into()]).collect(),
            IpAddr::V6(address) => {
                format!("{:032x}", address.to_bits()).chars().rev().map(String::from).chain(["ip6".into()]).collect()
            }
        };
        let records = self.ask_all(&format!("{}.arpa", labels.join(".")), TYPE::PTR).await;
        records.unwrap_or_default().into_iter().map(|record| record.host).collect()
    }

    async fn ask_all(&self, name: &str, kind: TYPE) -> Result<Targets, String> {
        let timeout = Duration::from_secs(self.0.timeout.max(1).into());
        // A server that cannot recurse refuses every name outside its own zones, so a refusal counts as no records.
        let mut outcome = Ok(Targets::new());
        for server in (0..self.0.attempts.clamp(1, ATTEMPTS_MAX)).flat_map(|_| &self.0.nameservers) {
            let answer =
                tokio::time::timeout(timeout, ask(SocketAddr::new(server.into(), PORT), name, kind, self.0.use_vc))
                    .await;
            match answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(Some(targets)) => return Ok(targets),
                Ok(None) => {}
                Err(error) => outcome = Err(format!("lookup {name} on {server}: {error}; check that name server")),
            }
        }
        outcome
    }
}

fn has_records(outcome: &Result<Targets, String>) -> bool {
    outcome.as_ref().is_ok_and(|targets| !targets.is_empty())
}

/// Queries one server. Returns `None` if the server refuses the query, or only refers to other servers.
async fn ask(server: SocketAddr, name: &str, kind: TYPE, only_tcp: bool) -> io::Result<Option<Targets>> {
    let id = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))? as u16;
    let mut query = Packet::new_query(id);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(
        Name::new(name).map_err(io::Error::other)?,
        kind.into(),
        CLASS::IN.into(),
        false,
    ));
    let query = query.build_bytes_vec().map_err(io::Error::other)?;
    let mut bytes = if only_tcp { Vec::new() } else { over_udp(server, &query).await? };
    if only_tcp || header_buffer::has_flags(&bytes, PacketFlag::TRUNCATION).map_err(io::Error::other)? {
        bytes = over_tcp(server, &query).await?;
    }
    read_response(&bytes, id, kind == TYPE::PTR)
}

/// Returns the records in the response to the query `id`, or `None` if another server must be asked.
#[doc(hidden)]
pub fn read_response(bytes: &[u8], id: u16, is_reverse: bool) -> io::Result<Option<Vec<Target>>> {
    let answer = Packet::parse(bytes).map_err(io::Error::other)?;
    let host = |name: &Name<'_>| name.to_string().trim_end_matches('.').to_lowercase();
    let targets = answer.answers.iter().filter_map(|record| match &record.rdata {
        RData::SRV(it) => {
            Some(Target { host: host(&it.target), port: it.port, priority: it.priority, weight: it.weight })
        }
        RData::PTR(it) if is_reverse => Some(Target { host: host(&it.0), port: 0, priority: 0, weight: 0 }),
        _ => None,
    });
    let is_final =
        answer.has_flags(PacketFlag::AUTHORITATIVE_ANSWER) || answer.has_flags(PacketFlag::RECURSION_AVAILABLE);
    match answer.rcode() {
        _ if answer.id() != id || !answer.has_flags(PacketFlag::RESPONSE) => {
            Err(io::Error::other("the response does not match the query"))
        }
        RCODE::NoError if answer.answers.is_empty() && !is_final => Ok(None),
        RCODE::NoError | RCODE::NameError => Ok(Some(targets.filter(|target| !target.host.is_empty()).collect())),
        RCODE::Refused => Ok(None),
        code => Err(io::Error::other(format!("it responded with {code:?}"))),
    }
}

/// Ignores datagrams that do not have the ID of the query, until the caller's timeout.
async fn over_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut answer = vec![0; u16::MAX.into()];
    loop {
        let len = socket.recv(&mut answer).await?;
        if HEADER_BYTES <= len && answer[..2] == query[..2] {
            answer.truncate(len);
            return Ok(answer);
        }
    }
}

async fn over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&(query.len() as u16).to_be_bytes(), query].concat()).await?;
    let mut answer = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}
