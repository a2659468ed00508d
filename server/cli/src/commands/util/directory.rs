//! `util status`, `util resume` and `util accept-loss`, and the code with which all commands open a data directory.
//!
//! The choice of the newest directory counts only the entries that `accept-loss` would keep. The printed revision
//! includes uncommitted entries.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use crate::cli::table::{Align, printable, table};
use evenkeel_raft::Position;
use evenkeel_server::member::incarnation::ABANDONED;
use evenkeel_server::offline::check::CONTRADICTED;
use evenkeel_server::offline::older_copy::OlderCopy;
use evenkeel_server::offline::{Accepted, Directory, auth_warning};
use evenkeel_storage::real::{FILE_SYSTEM, OpenError, RealDisk};
use evenkeel_storage::{Disk, without_advice};
use serde_json::{Value, json};

use super::print;
use super::status::Format;

const RUN_CHECK: &str = "Run `evenkeel util check` on it.";

/// One data directory, as a flag or as an argument.
#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub struct DataDir {
    /// Path to the data directory.
    dir: Option<PathBuf>,
    /// Path to the data directory, as an alternative to the positional argument.
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

impl DataDir {
    pub fn path(&self) -> &Path {
        self.dir.as_ref().or(self.data_dir.as_ref()).expect("one of the two is required")
    }
}

/// Opens the files of a stopped member.
pub fn open(dir: &Path, to_write: bool) -> Result<Arc<dyn Disk>, String> {
    let shown = dir.display();
    let member = dir.join("member");
    if member.join("snap/db").exists() {
        return Err(format!("{shown} was written by etcd; use etcdutl, or start Evenkeel with --import-etcd-data"));
    }
    match fs::read_dir(&member) {
        Ok(_) => {}
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Err(format!("{shown} is not a data directory: it has no directory `member`"));
        }
        Err(error) => return Err(format!("cannot read {}: {error}", member.display())),
    }
    match if to_write { RealDisk::open(&member, false) } else { RealDisk::open_to_read(&member) } {
        Ok(mut disk) if to_write => {
            disk.claim_log().map_err(|error| format!("{shown}: {error}"))?;
            Ok(Arc::new(disk))
        }
        Ok(disk) => {
            if let Err(error) = evenkeel_storage::wal_dir::claim(FILE_SYSTEM, &member, |_| Ok(())) {
                super::print_stderr(&format!("Warning: {shown}: {error}"));
            }
            Ok(Arc::new(disk))
        }
        Err(OpenError::Locked { .. }) => Err(format!("{shown} is in use by another process; stop the member first")),
        Err(error) => Err(error.to_string()),
    }
}

/// Prints the status of one or more directories side by side.
pub async fn status(dirs: &[PathBuf], format: Format) -> Result<(), String> {
    let mut all = Vec::new();
    let mut incarnations = Vec::new();
    for dir in dirs {
        let read = Directory::read(open(dir, false)?).await;
        incarnations.extend(read.iter().map(|directory| directory.incarnation.clone()));
        all.push(match read.map_err(|why| without_advice(&why)) {
            Ok(directory) => describe(dir, &directory).await,
            Err(why) if dirs.len() == 1 => return Err(format!("{}: {why}. {RUN_CHECK}", dir.display())),
            Err(why) => json!({"dataDir": dir.to_string_lossy(), "problem": why}),
        });
    }
    let position = |status: &Value| (status["lastTerm"].as_u64(), status["lastIndex"].as_u64());
    let newest = all.iter().map(position).max();
    let is_one_history = incarnations.iter().all(|one| incarnations.iter().all(|other| one.agrees_with(other)));
    let is_comparable = is_one_history && !all.iter().any(has_diverged);
    if 1 < all.len() {
        for status in all.iter_mut().filter(|status| is_readable(status)) {
            status["isNewest"] = json!(is_comparable.then(|| Some(position(status)) == newest));
        }
    }
    let is_complete = all.iter().all(is_readable);
    let text = match (format, &all[..]) {
        (Format::Json, [one]) => one.to_string(),
        (Format::Json, _) => Value::from(all).to_string(),
        (Format::Fields, _) => all.iter().map(fields).collect::<Vec<_>>().join("\n\n"),
        (Format::Simple | Format::Table, _) => side_by_side(&all),
    };
    print(&text)?;
    if is_complete { Ok(()) } else { Err("a directory that cannot be read was left out of the comparison".into()) }
}

fn is_readable(status: &Value) -> bool {
    !status["clusterId"].is_null()
}

/// Whether the directory has committed entries that a later leader lacked. A newer log then does not include its writes.
fn has_diverged(status: &Value) -> bool {
    status["hasDiverged"] == true
}

