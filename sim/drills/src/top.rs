//! Checks the reports of the Top service and the metrics by prefix, mostly at the end of other drills.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel::error::RequestError::PermissionDenied;
use evenkeel_client::raw::Call;
use evenkeel_client::{Client, GetOptions, Txn, TxnOp};
use evenkeel_proto::top::{Row, SampleRequest, SampleResponse, Table};
use evenkeel_sim_engine::cluster::connection::ROOT;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::join;

use super::cluster::DrillCluster;
use super::cluster::PROMPT;
use super::{MustSucceed, require_equal, require_rejection, require_within};

const PARENT: &str = "/registry/";
const INTERVAL: Duration = Duration::from_secs(2);

async fn sample(client: &Client, interval: Duration) -> evenkeel_client::Result<SampleResponse> {
    let request = SampleRequest { prefix: PARENT.into(), depth: 1, interval_ms: interval.as_millis() as u32 };
    client.channel().unary(&Call::read("/evenkeel.top.Top/Sample"), &request).await
}

/// Returns some numbers of each row by its name. Rows in which all of them are 0 are left out.
fn numbers<const N: usize>(table: &Option<Table>, of: impl Fn(&Row) -> [u64; N]) -> BTreeMap<String, [u64; N]> {
    let rows = table.iter().flat_map(|table| table.rows.iter().chain(&table.other)).filter(|row| of(row) != [0; N]);
    rows.map(|row| (String::from_utf8_lossy(&row.name).into_owned(), of(row))).collect()
}

/// What the client has done, by prefix.
#[derive(Default)]
struct Model {
    /// The size of each key that exists, with its value.
    sizes: BTreeMap<String, u64>,
    /// The number of older versions and deletions, and their size.
    history: BTreeMap<String, [u64; 2]>,
    /// The reads, the writes and the received bytes, by key.
    operations: BTreeMap<String, [u64; 3]>,
    watchers: BTreeMap<String, [u64; 1]>,
}

fn prefix_of(key: &str) -> String {
    key[..=key.rfind('/').expect("all keys have a prefix")].to_owned()
}

