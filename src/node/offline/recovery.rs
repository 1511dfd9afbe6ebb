//! `corelog log recover`: turns one node into a single-node cluster with the data that it has,
//! after the majority of its cluster is lost for good.
//!
//! The new cluster has another id. So if the lost nodes do return, they can't join it by mistake,
//! and neither side can harm the other. Their data directories may hold records that this one
//! lacks, and they report that: see [`corelog_membership::secession`].
//!
//! Before the first change, `member.json` records that a recovery is in progress, and the node
//! refuses to start. Each step can be repeated. The last one writes `node.json` and `member.json`
//! of the new cluster.

use std::path::Path;

use corelog_base::{BucketLocation, NodeId, RecoveryConsent};
use corelog_broker::{RecoverableNode, RecoverablePartition};
use corelog_cluster::{ClusterId, FEATURE_LEVEL_MIN, core_of};
use corelog_data_dir::identity::{NodeIdentity, load_membership, save_recovered_membership};
use corelog_data_dir::member::{ClusterMember, LocalMember};
use corelog_data_dir::placement::JournalPlacement;
use corelog_log::{LogOptions, scan};
use corelog_membership::query::{QueryError, query_peer};
use corelog_membership::split_brain::new_recovered_cluster_id;
use corelog_node_error::{Context, Error};
use corelog_peers::{Introduction, PeerCredentials};
use corelog_rt::{BoxFuture, Runtime};

/// The free space that each core's log needs for a recovery, in addition to the records that are
/// not in segments yet.
const FREE_BYTES_PER_CORE_MIN: u64 = 64 << 20;

/// The result of `corelog log recover`: the partitions that the node has, and its old and new
/// cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryReport {
    pub node: NodeId,
    /// The cluster id before the recovery.
    pub cluster: String,
    /// The ids and peer names of the other members.
    pub other_members: Vec<(NodeId, String)>,
    /// The id of the single-node cluster that the node starts in from now on. `None` if nothing was
    /// changed.
    pub new_cluster: Option<String>,
    /// The node's remaining data, per partition. If nothing was changed, each jump is the shortest
    /// one possible.
    pub partitions: Vec<RecoverablePartition>,
    /// The location of the cluster's tiered storage, if it has one.
    pub tier_location: Option<BucketLocation>,
}

/// Lists what a stopped node has of its cluster's partitions. If `consent` names all other members,
/// also turns the node into a single-node cluster with that data.
///
/// Without lost nodes, nothing is changed. `rt` must be the runtime of a core.
///
/// # Errors
/// If the lost nodes don't match the members, one of them still runs, a partition that the bucket
/// or this machine has would start empty without consent, or the disk fails or is too full. An
/// interrupted recovery can be repeated.
pub fn recover<'a>(
    rt: &'a Runtime,
    dir: &'a Path,
    consent: &'a RecoveryConsent,
    credentials: &'a PeerCredentials,
) -> BoxFuture<'a, Result<RecoveryReport, Error>> {
    Box::pin(list_or_recover(rt, dir, consent, credentials))
}