async fn describe(dir: &Path, directory: &Directory) -> Value {
    let start = directory.checkpoint.start;
    let survey = directory.wal.as_ref().ok();
    let last = directory.last().await.unwrap_or(Position { term: start.term, index: start.index });
    let hard_state = survey.map(|survey| survey.hard_state());
    let cluster = directory.cluster();
    let member = |(id, info): (&u64, &evenkeel_server::state::MemberInfo)| json!({"id": format!("{id:x}"), "name": info.name, "peerURLs": info.peer_urls, "isLearner": info.is_learner});
    let replayed = directory.replay().await;
    let loss = survey.and_then(|survey| Some(survey.loss()?.error().to_string()));
    let problem = directory.refusal().or(loss).or(replayed.as_ref().err().cloned());
    let problem = problem.or(directory.contradiction.map(|_| CONTRADICTED.to_owned()));
    let state = replayed.as_ref().unwrap_or(&directory.checkpoint.state);
    let members = if replayed.is_ok() { &state.cluster().members } else { &cluster.members };
    // The revision is unknown if there are entries after a corrupt region.
    let is_replayed = survey.is_some_and(|survey| survey.last() == last);
    let revision = replayed.as_ref().ok().filter(|_| is_replayed).map(|state| state.store.revision().0);
    json!({
        "dataDir": dir.to_string_lossy(),
        "walDir": fs::read_link(dir.join("member/wal")).ok().map(|link| link.to_string_lossy().into_owned()),
        "clusterId": format!("{:x}", directory.ids.cluster),
        "incarnation": directory.incarnation.to_string(),
        "memberId": format!("{:x}", directory.ids.member),
        "term": hard_state.map(|state| state.term.0),
        "vote": hard_state.and_then(|state| state.vote).map(|vote| vote.to_string()),
        "lastTerm": last.term.0,
        "lastIndex": last.index.0,
        "revision": revision,
        "checkpointIndex": start.index.0,
        "dataFormat": state.format(),
        "members": members.iter().map(member).collect::<Vec<_>>(),
        "hasDiverged": directory.contradiction.is_some(),
        "problem": problem.map(|problem| without_advice(&problem)),
    })
}

/// The output format `fields`: one line for each field.
pub fn fields(object: &Value) -> String {
    let lines = object.as_object().into_iter().flatten().map(|(name, value)| format!("\"{name}\" : {value}"));
    lines.collect::<Vec<_>>().join("\n")
}

fn side_by_side(all: &[Value]) -> String {
    const ROWS: [(&str, &str); 11] = [
        ("cluster ID", "clusterId"),
        ("incarnation", "incarnation"),
        ("member ID", "memberId"),
        ("term", "term"),
        ("vote", "vote"),
        ("last term", "lastTerm"),
        ("last index", "lastIndex"),
        ("revision", "revision"),
        ("checkpoint index", "checkpointIndex"),
        ("data format", "dataFormat"),
        ("separate WAL", "walDir"),
    ];
    let cell = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => printable(text.as_bytes()),
        other => other.to_string(),
    };
    let row =
        |head: &str, of: &dyn Fn(&Value) -> String| [head.to_owned()].into_iter().chain(all.iter().map(of)).collect();
    let heads: Vec<String> = row("", &|status| cell(&status["dataDir"]));
    let mut rows: Vec<Vec<String>> = ROWS.iter().map(|(head, name)| row(head, &|status| cell(&status[name]))).collect();
    let member = |member: &Value| {
        let urls: Vec<String> = member["peerURLs"].as_array().into_iter().flatten().map(cell).collect();
        let role = if member["isLearner"] == true { " (learner)" } else { "" };
        format!("{} {} {}{role}", cell(&member["id"]), cell(&member["name"]), urls.join(","))
    };
    for at in 0..all.iter().filter_map(|status| Some(status["members"].as_array()?.len())).max().unwrap_or(0) {
        rows.push(row(if at == 0 { "members" } else { "" }, &|status| {
            status["members"].get(at).map(member).unwrap_or_default()
        }));
    }
    let mut lines = vec![table(&heads, &rows, Align::Left)];
    for status in all.iter().filter(|status| !status["problem"].is_null()) {
        let dir = cell(&status["dataDir"]);
        let problem = cell(&status["problem"]);
        lines.push(format!("{dir}: {problem}. {RUN_CHECK}"));
    }
    let newest: Vec<&Value> = all.iter().filter(|status| status["isNewest"] == true).collect();
    if !newest.is_empty() {
        lines.push(format!("Newest: {}", Vec::from_iter(newest.iter().map(|it| cell(&it["dataDir"]))).join(", ")));
        if newest.iter().all(|status| !status["problem"].is_null()) {
            lines.push(
                "To start a new cluster from it, you may first have to run `evenkeel util accept-loss --force`.".into(),
            );
        }
    } else if 1 < all.len() && all.iter().any(has_diverged) {
        let diverged = Vec::from_iter(all.iter().filter(|it| has_diverged(it)).map(|it| cell(&it["dataDir"])));
        lines.push(format!(
            "No directory is the newest, because the history in {} has diverged from the cluster's. Each history may have \
             acknowledged writes that the other lacks, so keep all directories until you have chosen one.",
            diverged.join(", ")
        ));
    } else if 1 < all.iter().filter(|status| is_readable(status)).count() {
        lines.push(
            "These directories belong to different clusters or incarnations, so their logs cannot be compared."
                .to_owned(),
        );
    }
    lines.join("\n")
}

