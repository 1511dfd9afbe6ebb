//! Determines a starting node's cluster from its data directory and `--join`, and checks that the
//! two agree.

use std::net::SocketAddr;

use corelog_admin::http::HttpState;
use corelog_config::{NodeSettings, PeerName, format_peer_names};
use corelog_data_dir::identity::{DataDirState, NodeIdentity, form_single_node_cluster};
use corelog_data_dir::member::{ClusterMember, LocalMember};
use corelog_host::peer_address::{PeerAddress, resolve};
use corelog_host::resolver::Resolver;
use corelog_node_error::Error;
use corelog_peers::{ClusterView, Introduction, MemberRegistry, RelayMailboxes};
use corelog_rt::{Runtime, Task};

use crate::formation::{ClusterFormation, derive_cluster_id};
use crate::formation_driver::{build_introduction, run_formation, wait_until_unexpected};
use crate::raising::supported_levels;
use crate::reclamation::{FormerMembership, ReclaimState};
use crate::transport::{PeerTransportConfig, node_from_member};

/// Returns the peer names of which one may be this node's own.
///
/// For a new directory these are the names in `--join`. Otherwise it is the advertised or the
/// stored name. The list is empty for a single node that neither forms nor joins a larger cluster.
///
/// # Errors
/// If `--join` differs from the cluster that this directory has agreed to form.
pub fn candidate_names(
    settings: &NodeSettings,
    dir_state: &DataDirState,
) -> Result<Vec<PeerName>, Error> {
    let member = match dir_state {
        DataDirState::Blank(member) if member.voters.is_empty() => {
            return Ok(settings.join.clone());
        }
        // The node was killed while it was rejoining. Its `--join` may name any other member.
        DataDirState::Blank(member) if member.is_replacement => member,
        DataDirState::Blank(member) => {
            let agreed = sorted_names(&member.voters);
            if !settings.join.is_empty() && settings.join != agreed {
                return Err(Error::new(format!(
                    "{} had begun to form a cluster with --join {}, and not with --join {}. Nothing is \
                     stored there yet: empty it to start over",
                    settings.data_dir.display(),
                    format_peer_names(&agreed),
                    format_peer_names(&settings.join)
                )));
            }
            member
        }
        DataDirState::Member(_, member) => member,
    };

    let local_name = match &settings.peers_advertise {
        Some(name) => Some(name.clone()),
        None => member.name.as_ref().and_then(|name| name.parse().ok()),
    };
    Ok(local_name.into_iter().collect())
}

/// Returns the number of other nodes that are in the cluster or form it with this one.
pub fn peer_count(settings: &NodeSettings, member: Option<&LocalMember>) -> usize {
    let node_count = match member.map_or(0, |member| member.members().count()) {
        0 => settings.join.len(),
        node_count => node_count,
    };
    node_count.saturating_sub(1)
}

/// Returns the valid peer names of these members, sorted.
fn sorted_names(peers: &[ClusterMember]) -> Vec<PeerName> {
    let mut names: Vec<PeerName> = peers.iter().filter_map(|peer| peer.name.parse().ok()).collect();
    names.sort();
    names
}