fn add<const N: usize>(table: &mut BTreeMap<String, [u64; N]>, name: String, more: [u64; N]) {
    table.entry(name).or_insert([0; N]).iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

impl Model {
    fn read(&mut self, key: &str) {
        add(&mut self.operations, key.into(), [1, 0, key.len() as u64]);
    }

    /// Records a put of a value, or a deletion.
    fn write(&mut self, key: &str, value: Option<&str>) {
        let bytes = (key.len() + value.map_or(0, str::len)) as u64;
        add(&mut self.operations, key.into(), [0, 1, bytes]);
        let replaced = if value.is_some() { self.sizes.insert(key.into(), bytes) } else { self.sizes.remove(key) };
        let versions = replaced.into_iter().chain(replaced.filter(|_| value.is_none()).map(|_| bytes));
        versions.for_each(|bytes| add(&mut self.history, prefix_of(key), [1, bytes]));
    }
}

/// A client sends random requests during a sample. The sample and the metrics must show exactly those.
pub async fn counts_exactly(side: &SideCluster<'_>, cluster: &DrillCluster<'_>) -> Result<(), String> {
    let client = cluster.client(0);
    let mut model = Model::default();
    let mut watches = Vec::new();
    let load = async {
        cluster.sleep(PROMPT).await;
        for _ in 0..20 {
            let key = format!("{PARENT}{}/{}", ["pods", "nodes"][side.below("top", 2) as usize], side.below("top", 3));
            // Large values are read from the page cache directly into the response.
            let value = "v".repeat(side.below("top", 4_000) as usize);
            match side.below("top", 7) {
                0 | 1 => {
                    model.write(&key, Some(&value));
                    client.put(key, value, None).await.must_succeed("a put")?;
                }
                2 => {
                    model.write(&key, None);
                    client.delete(key, None).await.must_succeed("a deletion")?;
                }
                3 => {
                    model.read(&prefix_of(&key));
                    client.get(prefix_of(&key), Some(GetOptions::new().with_prefix())).await.must_succeed("a range")?;
                }
                4 => {
                    model.write(&key, Some(&value));
                    model.read(&key);
                    let txn = Txn::new().and_then([TxnOp::put(key.clone(), value, None), TxnOp::get(key, None)]);
                    client.txn(txn).await.must_succeed("a transaction")?;
                }
                5 => _ = client.put("outside the prefix", value, None).await.must_succeed("a put")?,
                _ => {
                    add(&mut model.watchers, prefix_of(&key), [1]);
                    watches.push(client.watch(key, None).await.must_succeed("a watch")?);
                }
            }
        }
        Ok::<_, String>(())
    };
    let (report, loaded) = join(sample(&client, INTERVAL), load).await;
    let report = loaded.and(report.must_succeed("`top`"))?;

    let mut stored = BTreeMap::new();
    let mut by_prefix = BTreeMap::new();
    model.sizes.iter().for_each(|(key, bytes)| add(&mut stored, prefix_of(key), [1, *bytes]));
    model.operations.iter().for_each(|(key, counts)| add(&mut by_prefix, prefix_of(key), *counts));
    let operations = |row: &Row| [row.reads, row.writes, row.received_bytes];
    let history = |row: &Row| [row.history_versions, row.history_bytes];
    require_equal("the keys in `top`", &numbers(&report.stored, |row| [row.keys, row.bytes]), &stored)?;
    require_equal("the history in `top`", &numbers(&report.stored, history), &model.history)?;
    require_equal("the operations by key in `top`", &numbers(&report.keys, operations), &model.operations)?;
    require_equal("the operations by prefix in `top`", &numbers(&report.prefixes, operations), &by_prefix)?;
    require_equal("the watchers in `top`", &numbers(&report.prefixes, |row| [row.watchers]), &model.watchers)?;
    require_within("the number of clients in `top`", numbers(&report.clients, operations).len(), 1..=1)?;
    // A sample also ends if its client goes away.
    cluster.require_waiting("`top`", PROMPT, sample(&client, INTERVAL)).await?;
    cluster.sleep(PROMPT).await;
    require_equal("the number of samples in progress", cluster.resource(0, "top_samples"), 0)?;

    let writes = by_prefix.values().map(|[_, writes, _]| writes).sum();
    let [keys, bytes] = [0, 1].map(|column| stored.values().map(|numbers| numbers[column]).sum());
    let totals =
        [("evenkeel_prefix_keys", keys), ("evenkeel_prefix_bytes", bytes), ("evenkeel_prefix_writes_total", writes)];
    cluster.require_metrics(0, &totals)?;
    for (prefix, [keys, _]) in stored {
        cluster.require_metrics(0, &[(&format!("evenkeel_prefix_keys{{prefix=\"{prefix}\""), keys)])?;
    }
    Ok(())
}

/// Only a user who has the root role at both ends of the interval gets a sample, and the metrics name no prefix.
pub async fn needs_root(
    cluster: &DrillCluster<'_>,
    root: &Client,
    (name, user): (&str, &Client),
) -> Result<(), String> {
    require_rejection("`top` without the root role", sample(user, Duration::ZERO).await, PermissionDenied)?;
    root.put(format!("{PARENT}secret/key"), "", None).await.must_succeed("root's put")?;
    root.user_grant_role(name, ROOT).await.must_succeed("`user grant-role`")?;
    sample(user, Duration::ZERO).await.must_succeed("`top` with the root role")?;
    let revoked = async {
        cluster.sleep(PROMPT).await;
        root.user_revoke_role(name, ROOT).await.must_succeed("`user revoke-role`")
    };
    let (report, revoked) = join(sample(user, INTERVAL), revoked).await;
    revoked?;
    require_rejection("`top` of a user who lost the root role meanwhile", report, PermissionDenied)?;
    cluster.require_metrics(0, &[("evenkeel_prefix_keys", 1), ("evenkeel_prefix_keys{prefix=\"other\"", 1)])
}

/// With more prefixes than rows, the largest are listed and the rest add up. The metrics stop naming them as soon as authentication
/// is enabled.
pub async fn many_prefixes(side: &SideCluster<'_>) -> Result<(), String> {
    const ROWS: usize = 256;
    const SERIES: usize = 100;
    const KEYS: &str = "evenkeel_prefix_keys";
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let client = cluster.client(0);
    let count = 2 * ROWS + 1 + side.below("count", 100) as usize;
    // The sizes differ, and the largest prefixes are among those that fill the table before its first eviction.
    let step = 1 + 2 * side.below("order", ROWS as u64) as usize;
    let size = |number| if number < 2 * ROWS { 1 + number * step % (2 * ROWS) } else { 0 };
    let prefix = |number| format!("{PARENT}{number:03}/");
    let puts = Vec::from_iter((0..count).map(|number| TxnOp::put(prefix(number), vec![b'.'; size(number)], None)));
    for puts in puts.chunks(128) {
        client.txn(Txn::new().and_then(puts)).await.must_succeed("a transaction")?;
    }
    let report = sample(&client, Duration::ZERO).await.must_succeed("`top`")?;
    let largest = (0..count).filter(|number| ROWS < size(*number)).map(|number| (prefix(number), [1]));
    let expected = BTreeMap::from_iter(largest.chain([(String::new(), [(count - ROWS) as u64])]));
    require_equal("the keys in `top`", numbers(&report.stored, |row| [row.keys]), expected)?;

    client.user_add(ROOT, "a long password", None).await.must_succeed("`user add`")?;
    client.user_grant_role(ROOT, ROOT).await.must_succeed("`user grant-role`")?;
    let series = || {
        let scrape = cluster.scrape(0);
        (scrape.count(KEYS), scrape.sum(KEYS))
    };
    require_equal("the number and the sum of the series", series(), (SERIES + 1, Some(count as u64)))?;
    client.auth_enable().await.must_succeed("`auth enable`")?;
    require_equal("the series after `auth enable`", series(), (1, Some(count as u64)))
}
