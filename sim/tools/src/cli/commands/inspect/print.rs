//! Prints an inspection as tables or as JSON.

use std::io::{self, Write};
use std::time::Duration;

use evenkeel_sim_base::record::inspection::{Lease, Member, State, Version};
use evenkeel_sim_base::record::trace::moment;
use serde_json::json;

use super::{InspectArgs, Inspection, keys, moment_text};
use crate::cli::output::table::Table;
use crate::cli::output::text::what_and_when;

/// The number of bytes of a key and a value, and of digits of a hash, that a table shows.
const KEY_BYTES: usize = 48;
const VALUE_BYTES: usize = 16;
const HASH_DIGITS: usize = 8;

pub fn name(number: u64) -> String {
    // A member that another one has added is known only by its ID until the observer learns its machine.
    if number == 0 { "?".to_owned() } else { format!("n{number}") }
}

fn names(numbers: &[u64]) -> String {
    Vec::from_iter(numbers.iter().map(|number| name(*number))).join(" ")
}

fn escaped(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// Shortens a long key in the middle, because keys often differ only at their end.
fn short(key: &[u8]) -> String {
    match key.len().checked_sub(KEY_BYTES / 2).filter(|_| KEY_BYTES < key.len()) {
        Some(end) => format!("{}…{}", escaped(&key[..KEY_BYTES / 2]), escaped(&key[end..])),
        None => escaped(key),
    }
}

impl Inspection {
    fn running(&self) -> impl Iterator<Item = (u64, &State)> {
        self.members.iter().filter_map(|member| Some((member.number, member.state.as_ref()?)))
    }

    fn states(&self) -> Vec<&State> {
        self.running().map(|(_, state)| state).collect()
    }

    /// The first of the members that have applied the most entries.
    fn newest(&self) -> Option<(u64, &State)> {
        self.running().min_by_key(|(_, state)| std::cmp::Reverse(state.applied_index))
    }
}

/// Prints titled tables with a limited number of rows.
struct Printer<'a> {
    out: &'a mut dyn Write,
    limit: usize,
}

impl Printer<'_> {
    fn table(&mut self, title: &str, headings: &[&str], rows: Vec<Vec<String>>) -> io::Result<()> {
        if rows.is_empty() {
            return writeln!(self.out, "\n{title}: none");
        }
        let mut table = Table::new(headings);
        let omitted = rows.len().saturating_sub(self.limit);
        rows.into_iter().take(self.limit).for_each(|row| table.row(row));
        writeln!(self.out, "\n{title}")?;
        table.render().lines().try_for_each(|line| writeln!(self.out, "  {line}"))?;
        if 0 < omitted { writeln!(self.out, "  and {omitted} more; see --limit") } else { Ok(()) }
    }
}

pub fn text(inspection: &Inspection, args: &InspectArgs, out: &mut dyn Write) -> io::Result<()> {
    let Inspection { moment, members, faults, report, .. } = inspection;
    let label = if moment.label.is_empty() { String::new() } else { format!(" ({})", moment.label) };
    writeln!(out, "{}, seed {}, at {}{label}", report.file, report.seed, moment_text(moment.at))?;
    let mut printer = Printer { out, limit: usize::MAX };
    printer.table("Members", &MEMBER_HEADINGS, members.iter().map(member_row).collect())?;
    for (number, error) in members.iter().filter_map(|member| Some((member.number, member.error.as_ref()?))) {
        writeln!(printer.out, "  {} has exited: {error}", name(number))?;
    }
    let faults = faults.iter().map(|fault| vec![moment_text(Duration::from_nanos(fault.from)), fault.in_words()]);
    printer.table("Active faults", &[">since", "fault"], faults.collect())?;
    printer.limit = if args.limit == 0 { usize::MAX } else { args.limit };
    if let Some((prefix, (number, state))) = args.prefix.as_ref().zip(inspection.newest()) {
        listing(&mut printer, prefix, number, state)?;
    }
    differences(&mut printer, inspection, args.prefix.as_deref().unwrap_or_default())?;
    if args.log.is_some() {
        log(&mut printer, inspection)?;
    }
    writeln!(printer.out, "\nThe whole run (hash {}): {}", report.chain.hash, what_and_when(report))
}

