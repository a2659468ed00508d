//! `util wal dump`: prints one line for each WAL record. It shows keys and sizes, but no values, password hashes or
//! tokens.

use std::io::{self, BufWriter, Write};

use crate::cli::table::printable;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Configuration, NodeId, Payload};
use evenkeel_server::metrics::RequestKind;
use evenkeel_server::offline::Directory;
use evenkeel_storage::wal::{Dump, Dumped, LossKind};
use evenkeel_storage::{ValueLocation, without_advice};
use prost::Message;
use serde_json::json;

use super::directory::{DataDir, fields, open};
use super::status::Format;

#[derive(clap::Args)]
pub struct DumpArgs {
    #[command(flatten)]
    dir: DataDir,
    /// Print only Raft entries, starting at this index.
    #[arg(long, value_name = "INDEX")]
    start_index: Option<u64>,
    /// Print only Raft entries, up to and including this index.
    #[arg(long, value_name = "INDEX")]
    end_index: Option<u64>,
}

/// One line of the dump.
struct Line {
    kind: &'static str,
    term: Option<u64>,
    index: Option<u64>,
    details: String,
    /// Who has requested the change, if authentication was enabled.
    user: Option<String>,
}

impl DumpArgs {
    /// Prints records as it reads them, because a WAL may not fit in memory. Fails if a batch is corrupt.
    pub async fn run(&self, format: Format) -> Result<(), String> {
        let dir = self.dir.path();
        let named = |why: &dyn std::fmt::Display| format!("{}: {why}", dir.display());
        if self.start_index.zip(self.end_index).is_some_and(|(start, end)| end < start) {
            return Err("--start-index is greater than --end-index".to_owned());
        }
        let disk = open(dir, false)?;
        let mut dump = Dump::open(disk.clone(), 0).await.map_err(|error| named(&error))?;
        if dump.segments_left() == 0 {
            return Err(named(&"there is no WAL segment in member/wal"));
        }
        let wanted = self
            .start_index
            .or(self.end_index)
            .map(|_| self.start_index.unwrap_or(0)..=self.end_index.unwrap_or(u64::MAX));
        let mut out = BufWriter::new(io::stdout());
        let mut printed = 0_u64;
        let mut corrupt = 0_u64;
        let mut written = match format {
            Format::Json => write!(out, "["),
            Format::Fields => Ok(()),
            Format::Simple | Format::Table => {
                row(&mut out, ["SEGMENT", "OFFSET", "BYTES", "TERM", "INDEX", "TYPE", "DETAILS"])
            }
        };
        while written.is_ok()
            && let Some((at, item)) = dump.next_item().await.map_err(|error| named(&error))?
        {
            let is_shown = match (&item, &wanted) {
                (Dumped::Corruption(_), _) | (_, None) => true,
                (Dumped::Entry(entry), Some(wanted)) => wanted.contains(&entry.index.0),
                _ => false,
            };
            corrupt += u64::from(matches!(item, Dumped::Corruption(_)));
            if is_shown {
                written = print(&mut out, format, printed == 0, at, &describe(item));
                printed += 1;
            }
        }
        // A corrupt last write looks like the end of the WAL. Only the end records show that it had been durable.
        if written.is_ok()
            && corrupt == 0
            && let Ok(Directory { wal: Ok(survey), .. }) = Directory::read(disk).await
            && let Some(loss) = survey.loss()
        {
            let (segment, offset) = survey.end();
            let is_certain = loss.kind != LossKind::Uncertain;
            let mut line = describe(Dumped::Corruption(loss.error()));
            line.kind = if is_certain { line.kind } else { "unreadable" };
            written = print(&mut out, format, printed == 0, ValueLocation { segment, offset, len: 0 }, &line);
            corrupt += u64::from(is_certain);
        } else if written.is_ok()
            && let Some((at, error)) = dump.corrupt_end().await.map_err(|error| named(&error))?
        {
            written = print(&mut out, format, printed == 0, at, &describe(Dumped::Corruption(error)));
            corrupt += 1;
        }
        let closing = if matches!(format, Format::Json) { "\n]\n" } else { "" };
        match written.and_then(|()| write!(out, "{closing}")).and_then(|()| out.flush()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(format!("cannot print: {error}")),
            _ if 0 < corrupt => Err(named(&"the WAL is corrupt; `evenkeel util check` says what is lost")),
            _ => Ok(()),
        }
    }
}