/// Reverses the stop of a member whose cluster was recovered elsewhere, or lets a restored one start without waiting.
pub async fn resume(dir: &Path) -> Result<(), String> {
    let named = |why: String| format!("{}: {}", dir.display(), without_advice(&why));
    let directory = Directory::read(open(dir, true)?).await.map_err(named)?;
    if directory.contradiction == Some(ABANDONED) {
        return print(&format!("Nothing was changed. The member has stopped because {ABANDONED}."));
    }
    let was_stopped = directory.incarnation.is_superseded();
    let is_resumed = directory.resume().await.map_err(named)?;
    give_to_owner(&dir.join("member")).map_err(|error| named(format!("cannot set the owner of new files: {error}")))?;
    print(match is_resumed {
        true if !was_stopped => {
            "This restored member no longer waits for its old cluster. Once it has a leader, the old members stop."
        }
        true => {
            "The member can start again, and no longer stops for that recovery. Stop the recovered members first, or both \
             clusters serve. Then move their directories aside, and start them with --initial-cluster-state existing --replace."
        }
        false => "This member has not stopped because of a recovery. Nothing was changed.",
    })
}

/// Discards the unreadable entries and reports which ones were lost.
pub async fn accept_loss(dir: &Path, force: bool, format: Format) -> Result<(), String> {
    let named = |why: String| format!("{}: {}", dir.display(), without_advice(&why));
    let accepted = {
        let disk = open(dir, true)?;
        let directory = Directory::read(disk.clone()).await.map_err(named)?;
        match OlderCopy::find(&disk, &directory).await {
            Some(copy) => copy.accept(force).await.map(Some),
            None => directory.accept_loss(force).await,
        }
    };
    give_to_owner(&dir.join("member")).map_err(|error| named(format!("cannot set the owner of new files: {error}")))?;
    let accepted = accepted.map_err(named)?;
    let directory = Directory::read(open(dir, false)?).await.map_err(named)?;
    let revision = directory.replay().await.ok().map(|state| state.store.revision().0);
    let blocking = directory.blocking_entry().await;
    let lost =
        accepted.as_ref().map(|Accepted { last, highest, .. }| (last.index.0 + 1, highest.0)).filter(|it| it.0 <= it.1);
    let outcome = json!({
        "changed": accepted.is_some(),
        "lostEntries": lost.map(|(first, last)| json!({"first": first, "last": last})),
        "lostAuthChanges": accepted.as_ref().map(|accepted| &accepted.auth_changes),
        "revision": revision,
    });
    let given_up = match lost {
        Some((first, last)) if first == last => format!("Entry {first} and any later ones were discarded."),
        Some((first, last)) => format!("Entries {first} to {last} and any later ones were discarded."),
        None => "The WAL can be read again. No entry is known to be lost.".to_owned(),
    };
    let revision = revision.map_or(String::new(), |revision| format!(" at revision {revision}"));
    let warning =
        accepted.as_ref().filter(|_| lost.is_some()).map(|it| format!("\n{}", auth_warning(&it.auth_changes)));
    let warning = warning.unwrap_or_default();
    print(&match format {
        Format::Json => outcome.to_string(),
        Format::Fields => fields(&outcome),
        _ if accepted.is_none() => "The member can start from this directory as it is. Nothing was changed.".to_owned(),
        _ if blocking.is_some() => format!("{given_up}{warning}"),
        _ => format!(
            "{given_up} The member can now start{revision}.\nRun `evenkeel util check` to see whether values are lost too. \
             Restart clients that cache or watch, such as kube-apiserver, because they may have seen later revisions.{warning}"
        ),
    })?;
    blocking.map_or(Ok(()), |index| {
        Err(named(format!(
            "the member cannot start yet, because entry {index} compares or sorts a lost value. `evenkeel util check` now shows \
             which entries you would lose with it. To discard them too, repeat this command"
        )))
    })
}

/// An operator may run a repair as root, while the member runs as the owner of its directory.
fn give_to_owner(member: &Path) -> io::Result<()> {
    let owner = member.metadata()?;
    for folder in [member.to_owned(), member.join("wal"), member.join("checkpoint")].iter().filter(|it| it.is_dir()) {
        for file in fs::read_dir(folder)? {
            let file = file?;
            let root = 0;
            if owner.uid() != root && file.metadata()?.uid() == root {
                std::os::unix::fs::lchown(file.path(), Some(owner.uid()), Some(owner.gid()))?;
            }
        }
    }
    Ok(())
}
