//! Determines this node's own peer name and listen address at startup.
//!
//! The node looks for itself among the names in `--join`, and then among the members of their
//! cluster: a node that has lost its data directory may name any member. A node that is in neither
//! list joins as a new member.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_cluster::ClusterId;
use corelog_config::{NodeSettings, PeerName, needs_name_server};
use corelog_data_dir::identity::{DataDirState, NodeIdentity};
use corelog_data_dir::member::LocalMember;
use corelog_host::peer_address::{self, JoinListMatch, PeerAddress, PeerAddressError};
use corelog_peers::{ClusterView, MemberInfo};
use corelog_rt::{Runtime, Task};

use crate::decision::format_waits_for;
use crate::query::query_peer;
use crate::relocation;

/// The time between two rounds of queries, while no node in `--join` responds as a member of a
/// cluster.
pub const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for a name in `--join` to resolve to this machine. Kubernetes' name server
/// caches a response for 30 s.
const OWN_NAME_WAIT_MAX: Duration = Duration::from_secs(40);

/// Returns whether [`discover_local_address`] may have to wait for other nodes to determine this
/// node's name. That is the case for a new directory with `--join`.
pub fn may_need_peers(dir_state: &DataDirState, names: &[PeerName]) -> bool {
    matches!(dir_state, DataDirState::Blank(member) if member.voters.is_empty())
        && !names.is_empty()
}

/// Determines this node's peer name and listen address, like
/// [`peer_address::locate_local_node`].
///
/// If a blank node's `--join` names only other nodes, this waits until one of them responds. It
/// then replaces `settings.join` with all members and this node. Meanwhile it calls `report_wait`
/// after each round.
///
/// # Errors
/// If a flag is missing, or the node can't belong to the cluster.
pub async fn discover_local_address(
    rt: &Runtime,
    settings: &mut NodeSettings,
    dir_state: &DataDirState,
    names: &[PeerName],
    mut report_wait: impl FnMut(String),
) -> Result<Option<PeerAddress>, PeerAddressError> {
    let started_at = rt.now();
    match dir_state {
        DataDirState::Blank(_) if may_need_peers(dir_state, names) => loop {
            match discovery_round(rt, settings, names, started_at).await? {
                JoinListMatch::Listed(local_address) => return Ok(Some(local_address)),
                JoinListMatch::NotListed(reason) => report_wait(reason),
            }
            rt.sleep(DISCOVERY_INTERVAL).await;
        },
        DataDirState::Member(identity, member) => {
            check_join_matches_cluster(rt, settings, *identity, member).await?;

            let join = settings.join.clone();
            // A single node without a peer name takes its name from `--join`, so that others can
            // join it.
            if member.name.is_none()
                && !join.is_empty()
                && let JoinListMatch::Listed(local_address) =
                    peer_address::find_in_join_list(rt, settings, &join).await?
            {
                return Ok(Some(local_address));
            }

            relocation::choose_member_address(rt, settings, member, names).await
        }
        DataDirState::Blank(member) => {
            let last_ip =
                member.local_entry().and_then(|local| local.address).map(|address| address.ip());
            let mut peer_ips = Vec::new();
            for (_, addresses) in resolve_all(rt, &stored_member_names(member)).await {
                peer_ips.extend(addresses);
            }
            peer_address::locate_local_node(rt, settings, names, last_ip, &peer_ips).await
        }
    }
}

/// Makes one attempt to find this node among `names` or the members of their cluster.
///
/// Each round resolves the names again, because this node's own name may resolve late.
async fn discovery_round(
    rt: &Runtime,
    settings: &mut NodeSettings,
    names: &[PeerName],
    started_at: Monotonic,
) -> Result<JoinListMatch, PeerAddressError> {
    let mismatch = match peer_address::find_in_join_list(rt, settings, names).await? {
        JoinListMatch::Listed(local_address) => return Ok(JoinListMatch::Listed(local_address)),
        JoinListMatch::NotListed(mismatch) => mismatch,
    };

    let mut failures = Vec::new();
    let mut all_permanent = true;
    let mut all_tls = true;
    for name in &expand_to_addresses(rt, names).await {
        let response = query_peer(rt, &name.to_string(), &settings.credentials()).await;
        all_permanent &= response.as_ref().is_err_and(|error| error.is_permanent());
        all_tls &= response.as_ref().is_err_and(|error| error.is_tls_mismatch());

        let response = response.map_err(|error| error.to_string());
        let view = response.and_then(|peer| peer.membership.ok_or("has no cluster yet".into()));
        let members = match view {
            Ok(view) => view.members,
            Err(reason) => {
                failures.push((name.to_string(), reason));
                continue;
            }
        };

        let mut members = reported_member_names(&members, name);
        let local_address = match peer_address::find_in_join_list(rt, settings, &members).await? {
            JoinListMatch::Listed(local_address) => local_address,
            JoinListMatch::NotListed(_) => {
                match reason_to_wait_for_own_name(rt, settings, names, started_at).await {
                    Some(message) => return Ok(JoinListMatch::NotListed(message)),
                    None => peer_address::locate_unlisted_node(rt, settings, name).await?,
                }
            }
        };

        if !members.contains(&local_address.name) {
            members.push(local_address.name.clone());
        }
        settings.join = members;
        return Ok(JoinListMatch::Listed(local_address));
    }

    // Every peer has failed because of a wrong setting, so waiting would not help.
    if let Some((name, reason)) = failures.first().filter(|_| all_permanent) {
        if all_tls {
            return Err(format!("this node can't join {name}: {reason}").into());
        }
        return Err(format!(
            "this node can't join {name}: {reason}. Name a member's port for peers in --join, and give all nodes the \
             same cluster.secret"
        ).into());
    }

    let failures = failures.iter().map(|(name, reason)| (name, &**reason));
    let message =
        format_waits_for(failures).expect("at least one peer was queried, and all have failed");
    Ok(JoinListMatch::NotListed(format!(
        "{message}: it joins once a member answers. If it is to form a new cluster instead: {mismatch}"
    )))
}