/// Implements [`recover`]: lists the partitions, and recovers the node if lost nodes are named.
async fn list_or_recover(
    rt: &Runtime,
    dir: &Path,
    consent: &RecoveryConsent,
    credentials: &PeerCredentials,
) -> Result<RecoveryReport, Error> {
    let lost = consent.lost_nodes.as_deref();
    let (identity, mut member) = load_membership(rt, dir).await?;
    let local = member.local_entry().ok_or("this node is no longer a member")?;
    let local = local.clone();

    let mut others: Vec<ClusterMember> =
        member.members().filter(|peer| peer.replica != local.replica).cloned().collect();
    let scanned = if others.is_empty() {
        Some(scan_for_unlisted_members(rt, dir, identity.node, &member, &mut others).await?)
    } else {
        None
    };

    let is_copy = lost.is_some() && is_running_elsewhere(rt, &local, credentials).await;
    if let Some(lost) = lost.filter(|_| !is_copy && !others.is_empty()) {
        check_lost_nodes(lost, &member, &others)?;
        check_members_are_down(rt, identity, &member, &others, credentials).await?;
    }

    let (mut logs, placement) = match scanned {
        Some(scanned) => scanned,
        None => scan_logs(rt, dir, identity.node).await?,
    };
    logs.numbering = consent.numbering;
    if lost.is_some() {
        logs.jump_randomness = rt.random();
    }
    let partitions = logs.partitions();
    let tier_location = logs.tier_location().cloned();

    let mut new_cluster = None;
    if lost.is_some() {
        if !consent.allows_empty_start {
            check_no_tiered_partition_starts_empty(&partitions)?;
        }
        if !consent.leaves_other_directories {
            check_no_partition_is_only_in_other_directory(&partitions)?;
        }
        check_free_space(rt, dir, logs.unsettled_bytes, &placement).await?;
        // Save the new id before any log changes. It blocks a start, and a repeated recovery reuses
        // it.
        let cluster = *member.recovery_target.get_or_insert_with(|| new_recovered_cluster_id(rt));
        member.feature_level = member.feature_level.max(FEATURE_LEVEL_MIN);
        member.save(rt, dir).await?;
        force_single_member(rt, dir, logs, cluster, local.replica, placement).await?;

        let member = sole_member(member, local, is_copy);
        let node = identity.node;
        save_recovered_membership(rt, dir, NodeIdentity { node, cluster }, &member).await?;
        new_cluster = Some(cluster.to_string());
    }

    let others = others.into_iter();
    Ok(RecoveryReport {
        node: identity.node,
        cluster: identity.cluster.to_string(),
        other_members: others.map(|peer| (peer.replica.node, peer.name)).collect(),
        new_cluster,
        partitions,
        tier_location,
    })
}

/// Checks that no tiered partition would start empty, which would hide its records in the bucket.
fn check_no_tiered_partition_starts_empty(
    partitions: &[RecoverablePartition],
) -> Result<(), Error> {
    let Some(first) = partitions.iter().find(|partition| partition.starts_empty_despite_bucket())
    else {
        return Ok(());
    };

    Err(Error::new(format!(
        "nothing was changed: {}:{} has no records here, and would start empty although the bucket may have its records. \
         Without --lost, this command lists all such topics, and the 'corelog tier restore' commands for their \
         records. Pass --start-empty, and run those once the node has started",
        first.topic, first.partition
    )))
}

/// Checks that no partition would start empty although this machine has its records.
fn check_no_partition_is_only_in_other_directory(
    partitions: &[RecoverablePartition],
) -> Result<(), Error> {
    let mut elsewhere =
        partitions.iter().filter(|partition| partition.is_only_in_other_directory());
    let Some(first) = elsewhere.next() else {
        return Ok(());
    };

    let more = match elsewhere.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Err(Error::new(format!(
        "nothing was changed: {}:{}{more} would start empty or incomplete, although another node's directory on this \
         machine has the records. Without --lost, this command lists them all. Pass --only-this-directory to go on. \
         The other directories stay as they are, so their records can be copied later",
        first.topic, first.partition
    )))
}

/// Returns the membership of a recovered node, in which `local` is the only voter.
fn sole_member(mut member: LocalMember, mut local: ClusterMember, is_copy: bool) -> LocalMember {
    // The copy of a running node gets no peer name, because the original uses it.
    if is_copy {
        member.name = None;
        local.name.clear();
        local.address = None;
    }

    LocalMember {
        voters: vec![local],
        learners: Vec::new(),
        // No member is left that could rely on the lost directory's votes.
        is_replacement: false,
        recovery_target: None,
        ..member
    }
}

/// Loads the journal placement and reads the node's logs, without changing them.
async fn scan_logs(
    rt: &Runtime,
    dir: &Path,
    node: NodeId,
) -> Result<(RecoverableNode, JournalPlacement), Error> {
    let placement = JournalPlacement::load(rt, dir).await.context("read the placement")?;
    let placement = placement.ok_or("this node has never served")?;
    Ok((RecoverableNode::read(rt, node, log_options(dir), &placement.journals).await?, placement))
}