/// Makes a blank node form or join a cluster, and waits for the nodes that this requires.
///
/// A member returns at once, unless `corelog log reclaim` was run on its directory.
///
/// # Errors
/// If the node can't belong to the cluster, or a write fails.
pub async fn enter_cluster(
    rt: &Runtime,
    settings: &NodeSettings,
    dir_state: DataDirState,
    local_address: Option<&PeerAddress>,
    cores: u16,
    status: &HttpState,
) -> Result<(NodeIdentity, LocalMember), Error> {
    let dir = &settings.data_dir;
    let member = match dir_state {
        DataDirState::Member(identity, member) => {
            return match (ReclaimState::load(rt, dir, identity, &member).await?, local_address) {
                (ReclaimState::Requested, Some(local_address)) => {
                    let (member, formation) =
                        prepare_reclaim(rt, identity, member, local_address, cores)?;
                    run_formation(
                        rt,
                        dir,
                        member,
                        local_address,
                        formation,
                        &settings.credentials(),
                        status,
                    )
                    .await
                }
                _ => Ok((identity, member)),
            };
        }
        // The next start must not take the directory for one of an earlier release.
        DataDirState::Blank(member) => {
            LocalMember { feature_level: *supported_levels().start(), ..member }
        }
    };

    // An agreement from an earlier start takes precedence over the settings.
    let (join, node_id) = match member.local_entry() {
        Some(local) => (sorted_names(&member.voters), Some(local.replica.node)),
        None => (settings.join.clone(), settings.node_id),
    };
    let (Some(local_address), false) = (local_address, join.is_empty()) else {
        // No other machine can have joined a node on loopback, so that one starts at once.
        let is_reachable = |address: &&PeerAddress| {
            !address.name.is_loopback() && !address.listen.ip().is_loopback()
        };
        if let Some(address) = local_address.filter(is_reachable) {
            let introduction = build_introduction(address, &member, &[], cores);
            wait_until_unexpected(rt, address, introduction, &settings.credentials(), status)
                .await?;
        }
        return form_single_node_cluster(rt, dir, member, settings.node_id).await;
    };
    if settings.node_id.is_some() && settings.node_id != node_id {
        return Err(Error::new(format!(
            "{} had begun to form a cluster with another --node-id. Nothing is stored there yet: empty it \
             to start over",
            dir.display()
        )));
    }

    let mut introduction = build_introduction(local_address, &member, &join, cores);
    introduction.node_id = node_id.map(|id| id.0);
    let agreed = (!member.voters.is_empty()).then(|| {
        // The cluster id is not stored yet, but follows from the members.
        let agreed = member.to_cluster_view([0; 16]);
        let cluster = derive_cluster_id(&agreed.members);
        ClusterView { cluster, ..agreed }
    });

    let formation = ClusterFormation::new(introduction, agreed);
    run_formation(rt, dir, member, local_address, formation, &settings.credentials(), status).await
}

/// Returns the state with which a replaced directory reclaims its membership. It introduces itself
/// as a blank directory with a new incarnation.
fn prepare_reclaim(
    rt: &Runtime,
    identity: NodeIdentity,
    member: LocalMember,
    local_address: &PeerAddress,
    cores: u16,
) -> Result<(LocalMember, ClusterFormation), Error> {
    let local = member.local_entry().ok_or("member.json doesn't name this node")?;
    let replica = local.replica.id;
    let members: Vec<ClusterMember> = member.members().cloned().collect();

    let blank = LocalMember {
        feature_level: member.feature_level,
        tls_stage: member.tls_stage,
        ..LocalMember::blank(rt.random())
    };
    let introduction = build_introduction(local_address, &blank, &sorted_names(&members), cores);
    Ok((blank, ClusterFormation::reclaiming(introduction, FormerMembership { identity, replica })))
}

/// Resolves the names of all members. A member whose name doesn't resolve keeps its last address.
async fn resolve_member_addresses(rt: &Runtime, member: &mut LocalMember, listen: SocketAddr) {
    let names: Vec<_> = member.members().map(|peer| peer.name.clone()).collect();
    // Resolve concurrently, because each lookup may wait for an unresponsive name server.
    let lookups = Task::for_each(rt, names, async move |rt, name| {
        let name: PeerName = name.parse()?;
        let addresses = resolve(rt, &name).await?;
        // If this is the local node's name, prefer the address on which it listens.
        let listen_ip = addresses.iter().find(|ip| SocketAddr::new(**ip, name.port) == listen);
        Ok::<_, String>(SocketAddr::new(*listen_ip.unwrap_or(&addresses[0]), name.port))
    });

    for (peer, lookup) in member.members_mut().zip(lookups.await) {
        if let Ok(address) = lookup {
            peer.address = Some(address);
        }
    }
}