fn print(out: &mut impl Write, format: Format, is_first: bool, at: ValueLocation, line: &Line) -> io::Result<()> {
    let Line { kind, term, index, details, user } = line;
    let object = || json!({"segment": at.segment, "offset": at.offset, "bytes": at.len, "term": term, "index": index, "type": kind, "details": details, "user": user});
    match format {
        Format::Json => write!(out, "{}\n{}", if is_first { "" } else { "," }, object()),
        Format::Fields => writeln!(out, "{}\n", fields(&object())),
        Format::Simple | Format::Table => {
            let [term, index] = [term, index].map(|number| number.map_or("-".to_owned(), |number| number.to_string()));
            let segment = format!("{:x}", at.segment);
            let offset = at.offset.to_string();
            let bytes = at.len.to_string();
            // No key can imitate this, because its tabs are escaped.
            let by = user.as_ref().map(|user| format!("\tby {user}")).unwrap_or_default();
            row(out, [&segment, &offset, &bytes, &term, &index, kind, &format!("{details}{by}")])
        }
    }
}

fn row(out: &mut impl Write, [segment, offset, bytes, term, index, kind, details]: [&str; 7]) -> io::Result<()> {
    let line = format!("{segment:>7} {offset:>10} {bytes:>8} {term:>6} {index:>11}  {kind:<13} {details}");
    writeln!(out, "{}", line.trim_end())
}

fn describe(item: Dumped) -> Line {
    let line = |kind, term, index, details| Line { kind, term, index, details, user: None };
    let vote = |vote: Option<NodeId>| vote.map_or("no vote".to_owned(), |id| format!("vote for {id}"));
    match item {
        Dumped::Segment { hard_state, .. } => line("segment", Some(hard_state.term.0), None, vote(hard_state.vote)),
        Dumped::HardState(state) => line("hard-state", Some(state.term.0), None, vote(state.vote)),
        Dumped::Snapshot(index, term) => line("snapshot", Some(term.0), Some(index.0), String::new()),
        Dumped::Value(_) => line("value", None, None, String::new()),
        Dumped::Corruption(error) => line("corruption", None, None, without_advice(&error)),
        Dumped::Entry(entry) => {
            let line = |kind, details| line(kind, Some(entry.term.0), Some(entry.index.0), details);
            match &entry.payload {
                Payload::Empty => line("empty", String::new()),
                Payload::Data(data) => match pb::InternalRaftRequest::decode(&data[..]) {
                    Ok(decoded) => Line { user: user(&decoded), ..line("request", request(&decoded)) },
                    Err(_) => line("request", "cannot be decoded".to_owned()),
                },
                Payload::Config(config) => line("configuration", configuration(&config.configuration)),
            }
        }
    }
}

fn configuration(Configuration { voters, outgoing, learners }: &Configuration) -> String {
    let parts =
        [("voters", voters), ("outgoing", outgoing), ("learners", learners)].into_iter().filter(|it| !it.1.is_empty());
    let parts =
        parts.map(|(name, ids)| format!("{name} {}", ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",")));
    parts.collect::<Vec<_>>().join("; ")
}

fn user(request: &pb::InternalRaftRequest) -> Option<String> {
    let name = &request.header.as_ref()?.username;
    (!name.is_empty()).then(|| printable(name.as_bytes()))
}

fn request(request: &pb::InternalRaftRequest) -> String {
    let details = match request {
        pb::InternalRaftRequest { put: Some(it), .. } => put(it),
        pb::InternalRaftRequest { delete_range: Some(it), .. } => keys(&it.key, &it.range_end),
        pb::InternalRaftRequest { txn: Some(it), .. } => txn(it),
        pb::InternalRaftRequest { compaction: Some(it), .. } => format!("revision {}", it.revision),
        pb::InternalRaftRequest { lease_grant: Some(it), .. } => format!("lease {:x}, TTL {} s", it.id, it.ttl),
        pb::InternalRaftRequest { lease_revoke: Some(it), .. } => format!("lease {:x}", it.id),
        _ => String::new(),
    };
    format!("{:?} {details}", RequestKind::of(request)).trim_end().to_owned()
}

fn put(put: &pb::PutRequest) -> String {
    format!("{} ({} bytes)", printable(&put.key), put.value.len())
}

fn keys(key: &[u8], end: &[u8]) -> String {
    if end.is_empty() { printable(key) } else { format!("[{}, {})", printable(key), printable(end)) }
}

fn txn(request: &pb::TxnRequest) -> String {
    use pb::request_op::Request;
    let branch = |operations: &[pb::RequestOp]| {
        let described =
            operations.iter().filter_map(|operation| operation.request.as_ref()).map(|operation| match operation {
                Request::RequestPut(it) => format!("Put {}", put(it)),
                Request::RequestRange(it) => format!("Range {}", keys(&it.key, &it.range_end)),
                Request::RequestDeleteRange(it) => format!("DeleteRange {}", keys(&it.key, &it.range_end)),
                Request::RequestTxn(it) => format!("Txn {}", txn(it)),
            });
        described.collect::<Vec<_>>().join(", ")
    };
    format!(
        "{} comparisons, then [{}], else [{}]",
        request.compare.len(),
        branch(&request.success),
        branch(&request.failure)
    )
}