/// Reads the logs of a node whose `member.json` lists no other member, and adds those in the
/// metadata's log to `others`.
///
/// The directory may also be a backup from before any other member joined.
///
/// # Errors
/// If the logs can't be read, or the node is a single node that needs no recovery.
async fn scan_for_unlisted_members(
    rt: &Runtime,
    dir: &Path,
    node: NodeId,
    member: &LocalMember,
    others: &mut Vec<ClusterMember>,
) -> Result<(RecoverableNode, JournalPlacement), Error> {
    let advice = format!("node {node} is the only member of its cluster: start it");
    let (logs, placement) =
        scan_logs(rt, dir, node).await.with_context(|| format!("{advice}. If it doesn't start"))?;

    let logged = logs.members().into_iter().filter(|entry| entry.replica.node != node);
    others.extend(logged.map(|entry| ClusterMember {
        replica: entry.replica,
        name: entry.name,
        incarnation: entry.incarnation,
        address: None,
    }));

    if others.is_empty() && !logs.is_forked && member.recovery_target.is_none() {
        Err(advice.into())
    } else {
        Ok((logs, placement))
    }
}

/// Checks that `lost` names exactly the other members, so that none is given up by mistake.
///
/// If only some are lost, the rest either still has a controller quorum, or can't continue
/// together. This node can't see whether the rest has its state, so each refusal names the flag
/// that gives up all others.
fn check_lost_nodes(
    lost: &[i32],
    member: &LocalMember,
    others: &[ClusterMember],
) -> Result<(), Error> {
    let is_lost = |peer: &&ClusterMember| lost.contains(&peer.replica.node.0);
    let is_other = |id: &&i32| others.iter().any(|peer| peer.replica.node.0 == **id);
    if let Some(unknown_id) = lost.iter().find(|id| !is_other(id)) {
        return Err(Error::new(format!(
            "node {unknown_id} is not one of the other members of this cluster"
        )));
    }

    // Allow this even for the only voter, which may have no replica of the partitions on the
    // others.
    if others.iter().all(|peer| is_lost(&peer)) {
        return Ok(());
    }

    let other_ids = Vec::from_iter(others.iter().map(|peer| peer.replica.node.to_string()));
    let way_on = format!(
        "See first which of the nodes that are left has the most data, and pass --lost with all others there. \
         Here that is --lost {}",
        other_ids.join(",")
    );

    let voter_count = member.voters.len();
    let surviving_voters = voter_count - member.voters.iter().filter(is_lost).count();
    if 2 * surviving_voters > voter_count {
        return Err(Error::new(format!(
            "the nodes that are left have a controller quorum without the lost ones: start them all. `corelog cluster \
             recover` then recovers partitions that have lost their quorum, and `corelog cluster remove N` removes a lost \
             node. Only if health reports that the controller quorum is lost although they run, some of them have lost \
             their state. One node must then give up all others, with the records that only they have. {way_on}. \
             A copy of this directory may be recovered while the node runs ({CREDENTIALS_HINT})"
        )));
    }

    Err(Error::new(format!(
        "this node can only continue without all others, because no controller quorum is left. {way_on}"
    )))
}

/// The advice on how to give the command the cluster's credentials. Without them, it mistakes a
/// copy of the directory for the node itself.
const CREDENTIALS_HINT: &str = "if the cluster has a secret, this command needs it in CORELOG_CLUSTER__SECRET; and if it uses TLS, \
    the node's security directory in CORELOG_SECURITY__DIR";

fn is_in_same_cluster(identity: NodeIdentity, peer: &Introduction) -> bool {
    let view = peer.membership.as_ref();
    view.is_some_and(|view| view.cluster == identity.cluster.0)
}

/// Returns whether this node is running from another directory, so that the one to recover is a
/// copy.
///
/// Recovering a copy gives up nothing. Only the incarnation is compared, because the running node
/// may itself have been recovered since the copy was made.
async fn is_running_elsewhere(
    rt: &Runtime,
    local: &ClusterMember,
    credentials: &PeerCredentials,
) -> bool {
    let peer = query_peer(rt, &local.name, credentials).await;
    peer.is_ok_and(|peer| peer.incarnation == local.incarnation)
}