/// Returns a message if the node should wait because an unresponsive host name in `--join` may be
/// its own.
///
/// Its own name may still resolve to its old address, or not at all. The node would then join as a
/// new member, under its IP address. The name may also be a dead member's, so the wait is bounded.
async fn reason_to_wait_for_own_name(
    rt: &Runtime,
    settings: &NodeSettings,
    names: &[PeerName],
    started_at: Monotonic,
) -> Option<String> {
    if settings.peers_advertise.is_some() || rt.now().since(started_at) >= OWN_NAME_WAIT_MAX {
        return None;
    }

    for name in names.iter().filter(|name| needs_name_server(&name.host)) {
        if let Err(reason) = query_peer(rt, &name.to_string(), &settings.credentials()).await {
            return Some(format!(
                "waits for {name} ({reason}), which may be its own name. After {OWN_NAME_WAIT_MAX:?} it joins under its address"
            ));
        }
    }
    None
}

/// Replaces each name that has several non-loopback addresses with those addresses, because it may
/// stand for several nodes.
async fn expand_to_addresses(rt: &Runtime, names: &[PeerName]) -> Vec<PeerName> {
    let mut targets = Vec::new();
    for (name, mut addresses) in resolve_all(rt, names).await {
        addresses.retain(|address| !address.is_loopback());
        let to_name = |address| PeerName::from_address(SocketAddr::new(address, name.port));
        match addresses.len() {
            0 | 1 => targets.push(name.clone()),
            _ => targets.extend(addresses.into_iter().map(to_name)),
        }
    }
    targets
}

/// Resolves the names concurrently, because each may wait for an unresponsive name server. A name
/// that doesn't resolve gets an empty list.
async fn resolve_all(rt: &Runtime, names: &[PeerName]) -> Vec<(PeerName, Vec<IpAddr>)> {
    let resolve = async |rt: &Runtime, name: PeerName| {
        let addresses = peer_address::resolve(rt, &name).await;
        (name, addresses.unwrap_or_default())
    };
    let mut resolved = Task::for_each(rt, names.to_vec(), resolve).await;
    resolved.sort();
    resolved
}

/// Returns the valid peer names in `member.json`.
fn stored_member_names(member: &LocalMember) -> Vec<PeerName> {
    member.members().filter_map(|peer| peer.name.parse().ok()).collect()
}

/// Returns the sorted names of the `members` that the node `queried` has reported.
fn reported_member_names(members: &[MemberInfo], queried: &PeerName) -> Vec<PeerName> {
    let mut names: Vec<PeerName> =
        members.iter().filter_map(|member| member.name.parse().ok()).collect();

    // The peer is a single node that is still starting, and has no name yet. With an empty list,
    // this node would form a cluster of its own.
    if names.is_empty() {
        names.push(queried.clone());
    }

    names.sort();
    names
}