/// Builds the configuration with which the cores connect to other nodes, and saves the resolved
/// addresses in `member`.
///
/// `listen` has the listen address of each core.
pub async fn build_transport_config(
    rt: &Runtime,
    settings: &NodeSettings,
    identity: NodeIdentity,
    member: &mut LocalMember,
    local_address: &PeerAddress,
    listen: Vec<SocketAddr>,
) -> PeerTransportConfig {
    let before = member.clone();
    resolve_member_addresses(rt, member, local_address.listen).await;
    // Names are resolved at each start, so a failed write, as on a full disk, does no harm.
    if *member != before
        && let Err(error) = member.save(rt, &settings.data_dir).await
    {
        tracing::warn!("{error}");
    }

    let others = member.members();
    let others = others.filter(|peer| peer.replica.node != identity.node);
    let known = others.filter_map(|peer| {
        let node = node_from_member(peer.replica.node, &peer.name, peer.incarnation)?;
        Some((node, peer.address))
    });
    let known = known.collect();
    let cores = u16::try_from(listen.len()).unwrap_or(u16::MAX);
    let join = sorted_names(&member.voters);

    let directories = MemberRegistry::default();
    // Register the incarnations before any peer connects, because names may not resolve for a
    // while.
    directories.set_cluster(member.to_cluster_view(identity.cluster.0));
    directories.set_introduction(Introduction {
        membership: Some(member.to_cluster_view(identity.cluster.0)),
        ..build_introduction(local_address, member, &join, cores)
    });

    let [a, b, c, ..] = rt.random().to_le_bytes();
    PeerTransportConfig {
        listen,
        incarnation: member.incarnation,
        process_nonce: [a, b, c],
        versions: supported_levels(),
        credentials: settings.credentials(),
        initial_peers: known,
        directories,
        resolver: Resolver::default(),
        relays: RelayMailboxes::new(cores),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::{NodeId, next_incarnation};
    use corelog_cluster::ClusterId;
    use corelog_peers::MemberInfo;

    fn initial_member(names: &[&str]) -> LocalMember {
        let member = |(node, name): (i32, &&str)| MemberInfo {
            node,
            name: (*name).to_owned(),
            incarnation: 100 + u64::from(node.unsigned_abs()),
            replica: 0,
            is_learner: false,
            is_new: false,
        };
        let view = ClusterView {
            cluster: [7; 16],
            members: (1..).zip(names).map(member).collect(),
            next_replica: 0,
        };

        let mut local = LocalMember::for_test().with_members(&view);
        local.incarnation = 101;
        local.name = names.first().map(|name| (*name).to_owned());
        local
    }

    fn check(dir_state: &DataDirState, join: &str, expected: Result<&str, &str>) {
        let mut settings = NodeSettings::default();
        if !join.is_empty() {
            settings.set("join", join).unwrap();
        }
        match (candidate_names(&settings, dir_state), expected) {
            (Ok(names), Ok(expected)) => assert_eq!(format_peer_names(&names), expected),
            (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{error}"),
            (actual, expected) => panic!("{actual:?}, not {expected:?}"),
        }
    }

    #[test]
    fn a_blank_node_does_what_join_says() {
        let blank = DataDirState::Blank(LocalMember::for_test());
        check(&blank, "", Ok(""));
        check(&blank, "b:1,a:1", Ok("a:1,b:1"));

        // The node was killed after it had agreed to a cluster, but before it had formed it.
        let agreed = DataDirState::Blank(initial_member(&["a:1", "b:1"]));
        check(&agreed, "", Ok("a:1"));
        check(&agreed, "B:1,a:1", Ok("a:1"));
        check(&agreed, "a:1,c:1", Err("empty it to start over"));

        let mut rejoining = initial_member(&["a:1", "b:1"]);
        rejoining.is_replacement = true;
        check(&DataDirState::Blank(rejoining), "b:1", Ok("a:1"));
    }

    #[test]
    fn a_member_goes_back_to_its_cluster() {
        let identity = NodeIdentity { node: NodeId(1), cluster: ClusterId([7; 16]) };
        let member = DataDirState::Member(identity, initial_member(&["a:1", "b:1", "c:1"]));
        check(&member, "", Ok("a:1"));
        check(&member, "c:1,b:1,a:1", Ok("a:1"));
        // The members have changed since the first start.
        check(&member, "d:1,e:1", Ok("a:1"));

        let alone =
            DataDirState::Member(identity, LocalMember::for_test().with_sole_voter(NodeId(1)));
        check(&alone, "", Ok(""));
        check(&alone, "a:1,b:1", Ok(""));
    }

    /// A replaced directory is refused even while names don't resolve.
    #[tokio::test(flavor = "local")]
    async fn the_data_directories_of_the_others_are_known_from_the_start() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let mut settings = NodeSettings::default();
        settings.data_dir = dir.path().to_owned();
        let identity = NodeIdentity { node: NodeId(1), cluster: ClusterId([7; 16]) };
        let mut member = initial_member(&["127.0.0.1:1", "127.0.0.1:2"]);
        let lost = member.voters[1].incarnation;
        member.voters[1].incarnation = next_incarnation(lost, 1);
        let listen = SocketAddr::from(([127, 0, 0, 1], 1));
        let local_address = PeerAddress { name: "127.0.0.1:1".parse().unwrap(), listen };

        let transport_plan = build_transport_config(
            rt,
            &settings,
            identity,
            &mut member,
            &local_address,
            vec![listen],
        );
        let directories = transport_plan.await.directories;
        assert!(!directories.replace_incarnation(NodeId(2), lost));
        assert!(directories.replace_incarnation(NodeId(2), member.voters[1].incarnation));
    }
}