/// Checks that none of the other members is running.
///
/// A blank node that waits to replace a member doesn't count, nor does a node that was recovered
/// into its own cluster.
async fn check_members_are_down(
    rt: &Runtime,
    identity: NodeIdentity,
    member: &LocalMember,
    others: &[ClusterMember],
    credentials: &PeerCredentials,
) -> Result<(), Error> {
    let remedy = match member.recovery_target {
        None => "start this one again",
        // An interrupted recovery may already have removed the other members from some logs.
        Some(_) => "put back the copy of this directory that was made before, and start it",
    };

    for peer in others {
        let mut response = query_peer(rt, &peer.name, credentials).await;
        // The name server may be down, so try the last address. Any program may have it by now, so
        // only a node's response counts there.
        if let (Err(QueryError::Unreachable(_)), Some(last_address)) = (&response, peer.address) {
            response = query_peer(rt, &last_address.to_string(), credentials).await.or(response);
        }

        let evidence = match response {
            Ok(introduction) if !is_in_same_cluster(identity, &introduction) => continue,
            Ok(_) => "it is a member of this cluster".to_owned(),
            Err(QueryError::Unreachable(_)) => continue,
            Err(QueryError::LocalShortage(reason)) => {
                return Err(reason).with_context(|| format!("check whether {} runs", peer.name));
            }
            Err(reason) => format!("{reason}; {CREDENTIALS_HINT}"),
        };
        return Err(Error::new(format!(
            "a process responds at {}, where node {} was ({evidence}). If that node is not lost, {remedy}. If it is given \
             up, stop it first",
            peer.name, peer.replica.node
        )));
    }

    Ok(())
}

/// Checks that the disk has enough free space for the recovery. On a full disk, the logs would wait
/// silently.
async fn check_free_space(
    rt: &Runtime,
    dir: &Path,
    unsettled_bytes: u64,
    placement: &JournalPlacement,
) -> Result<(), Error> {
    let space = rt.space(dir).await.context("read the free disk space")?;
    let needed = unsettled_bytes + FREE_BYTES_PER_CORE_MIN * placement.journals.len() as u64;
    if space.free_bytes >= needed {
        return Ok(());
    }

    let dir = dir.display();
    let free_mib = space.free_bytes >> 20;
    let needed_mib = needed >> 20;
    Err(Error::new(format!("{dir} has {free_mib} MiB free, and {needed_mib} MiB are needed")))
}

/// Returns the options with which a recovery opens the logs in `dir`.
fn log_options(dir: &Path) -> LogOptions {
    LogOptions {
        dir: dir.to_path_buf(),
        disk_reserve_bytes: 0,
        // Keep few files open per log, because the logs of all cores are open at once.
        segment_files_max: 8,
        ..LogOptions::default()
    }
}

/// Reconfigures every log so that this node is the only member of its group, in the new `cluster`.
async fn force_single_member(
    rt: &Runtime,
    dir: &Path,
    logs: RecoverableNode,
    cluster: ClusterId,
    metadata_replica: corelog_base::RaftMember,
    placement: JournalPlacement,
) -> Result<(), Error> {
    let cores = u16::try_from(placement.journals.len()).map_err(Error::new)?;
    let options = log_options(dir);

    let scanned = scan(rt, &options.dir, &placement.journals).await;
    let scanned = scanned.map_err(Error::new)?;
    let owner = |group: &corelog_log::RestoredGroup| core_of(group.group, cores);
    let shares = scanned.split_by_core(&placement.journals, placement.epoch, owner);
    Ok(logs.recover_as_single_node(rt, cluster, metadata_replica, options, shares).await?)
}

#[cfg(test)]
mod tests {
    use corelog_membership::secession::seceded_to;
    use corelog_peers::{ClusterView, MemberInfo};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns a cluster of `nodes` members, of which the first `voters` vote. Node 1 is the local
    /// node.
    fn cluster(id: u8, voters: i32, nodes: i32) -> ClusterView {
        let member = |node: i32| MemberInfo {
            node,
            name: format!("{node}:1"),
            incarnation: u64::from(node.unsigned_abs()) + 100,
            replica: 0,
            is_learner: node > voters,
            is_new: false,
        };
        ClusterView {
            cluster: [id; 16],
            members: (1..=nodes).map(member).collect(),
            next_replica: 0,
        }
    }

