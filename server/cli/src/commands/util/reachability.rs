//! `util reachability`, which prints the state of every link between the members of a running cluster.

use std::collections::BTreeSet;

use crate::cli::connection::Connection;
use crate::cli::table::{Align, printable, table};
use evenkeel_raft::NodeId;
use evenkeel_server::member::links::{Heard, routes_from};
use evenkeel_server::service::reachability::{Member, Reachability};
use evenkeel_server::transport::http_client::{self, StatusError};
use evenkeel_server::transport::tls::Tls;
use futures_util::future::join_all;
use serde::Serialize;
use serde_json::json;

use super::status::Format;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Direct,
    /// The link is broken, but other members relay its messages.
    Relayed,
    Broken,
    /// The receiver cannot be queried, or one of the two members sends no probes.
    Unknown,
}

/// One directed link, with the IDs of its members.
#[derive(Serialize)]
struct Link {
    from: String,
    to: String,
    state: State,
    via: Vec<String>,
}

pub async fn run(connection: &Connection, format: Format) -> Result<(), String> {
    let (endpoints, tls) = http_endpoints(connection)?;
    let (mut pages, mut failures) = fetch(&endpoints, &tls).await;
    let hint = "check that --endpoints has hosts and ports, and that --cacert, --cert and --key match the members' TLS";
    let first =
        pages.first().cloned().ok_or_else(|| format!("cannot query any member: {}; {hint}", failures.join("; ")))?;
    if pages.iter().any(|page| page.cluster_id != first.cluster_id) {
        return Err("the endpoints belong to different clusters; check --endpoints".into());
    }
    let missing = first.members.iter().filter(|(id, _)| pages.iter().all(|page| page.member_id != **id));
    let urls = missing.flat_map(|(_, member)| &member.client_urls).filter(|url| !endpoints.contains(url));
    let (more_pages, more_failures) = fetch(&Vec::from_iter(urls.cloned()), &tls).await;
    pages.extend(more_pages.into_iter().filter(|page| page.cluster_id == first.cluster_id));
    failures.extend(more_failures);
    failures.iter().for_each(|failure| super::print_stderr(&format!("Warning: cannot query {failure}")));

    let cluster = merge(first, &pages);
    let links = links(&cluster);
    let object = json!({"relayingEnabled": cluster.relaying_enabled, "members": cluster.members, "links": links});
    super::print(&match format {
        Format::Json => object.to_string(),
        Format::Fields => super::directory::fields(&object),
        Format::Simple | Format::Table => render(&cluster, &links),
    })?;
    let count = |state| links.iter().filter(|link| link.state == state).count();
    match [State::Relayed, State::Broken, State::Unknown].map(count) {
        [0, 0, 0] => Ok(()),
        [relayed, broken, unknown] => Err(format!(
            "of {} links, {relayed} are relayed, {broken} are broken and {unknown} are unknown",
            links.len()
        )),
    }
}

/// Returns the endpoints as URLs, and the TLS settings for their pages.
pub(super) fn http_endpoints(connection: &Connection) -> Result<(Vec<String>, Tls), String> {
    let identity = connection.identity()?;
    let ca_file = connection.ca_file();
    let scheme = if identity.is_some() || ca_file.is_some() { "https" } else { "http" };
    let tls = Tls::client_only(identity.as_ref(), ca_file, false)?.for_http1();
    let with_scheme = |url: String| if url.contains("://") { url } else { format!("{scheme}://{url}") };
    Ok((connection.endpoints().into_iter().map(with_scheme).collect(), tls))
}

/// Returns the pages of the members that respond, and the errors of the others.
async fn fetch(urls: &[String], tls: &Tls) -> (Vec<Reachability>, Vec<String>) {
    let mut pages = Vec::new();
    let mut failures = Vec::new();
    let responses = join_all(urls.iter().map(|url| http_client::get(url, "/reachability", Some(tls)))).await;
    for (url, response) in urls.iter().zip(responses) {
        let url = printable(url.as_bytes());
        match response.map(|body| serde_json::from_str(&body)) {
            Ok(Ok(page)) => pages.push(page),
            Err(error) if error.downcast_ref() != Some(&StatusError(hyper::StatusCode::NOT_FOUND)) => {
                failures.push(format!("{url}: {error}"))
            }
            _ => failures.push(format!("{url}: this is not the client URL of Evenkeel 0.3.0 or later")),
        }
    }
    (pages, failures)
}

