//! `undo`: the preview, the question and the report.
//!
//! A terminal shows 20 keys of each action. The keys are written in transactions of up to 64. Deleted values count
//! towards the quota until a compaction, so the preview shows how much is written again.
//!
//! A cluster needs `--other-cluster` unless it has the timeline's ID, and has its incarnation or was recovered from it.
//! etcd and proxies report only their ID, which causes a warning.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::time::Duration;

use evenkeel::util::size;
use evenkeel_archive::undo::{self, Action, Lineage, Room, Step};
use evenkeel_archive::{Error, Result};
use evenkeel_cli::cli::connection::{Connection, Login};
use evenkeel_cli::cli::table::printable;
use futures_util::future::try_join_all;

use super::{Source, When, describe, print};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a member that may be down can delay the check of the quotas.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// The keys of each action that a terminal shows. A longer list would push the few keys of another action out of view.
const PREVIEW_KEYS_MAX: usize = 20;

#[derive(clap::Args)]
pub struct Undo {
    #[command(flatten)]
    source: Source,
    /// The keys to put back.
    #[arg(long, requires = "point")]
    prefix: OsString,
    #[command(flatten)]
    when: When,
    /// Only bring back deleted keys, and leave all that exist now as they are.
    #[arg(long)]
    only_deleted: bool,
    /// Restore the keys whose lease has ended, without a lease. They then never expire.
    #[arg(long)]
    detach_ended_leases: bool,
    /// Show the changes, and make none.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
    /// Accept a cluster with another ID or another history than the timeline's.
    #[arg(long)]
    other_cluster: bool,
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    login: Login,
}

fn words(action: Action) -> (&'static str, &'static str) {
    match action {
        Action::Create => ("create", "deleted since then"),
        Action::Revert => ("revert", "changed since then"),
        Action::Delete => ("delete", "created since then; --only-deleted keeps them"),
        Action::Detach => ("detach", "the lease has ended, so they are restored without one and never expire"),
        Action::Skip => ("skip", "the lease has ended, so they stay as they are; see --detach-ended-leases"),
    }
}

fn preview(steps: &[Step], keys_max: usize) {
    let mut counts = BTreeMap::new();
    for step in steps {
        let count = counts.entry(step.action).or_insert(0);
        *count += 1;
        if *count <= keys_max {
            print(&format!("{:6}  {}", words(step.action).0, printable(&step.key)));
        }
    }
    if counts.values().any(|count| keys_max < *count) {
        print(&format!(
            "These are only the first {keys_max} keys of each action; --dry-run lists all {}.",
            steps.len()
        ));
    }
    for ((verb, reason), count) in counts.into_iter().map(|(action, count)| (words(action), count)) {
        print(&format!("Keys to {verb}: {count} ({reason})"));
    }
}

/// Says how to repeat the undo, if an error or a signal ends it.
struct Unfinished<'a>(Option<&'a str>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        self.0.inspect(|again| {
            eprintln!("\nThe undo is incomplete, and may have changed some keys. Repeat it with {again}.")
        });
    }
}

async fn is_confirmed() -> bool {
    eprint!("Make these changes? [y/N] ");
    let answer = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await;
    matches!(answer, Ok(Some(Ok(line))) if ["y", "yes"].contains(&&*line.trim().to_lowercase()))
}

/// Checks the quota of every endpoint that responds. Quotas differ while they are being raised, and any member raises the alarm.
async fn require_room(undo: &undo::Undo<'_>, steps: &[Step]) -> Result<Room> {
    let check = async |endpoint: String| {
        let at_member = undo::Undo { channel: &undo.channel.at(&endpoint), ..*undo };
        match tokio::time::timeout(MEMBER_TIMEOUT, at_member.require_room(steps)).await {
            Ok(Err(refusal @ Error::Refused(_))) => Err(refusal),
            Ok(Ok(room)) => Ok(Some(room)),
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    };
    let rooms = try_join_all(undo.channel.endpoints().into_iter().map(check)).await?;
    match rooms.into_iter().flatten().next() {
        Some(room) => Ok(room),
        None => undo.require_room(steps).await,
    }
}

impl Undo {
    pub async fn run(self) -> Result<()> {
        let prefix = self.prefix.as_encoded_bytes();
        if prefix.is_empty() {
            return Err(Error::Refused("--prefix is empty; to put the whole store back, use `restore`".into()));
        }
        super::check_endpoints(&self.connection)?;
        let client = self.login.connect(&self.connection, REQUEST_TIMEOUT).await.map_err(Error::Refused)?;
        let opened = self.source.open().await?;
        let (timeline, point, earlier) = opened.restore(&self.when, self.yes && !self.dry_run).await?;
        let undo = undo::Undo {
            channel: client.channel(),
            earlier: &earlier,
            host: &opened.machine,
            only_deleted: self.only_deleted,
            detaches: self.detach_ended_leases,
            mutants: Default::default(),
        };
        match undo.lineage().await? {
            _ if self.other_cluster => {}
            Lineage::Continues => {}
            Lineage::Unknown => eprintln!(
                "Warning: the cluster's incarnation is unknown, so only its ID is compared with the timeline's."
            ),
            Lineage::Unrelated => {
                let problem = "this is not the timeline's cluster, and it was not recovered from that one";
                return Err(Error::Refused(format!("{problem}; check --endpoints, or add --other-cluster")));
            }
        }
        let (steps, cluster) = undo.plan(prefix).await?;
        let archived = earlier.incarnation.as_ref().map_or(0, |it| it.cluster_id());
        if cluster != archived && !self.other_cluster {
            let advice = "check --endpoints, or add --other-cluster";
            return Err(Error::Refused(format!(
                "this is cluster {cluster:x}, but the timeline is of cluster {archived:x}; {advice}"
            )));
        }
        let is_asking = !self.dry_run && !self.yes && std::io::stdout().is_terminal();
        preview(&steps, if is_asking { PREVIEW_KEYS_MAX } else { usize::MAX });
        let count = steps.iter().filter(|step| step.action != Action::Skip).count();
        let prefix = printable(prefix);
        if count == 0 {
            print(&format!(
                "There is nothing to undo under {prefix} since {}. That point includes the write of its own revision. \
                 If you expected changes, check the point and the prefix with `log`.",
                describe(point)
            ));
            return Ok(());
        }
        let again = format!("--timeline {} --revision {}", timeline.id, point.revision);
        print(&format!("This puts {prefix} back to {}. To repeat it, use {again}.", describe(point)));
        print(&format!("It adds {} to the store.", size(undo::added_bytes(&steps))));
        if require_room(&undo, &steps).await? == Room::Unknown {
            eprintln!(
                "Warning: the cluster does not tell this user its quota. Make sure that there is room for that much, because a full \
                 quota makes the cluster read-only."
            );
        }
        if self.dry_run {
            return Ok(());
        }
        if !self.yes {
            if !is_confirmed().await {
                return Err(Error::Refused("nothing was changed; answer y, or add --yes".into()));
            }
            require_room(&undo, &steps).await?;
        }
        let mut left = Vec::new();
        let mut unfinished = Unfinished(Some(&again));
        let applied = undo.apply(&steps, &mut left).await;
        opened.machine.end_progress();
        left.iter().for_each(|(key, reason)| _ = print(&format!("Not changed, because {reason}: {}", printable(key))));
        applied?;
        unfinished.0.take();
        print(&format!("Keys changed: {} of {count}.", count - left.len()));
        if left.is_empty() {
            Ok(())
        } else {
            Err(Error::Refused(format!("some keys were left; for a new preview, repeat the command with {again}")))
        }
    }
}