    fn member(view: &ClusterView) -> LocalMember {
        let mut member = LocalMember::for_test().with_members(view);
        member.incarnation = 101;
        member
    }

    fn check(voters: i32, nodes: i32, lost: &[i32], expected: Result<(), &str>) {
        let member = member(&cluster(7, voters, nodes));
        let others: Vec<ClusterMember> = member.members().skip(1).cloned().collect();
        match (check_lost_nodes(lost, &member, &others), expected) {
            (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{error}"),
            (actual, expected) => assert_eq!(actual, expected.map_err(Error::new)),
        }
    }

    #[test]
    fn a_cluster_is_given_up_as_a_whole_and_only_without_a_majority() {
        check(3, 3, &[2, 3], Ok(()));
        check(2, 2, &[2], Ok(()));
        check(3, 5, &[2, 3, 4, 5], Ok(()));
        check(1, 2, &[2], Ok(()));

        check(3, 3, &[2], Err("have a controller quorum without"));
        check(3, 5, &[4, 5], Err("have a controller quorum without"));
        check(5, 5, &[3, 4, 5], Err("Here that is --lost 2,3,4,5"));
        // Node 2 may have lost its state, which only a running node can see.
        check(3, 3, &[3], Err("Here that is --lost 2,3."));
        check(3, 3, &[1, 2, 3], Err("node 1 is not one of the other members"));
        check(3, 3, &[], Err("have a controller quorum without"));
    }

    #[test]
    fn a_refusal_names_the_way_without_a_loss_first() {
        let member = member(&cluster(7, 3, 3));
        let others: Vec<ClusterMember> = member.members().skip(1).cloned().collect();

        let refusal = check_lost_nodes(&[3], &member, &others).unwrap_err().to_string();
        let (before_flag, _) = refusal.split_once("--lost").unwrap();
        assert!(before_flag.contains("start them all"), "{refusal}");
    }

    /// Each other member's address accepts connections and closes them without a response.
    #[tokio::test(flavor = "local")]
    async fn after_a_try_that_was_cut_short_only_the_copy_can_join_the_others_again() {
        let rt = &Runtime::housekeeping();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let name = listener.local_addr().unwrap().to_string();
        let mut member = member(&cluster(7, 3, 3));
        member.voters.iter_mut().for_each(|peer| peer.name = name.clone());
        let others: Vec<ClusterMember> = member.members().skip(1).cloned().collect();
        let identity = NodeIdentity { node: NodeId(1), cluster: ClusterId([7; 16]) };
        let credentials = PeerCredentials::default();

        for (recovers, remedy) in
            [(None, "start this one again"), (Some(ClusterId([8; 16])), "put back the copy")]
        {
            member.recovery_target = recovers;
            let gone = check_members_are_down(rt, identity, &member, &others, &credentials);
            let hangs_up = async {
                loop {
                    drop(listener.accept().await);
                }
            };

            let error = tokio::select! {
                gone = gone => gone.unwrap_err().to_string(),
                () = hangs_up => unreachable!(),
            };
            assert!(error.contains(remedy) && error.contains(CREDENTIALS_HINT), "{error}");
        }
    }

    #[test]
    fn a_node_that_was_recovered_is_known_by_its_data() {
        let view = cluster(7, 3, 3);
        let local = member(&view);
        let identity = NodeIdentity { node: NodeId(1), cluster: ClusterId(view.cluster) };
        let peer = |cluster, incarnation| Introduction {
            incarnation,
            name: "2:1".to_owned(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: corelog_cluster::SUPPORTED_FEATURE_LEVELS,
            agreed_cluster: None,
            membership: cluster,
            connected_nodes: None,
            join_refusal: None,
            history: None,
        };
        let seceded_to =
            |cluster, incarnation| seceded_to(identity, &local, &peer(cluster, incarnation));
        let other = || Some(cluster(8, 1, 1));

        assert_eq!(seceded_to(other(), 102), Some(ClusterId([8; 16])));
        // The peer has joined another cluster with another disk.
        assert_eq!(seceded_to(other(), 99), None);
        assert_eq!(seceded_to(Some(view.clone()), 102), None);
        assert_eq!(seceded_to(None, 102), None);
    }
}