const MEMBER_HEADINGS: [&str; 12] = [
    "member",
    "role",
    ">term",
    "leader",
    ">last\nindex",
    ">commit",
    ">applied",
    ">revision",
    ">compacted",
    "hash",
    "configuration",
    "alarms",
];

fn member_row(member: &Member) -> Vec<String> {
    let mut row =
        vec![name(member.number), format!("{}{}", member.role, if member.is_paused { ", paused" } else { "" })];
    if let Some(state) = &member.state {
        let more = [(" | outgoing", &state.outgoing_voters), (" | learners", &state.learners)];
        let more = more.iter().filter(|(_, it)| !it.is_empty()).map(|(label, it)| format!("{label} {}", names(it)));
        row.extend([
            state.term.to_string(),
            state.leader.map_or("-".to_owned(), name),
            format!("{}{}", if state.is_synced { "" } else { "unsynced " }, state.last_index),
            state.commit_index.to_string(),
            state.applied_index.to_string(),
            state.revision.to_string(),
            state.compact_revision.max(0).to_string(),
            state.hash[..HASH_DIGITS].to_owned(),
            names(&state.voters) + &more.collect::<String>(),
            if state.alarms.is_empty() { "-".to_owned() } else { state.alarms.join(", ") },
        ]);
    }
    row.resize(MEMBER_HEADINGS.len(), String::new());
    row
}

fn value(version: &Version) -> String {
    match (version.value, &version.beginning) {
        (None, _) => "deleted".to_owned(),
        (Some((len, _)), None) => format!("{len} corrupt bytes"),
        (Some((len, _)), Some(bytes)) if len as usize <= VALUE_BYTES => format!("\"{}\"", escaped(bytes)),
        (Some((len, _)), Some(bytes)) => format!("\"{}\"… {len} bytes", escaped(&bytes[..VALUE_BYTES])),
    }
}

fn lease_id(id: i64) -> String {
    if id == 0 { "-".to_owned() } else { format!("{id:x}") }
}

/// The leases of the keys with a prefix. The empty prefix also covers leases without keys.
fn leases<'s>(state: &'s State, prefix: &str) -> Vec<&'s Lease> {
    let used = std::collections::BTreeSet::from_iter(keys::current(state, prefix.as_bytes()).iter().map(|it| it.lease));
    state.leases.iter().filter(|lease| prefix.is_empty() || used.contains(&lease.id)).collect()
}

fn listing(printer: &mut Printer<'_>, prefix: &str, number: u64, state: &State) -> io::Result<()> {
    let key = |it: &Version| {
        let [created, modified, version] = [it.create_revision, it.mod_revision, it.version].map(|it| it.to_string());
        vec![short(&it.key), created, modified, version, lease_id(it.lease), value(it)]
    };
    let title = format!("Keys with the prefix \"{}\" on {}", escaped(prefix.as_bytes()), name(number));
    let headings = ["key", ">created", ">modified", ">version", "lease", "value"];
    printer.table(&title, &headings, keys::current(state, prefix.as_bytes()).into_iter().map(key).collect())?;
    let lease = |it: &Lease| {
        let checkpoint =
            if it.checkpointed_seconds == 0 { "-".to_owned() } else { format!("{} s", it.checkpointed_seconds) };
        vec![lease_id(it.id), format!("{} s", it.ttl_seconds), checkpoint, it.keys.to_string()]
    };
    printer.table(
        "Leases",
        &["lease", ">TTL", ">checkpoint", ">keys"],
        leases(state, prefix).into_iter().map(lease).collect(),
    )
}