/// Combines the pages. A member's own page takes precedence over what the others know about it.
fn merge(mut cluster: Reachability, pages: &[Reachability]) -> Reachability {
    for (id, member) in &mut cluster.members {
        let own = pages.iter().find(|page| page.member_id == *id).and_then(|page| page.members.get(id));
        let views = || own.into_iter().chain(pages.iter().filter_map(|page| page.members.get(id)));
        member.lacks_support = own.map_or_else(|| views().any(|view| view.lacks_support), |own| own.lacks_support);
        member.hears = views().find_map(|view| view.hears.clone()).filter(|_| !member.lacks_support);
    }
    cluster.relaying_enabled = pages.iter().any(|page| page.relaying_enabled);
    cluster
}

fn links(cluster: &Reachability) -> Vec<Link> {
    let id = |text: &String| NodeId(u64::from_str_radix(text, 16).unwrap_or_default());
    let senders = |member: &Member| member.hears.as_ref().map(|senders| BTreeSet::from_iter(senders.iter().map(id)));
    let heard = Heard::from_iter(cluster.members.iter().filter_map(|(to, member)| Some((id(to), senders(member)?))));
    let mut links = Vec::new();
    for (from, sender) in &cluster.members {
        let routes = routes_from(id(from), &heard, |_| cluster.relaying_enabled);
        for (to, receiver) in cluster.members.iter().filter(|(to, _)| *to != from) {
            let via = Vec::from_iter(routes.get(&id(to)).into_iter().flatten().map(NodeId::to_string));
            let state = match receiver.hears.as_ref().filter(|_| !sender.lacks_support) {
                None => State::Unknown,
                Some(senders) if senders.contains(from) => State::Direct,
                Some(_) if via.is_empty() => State::Broken,
                Some(_) => State::Relayed,
            };
            links.push(Link { from: from.clone(), to: to.clone(), state, via });
        }
    }
    links
}

fn render(cluster: &Reachability, links: &[Link]) -> String {
    let name = |id: &String| {
        let name = cluster.members.get(id).map(|member| &member.name).filter(|name| !name.is_empty());
        printable(name.unwrap_or(id).as_bytes())
    };
    let mut ids = Vec::from_iter(cluster.members.keys());
    ids.sort_by_key(|id| name(id));
    let cell = |from: &String, to: &String| match links.iter().find(|link| link.from == *from && link.to == *to) {
        None => "-".into(),
        Some(Link { state: State::Direct, .. }) => "direct".into(),
        Some(Link { state: State::Relayed, via, .. }) => {
            format!("via {}", Vec::from_iter(via.iter().map(name)).join(", "))
        }
        Some(Link { state: State::Broken, .. }) => "BROKEN".into(),
        Some(Link { state: State::Unknown, .. }) => "unknown".into(),
    };
    let heads = ["FROM".into(), "ID".into()].into_iter().chain(ids.iter().map(|to| format!("TO {}", name(to))));
    let row = |from: &&String| {
        Vec::from_iter([name(from), printable(from.as_bytes())].into_iter().chain(ids.iter().map(|to| cell(from, to))))
    };
    let matrix = table(&Vec::from_iter(heads), &Vec::from_iter(ids.iter().map(row)), Align::Left);
    let names = |is_named: fn(&Member) -> bool| {
        Vec::from_iter(ids.iter().filter(|id| is_named(&cluster.members[**id])).map(|id| name(id))).join(", ")
    };
    let lacking = names(|it| it.lacks_support);
    let silent = names(|it| !it.lacks_support && it.hears.is_none());
    let mut lines = vec![matrix];
    if !silent.is_empty() {
        lines.push(format!("These members are down, isolated or still starting: {silent}."));
    }
    if !lacking.is_empty() {
        lines.push(format!("These members run an older release or with --peer-indirect-paths=false: {lacking}."));
    }
    lines.extend((!cluster.relaying_enabled).then(|| "Relaying is off until all members have agreed to it.".into()));
    lines.join("\n")
}
