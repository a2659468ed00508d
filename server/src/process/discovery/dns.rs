//! Queries the name servers in `/etc/resolv.conf` for SRV records. A truncated response is retried over TCP, and a
//! failure is never treated as "no records".

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

const PORT: u16 = 53;
/// The maximum number of attempts per server, regardless of `resolv.conf` (as in the C library).
const ATTEMPTS_MAX: u32 = 5;

/// Hosts and ports.
type Targets = Vec<(String, u16)>;

/// The resolver configuration: name servers, search list and timeouts.
pub(super) struct Resolver(resolv_conf::Config);

impl Resolver {
    pub(super) fn of_system() -> Resolver {
        let text = crate::process::read_file("/etc/resolv.conf").unwrap_or_default();
        let (mut config, _) = resolv_conf::Config::parse_with_errors(&text);
        if config.nameservers.is_empty() {
            config.nameservers.push(Ipv4Addr::LOCALHOST.into());
        }
        Resolver(config)
    }

    /// The SRV targets of `name`, or of `name` under a domain of the search list. The first name that has records wins.
    pub(super) async fn targets(&self, name: &str) -> Result<Targets, String> {
        let search = self.0.get_last_search_or_domain().filter(|_| !name.ends_with('.'));
        let mut names: Vec<_> = search.map(|domain| format!("{name}.{domain}")).collect();
        let is_short = name.matches('.').count() < self.0.ndots as usize;
        names.insert(if is_short { names.len() } else { 0 }, name.to_owned());
        for name in names {
            let targets = self.ask_all(name.trim_end_matches('.')).await?;
            if !targets.is_empty() {
                return Ok(targets);
            }
        }
        Ok(Targets::new())
    }

    async fn ask_all(&self, name: &str) -> Result<Targets, String> {
        let timeout = Duration::from_secs(self.0.timeout.max(1).into());
        // A server that cannot recurse refuses every name outside its own zones, so a refusal counts as no records.
        let mut outcome = Ok(Targets::new());
        for server in (0..self.0.attempts.clamp(1, ATTEMPTS_MAX)).flat_map(|_| &self.0.nameservers) {
            let answer = tokio::time::timeout(timeout, ask(SocketAddr::new(server.into(), PORT), name)).await;
            match answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(Some(targets)) => return Ok(targets),
                Ok(None) => {}
                Err(error) => outcome = Err(format!("name server {server}: {error}; check it, and --discovery-srv")),
            }
        }
        outcome
    }
}

/// Queries one server. Returns `None` if the server refuses the query.
async fn ask(server: SocketAddr, name: &str) -> io::Result<Option<Targets>> {
    let id = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))? as u16;
    let mut query = Packet::new_query(id);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(
        Name::new(name).map_err(io::Error::other)?,
        TYPE::SRV.into(),
        CLASS::IN.into(),
        false,
    ));
    let bytes = exchange(server, &query.build_bytes_vec().map_err(io::Error::other)?).await?;
    let answer = Packet::parse(&bytes).map_err(io::Error::other)?;
    let targets = answer.answers.iter().filter_map(|record| match &record.rdata {
        RData::SRV(record) => Some((record.target.to_string().trim_end_matches('.').to_lowercase(), record.port)),
        _ => None,
    });
    match answer.rcode() {
        _ if answer.id() != id || !answer.has_flags(PacketFlag::RESPONSE) => {
            Err(io::Error::other("the response does not match the query"))
        }
        RCODE::NoError | RCODE::NameError => Ok(Some(targets.filter(|(host, _)| !host.is_empty()).collect())),
        RCODE::Refused => Ok(None),
        code => Err(io::Error::other(format!("it responded with {code:?}"))),
    }
}

async fn exchange(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut answer = vec![0; u16::MAX.into()];
    let mut len = socket.recv(&mut answer).await?;
    if header_buffer::has_flags(&answer, PacketFlag::TRUNCATION).map_err(io::Error::other)? {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&[&(query.len() as u16).to_be_bytes(), query].concat()).await?;
        len = stream.read_u16().await?.into();
        stream.read_exact(&mut answer[..len]).await?;
    }
    answer.truncate(len);
    Ok(answer)
}