/// Checks that a member's `--join` doesn't name the nodes of another cluster.
///
/// A member may keep the `--join` of its first start, although the members have changed since.
async fn check_join_matches_cluster(
    rt: &Runtime,
    settings: &NodeSettings,
    identity: NodeIdentity,
    member: &LocalMember,
) -> Result<(), String> {
    let credentials = settings.credentials();
    let others: Vec<&str> = member
        .members()
        .filter(|peer| peer.incarnation != member.incarnation)
        .map(|peer| &*peer.name)
        .collect();
    let names = settings.join.iter().map(PeerName::to_string);

    // One current member in `--join` is enough. The names of former members may have been reused by
    // any node.
    if names.clone().any(|name| others.contains(&&*name)) {
        return Ok(());
    }

    let unknown_names = names.filter(|name| member.members().all(|peer| peer.name != *name));
    // Query concurrently, because some nodes may not respond.
    let queries = Task::for_each(rt, unknown_names, async move |rt, name| {
        (query_peer(rt, &name, &credentials).await, name)
    });

    for (response, name) in queries.await {
        let Ok(response) = response else {
            continue;
        };

        // Ignore the cluster that this node has left by a recovery. It still lists this
        // incarnation.
        let lists_local_node = |view: &ClusterView| view.node_of(member.incarnation).is_some();
        let view = response.membership.filter(|view| !lists_local_node(view));
        let cluster = view.map(|view| ClusterId(view.cluster));
        if let Some(cluster) = cluster.filter(|cluster| *cluster != identity.cluster) {
            return Err(format!(
                "{} has the data of a node of cluster {}, and {name} belongs to cluster {cluster}: leave out \
                 --join to go back to the first one, or name an empty --data DIR to join the second one",
                settings.data_dir.display(),
                identity.cluster
            ));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;
    use corelog_peers::PeerCredentials;
    use tokio::net::TcpSocket;
    use tokio::sync::watch;

    use super::*;
    use crate::formation_driver::build_introduction;
    use crate::responder::spawn_responder;

    #[tokio::test(flavor = "local")]
    async fn a_blank_node_waits_until_a_member_answers() {
        let rt = &Runtime::housekeeping();
        // The socket reserves the port, and connections are refused until the peer listens.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseport(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listen = socket.local_addr().unwrap();
        let names = [PeerName::from_address(listen)];

        let mut settings = NodeSettings::default();
        settings.set("peers.listen", "127.0.0.1:1").unwrap();
        let (report_sender, mut last_report) = watch::channel(String::new());

        let member = async {
            let mut wait_for_report = async |reason: &str| {
                let prefix = format!("waits for {listen} ({reason})");
                last_report.wait_for(|last_report| last_report.starts_with(&prefix)).await.unwrap();
            };
            wait_for_report("not started").await;

            let name = names[0].clone();
            let mut member = LocalMember::for_test();
            member.name = Some(name.to_string());
            let (publisher, introduction) = watch::channel(build_introduction(
                &PeerAddress { name, listen },
                &member,
                &names,
                1,
            ));
            let _responder = spawn_responder(
                rt,
                rt.listen(listen).await.unwrap(),
                PeerCredentials::default(),
                introduction,
                drop,
            );
            wait_for_report("has no cluster yet").await;

            let view = member.with_sole_voter(NodeId(1)).to_cluster_view([7; 16]);
            publisher.send_modify(|introduction| introduction.membership = Some(view));
            std::future::pending::<()>().await;
        };

        let dir_state = DataDirState::Blank(LocalMember::for_test());
        let report_wait = |reason| drop(report_sender.send_replace(reason));
        let local_address = tokio::select! {
            local_address = discover_local_address(rt, &mut settings, &dir_state, &names, report_wait) => local_address.unwrap().unwrap(),
            () = member => unreachable!("it is pending"),
        };
        assert_eq!(settings.join, [names[0].clone(), local_address.name]);
    }

    #[tokio::test(flavor = "local")]
    async fn a_blank_node_with_another_secret_does_not_wait() {
        let rt = &Runtime::housekeeping();
        let listener = rt.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let listen = listener.local_addr().unwrap();
        let names = [PeerName::from_address(listen)];
        let name = PeerName::from_address(listen);
        let introduction =
            build_introduction(&PeerAddress { name, listen }, &LocalMember::for_test(), &names, 1);
        let (_publisher, introduction) = watch::channel(introduction);
        let _responder = spawn_responder(
            rt,
            listener,
            PeerCredentials { secret: corelog_peers::ClusterSecret::new("another one"), tls: None },
            introduction,
            drop,
        );

        let mut settings = NodeSettings::default();
        settings.set("peers.listen", "127.0.0.1:1").unwrap();
        let dir_state = DataDirState::Blank(LocalMember::for_test());
        let report_wait = |reason| panic!("{reason}");

        let result =
            discover_local_address(rt, &mut settings, &dir_state, &names, report_wait).await;
        let reason = corelog_node_error::Error::from(result.map(drop).unwrap_err()).to_string();
        assert!(reason.contains("different values of cluster.secret"), "{reason}");
    }

    #[test]
    fn a_starting_single_node_is_listed_under_the_queried_name() {
        let queried: PeerName = "a:1".parse().unwrap();
        let mut alone = LocalMember::for_test().with_sole_voter(NodeId(1));
        let members = |member: &LocalMember| {
            reported_member_names(&member.to_cluster_view([7; 16]).members, &queried)
        };
        assert_eq!(members(&alone), std::slice::from_ref(&queried));

        alone.voters[0].name = "b:1".into();
        assert_eq!(members(&alone), ["b:1".parse().unwrap()]);
    }
}