fn differences(printer: &mut Printer<'_>, inspection: &Inspection, prefix: &str) -> io::Result<()> {
    let states = inspection.states();
    let mut rows = Vec::new();
    for (difference, key) in keys::differing_keys(&states, prefix.as_bytes()) {
        let described = |it: &Version| {
            let lease = if it.lease == 0 { String::new() } else { format!(" lease {:x}", it.lease) };
            format!("r{} v{}{lease} {}", it.mod_revision, it.version, value(it))
        };
        let cells = states.iter().map(|state| keys::history(state, key).last().map_or("-".to_owned(), described));
        rows.push((difference, short(key), Vec::from_iter(cells)));
    }
    for (difference, id) in keys::differing_leases(&states) {
        let described = |it: &Lease| {
            format!("TTL {} s, checkpoint {} s, keys: {}", it.ttl_seconds, it.checkpointed_seconds, it.keys)
        };
        let cells = states.iter().map(|state| keys::lease(state, id).map_or("-".to_owned(), described));
        rows.push((difference, format!("lease {id:x}"), Vec::from_iter(cells)));
    }
    rows.sort_by_key(|(difference, ..)| *difference);
    let mut lines = Vec::new();
    for (difference, item, cells) in rows {
        let mut holders: Vec<(Vec<u64>, String)> = Vec::new();
        for ((number, _), cell) in inspection.running().zip(cells) {
            match holders.iter_mut().find(|(_, known)| *known == cell) {
                Some((numbers, _)) => numbers.push(number),
                None => holders.push((vec![number], cell)),
            }
        }
        let older = if holders.len() == 1 { "; an older version, or a field that is not shown, differs" } else { "" };
        let holders = Vec::from_iter(holders.iter().map(|(numbers, cell)| format!("{}: {cell}", names(numbers))));
        lines.push(vec![item, difference.name().to_owned(), holders.join(" | ") + older]);
    }
    printer.table("Keys and leases that differ between running members", &["key", "why", "newest version"], lines)
}

fn log(printer: &mut Printer<'_>, Inspection { log, .. }: &Inspection) -> io::Result<()> {
    let omitted = log.len().saturating_sub(printer.limit);
    match omitted {
        0 => writeln!(printer.out, "\nLog{}", if log.is_empty() { ": no messages" } else { "" })?,
        _ => writeln!(printer.out, "\nLog, without its first {omitted} lines; see --limit")?,
    }
    log[omitted..].iter().try_for_each(|line| {
        let at = moment(Duration::from_nanos(line.at_ns));
        let text = line.text("text").replace(char::is_control, " ");
        writeln!(printer.out, "{at} {} {:<5} {text}", line.text("machine"), line.text("level"))
    })
}

/// Keys and values are escaped as in the tables. `--limit` does not apply.
pub fn json(inspection: &Inspection, args: &InspectArgs, out: &mut dyn Write) -> io::Result<()> {
    let Inspection { moment, members, faults, log, report } = inspection;
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let states = inspection.states();
    let key = |it: &Version| {
        json!({
            "key": escaped(&it.key), "create_revision": it.create_revision, "mod_revision": it.mod_revision,
            "version": it.version, "lease": it.lease, "value_bytes": it.value.map(|(len, _)| len),
            "value_beginning": it.beginning.as_deref().map(escaped),
        })
    };
    let listing = inspection.newest().filter(|_| args.prefix.is_some()).map(|(number, state)| {
        let keys = Vec::from_iter(keys::current(state, prefix.as_bytes()).into_iter().map(key));
        json!({"member": number, "revision": state.revision, "keys": keys, "leases": leases(state, prefix)})
    });
    let keys = keys::differing_keys(&states, prefix.as_bytes()).into_iter();
    let keys = keys.map(|(why, key)| json!({"key": escaped(key), "why": why.name()}));
    let leases = keys::differing_leases(&states).into_iter().map(|(why, id)| json!({"lease": id, "why": why.name()}));
    let log = log.iter().map(
        |it| json!({"at_ns": it.at_ns, "member": it.get("machine"), "level": it.get("level"), "text": it.get("text")}),
    );
    let faults = faults.iter().map(|fault| json!({"since_ns": fault.from, "text": fault.in_words()}));
    let all = json!({
        "at_ns": moment.at.as_nanos() as u64, "members": members, "faults": Vec::from_iter(faults), "listing": listing,
        "differences": Vec::from_iter(keys.chain(leases)), "log": Vec::from_iter(log), "hash": report.chain.hash,
        "verdict": report.verdict,
    });
    writeln!(out, "{all}")
}
