//! `corelog log recover`: one node goes on alone with what it has, because the majority of its cluster is gone for
//! good.
//!
//! It does so as a cluster of its own, which has another id. So the nodes that were given up can neither join it by
//! mistake nor harm it, nor it them, if they are there after all. Their data directories may hold records that this
//! one lacks, and they say so: see [`crate::membership::secession`].
//!
//! From the first change on, `member.json` says that this is under way, and the node doesn't start. Each step may be
//! repeated. The last one writes `node.json` and `member.json` of the new cluster.

use std::path::Path;

use corelog_base::NodeId;
use corelog_broker::{Left, Remains as Found};
use corelog_cluster::{ClusterId, LEVEL, core_of};
use corelog_log::{Options, scan};
use corelog_peers::{Credentials, Introduction};
use corelog_rt::{BoxFuture, Runtime};

use crate::data_dir::identity::{Identity, known, store_recovered};
use crate::data_dir::member::{Member, Peer};
use crate::data_dir::placement::Placement;
use crate::error::{Context, Error};
use crate::membership::query::{Unanswered, ask};
use crate::membership::split_brain::recovered_cluster;

/// Free space that each core's log needs, beside what is not in segments yet.
const SPACE_BYTES: u64 = 64 << 20;

/// What one node has of its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remains {
    pub node: NodeId,
    pub cluster: String,
    /// The other members, and the names by which they are known.
    pub others: Vec<(NodeId, String)>,
    /// The cluster in which this node is alone from its next start on. None if nothing was changed.
    pub alone: Option<String>,
    pub partitions: Vec<Left>,
}

/// Lists what a stopped node has of its cluster's partitions, and changes nothing. If all other members are `lost`,
/// it goes on alone with that. `rt` is a core.
///
/// # Errors
/// Why that cannot be, in words. If it was cut short, it can be done again.
pub fn recover<'a>(
    rt: &'a Runtime,
    dir: &'a Path,
    lost: Option<&'a [i32]>,
    credentials: &'a Credentials,
) -> BoxFuture<'a, Result<Remains, Error>> {
    Box::pin(list_or_recover(rt, dir, lost, credentials))
}

async fn list_or_recover(
    rt: &Runtime,
    dir: &Path,
    lost: Option<&[i32]>,
    credentials: &Credentials,
) -> Result<Remains, Error> {
    let (identity, mut member) = known(rt, dir).await?;
    let me = member.me().ok_or("this node is no member any more")?;
    let me = me.clone();
    let others = member.all().filter(|peer| peer.replica != me.replica);
    let mut others: Vec<Peer> = others.cloned().collect();
    let looked = if others.is_empty() {
        Some(look_beyond_the_list(rt, dir, (identity.node, &member), &mut others).await?)
    } else {
        None
    };
    let is_copy = lost.is_some() && is_running(rt, &me, credentials).await;
    if let Some(lost) = lost.filter(|_| !is_copy && !others.is_empty()) {
        judge(lost, &member, &others)?;
        are_gone(rt, identity, &member, &others, credentials).await?;
    }
    let (found, placement) = match looked {
        Some(looked) => looked,
        None => look(rt, dir, identity.node).await?,
    };
    let partitions = found.list();
    let mut alone = None;
    if lost.is_some() {
        has_space(rt, dir, found.unsettled_bytes, &placement).await?;
        let cluster = *member.recovers.get_or_insert_with(|| recovered_cluster(rt));
        member.save(rt, dir).await?;
        go_on_alone(rt, dir, found, (cluster, me.replica), placement).await?;
        let me = if is_copy {
            Peer {
                name: String::new(),
                address: None,
                ..me
            }
        } else {
            me
        };
        let member = Member {
            name: member.name.filter(|_| !is_copy),
            voters: vec![me],
            learners: Vec::new(),
            level: LEVEL,
            // Nobody is left to whom anything was promised.
            replaces: false,
            recovers: None,
            ..member
        };
        let node = identity.node;
        store_recovered(rt, dir, Identity { node, cluster }, &member).await?;
        alone = Some(cluster.to_string());
    }
    let others = others.into_iter();
    Ok(Remains {
        node: identity.node,
        cluster: identity.cluster.to_string(),
        others: others.map(|peer| (peer.replica.node, peer.name)).collect(),
        alone,
        partitions,
    })
}

async fn look(rt: &Runtime, dir: &Path, node: NodeId) -> Result<(Found, Placement), Error> {
    let placement = Placement::load(rt, dir)
        .await
        .context("read the placement")?;
    let placement = placement.ok_or("this node has never served")?;
    Ok((
        Found::look(rt, node, options(dir), &placement.journals).await?,
        placement,
    ))
}

/// `member.json` names no other node. The metadata's log may name `others`. Or the directory is a backup from before they came.
async fn look_beyond_the_list(
    rt: &Runtime,
    dir: &Path,
    (node, member): (NodeId, &Member),
    others: &mut Vec<Peer>,
) -> Result<(Found, Placement), Error> {
    let alone = format!("node {node} is the only member of its cluster: start it");
    let (found, placement) = look(rt, dir, node)
        .await
        .with_context(|| format!("{alone}. If it doesn't start"))?;
    let logged = found
        .members()
        .into_iter()
        .filter(|one| one.replica.node != node);
    others.extend(logged.map(|one| Peer {
        replica: one.replica,
        name: one.name,
        incarnation: one.incarnation,
        address: None,
    }));
    if others.is_empty() && !found.is_forked && member.recovers.is_none() {
        Err(alone.into())
    } else {
        Ok((found, placement))
    }
}

/// Nobody gives up anything by mistake: each other member is named. If only some are lost, either the others can do
/// without them, or nobody can.
fn judge(lost: &[i32], member: &Member, others: &[Peer]) -> Result<(), Error> {
    let is_lost = |peer: &&Peer| lost.contains(&peer.replica.node.0);
    let is_other = |id: &&i32| others.iter().any(|peer| peer.replica.node.0 == **id);
    if let Some(stranger) = lost.iter().find(|id| !is_other(id)) {
        return Err(Error::new(format!(
            "node {stranger} is no other member of this cluster"
        )));
    }
    // One node may decide alone, and have no copy of what was on the others.
    if others.iter().all(|peer| is_lost(&peer)) {
        return Ok(());
    }
    let voters = member.voters.len();
    let left = voters - member.voters.iter().filter(is_lost).count();
    if 2 * left > voters {
        return Err(Error::new(format!(
            "the nodes that are left have a controller quorum without the lost ones: start them all. `corelog cluster recover` lets \
             partitions go on that have lost their quorum, and `corelog cluster remove N` removes a lost node. A copy \
             of this directory may be recovered while the node runs ({NEEDS_SECRET})"
        )));
    }
    let all: Vec<String> = others.iter().map(|p| p.replica.node.to_string()).collect();
    Err(Error::new(format!(
        "this node can only go on without all others, because no controller quorum is left. See first which of the nodes that \
         are left has the most, and say --lost {} there",
        all.join(",")
    )))
}

/// Without it, a copy is taken for the node itself.
const NEEDS_SECRET: &str = "if the cluster has a secret, this command needs it in CORELOG_CLUSTER__SECRET; and if it uses TLS, \
    the node's security directory in CORELOG_SECURITY__DIR";

fn is_member(identity: Identity, says: &Introduction) -> bool {
    let founded = says.founded.as_ref();
    founded.is_some_and(|founded| founded.cluster == identity.cluster.0)
}

/// The node runs, and not from here: this is a copy of its directory. Nothing is given up with that. It gets no
/// name, because that one is in use. The node may have been recovered itself since the copy was made, so its cluster
/// says nothing.
async fn is_running(rt: &Runtime, me: &Peer, credentials: &Credentials) -> bool {
    let says = ask(rt, &me.name, credentials).await;
    says.is_ok_and(|says| says.incarnation == me.incarnation)
}

/// None of the others runs. A blank node that waits to take the place of one is none of them, nor is one that was
/// recovered alone.
async fn are_gone(
    rt: &Runtime,
    identity: Identity,
    member: &Member,
    others: &[Peer],
    credentials: &Credentials,
) -> Result<(), Error> {
    let way_back = match member.recovers {
        None => "start this one again",
        // Some of its logs may say already that they have no other member.
        Some(_) => "put back the copy of this directory that was made before, and start it",
    };
    for peer in others {
        let mut answer = ask(rt, &peer.name, credentials).await;
        // The name server may be down. Anybody may have the last address by now, so only a node's answer counts there.
        if let (Err(Unanswered::Unreachable(_)), Some(last)) = (&answer, peer.address) {
            answer = ask(rt, &last.to_string(), credentials).await.or(answer);
        }
        let why = match answer {
            Ok(says) if !is_member(identity, &says) => continue,
            Ok(_) => "it is a member of this cluster".to_owned(),
            Err(Unanswered::Unreachable(_)) => continue,
            Err(Unanswered::NotAsked(reason)) => {
                return Err(reason).with_context(|| format!("ask whether {} runs", peer.name));
            }
            Err(why) => format!("{why}; {NEEDS_SECRET}"),
        };
        return Err(Error::new(format!(
            "somebody answers at {}, where node {} was ({why}). If that node is not lost, {way_back}. If it is given \
             up, stop it first",
            peer.name, peer.replica.node
        )));
    }
    Ok(())
}

/// On a full disk, the logs would wait for space without a word.
async fn has_space(
    rt: &Runtime,
    dir: &Path,
    unsettled_bytes: u64,
    placement: &Placement,
) -> Result<(), Error> {
    let space = rt.space(dir).await.context("look at the free space")?;
    let needed = unsettled_bytes + SPACE_BYTES * placement.journals.len() as u64;
    if space.free_bytes >= needed {
        return Ok(());
    }
    let dir = dir.display();
    let free = space.free_bytes >> 20;
    let needed = needed >> 20;
    Err(Error::new(format!(
        "{dir} has {free} MiB free, and {needed} MiB are needed"
    )))
}

fn options(dir: &Path) -> Options {
    Options {
        dir: dir.to_path_buf(),
        disk_reserve_bytes: 0,
        // The logs of all cores are open in one process.
        segment_files_max: 8,
        ..Options::default()
    }
}

async fn go_on_alone(
    rt: &Runtime,
    dir: &Path,
    found: Found,
    alone: (ClusterId, corelog_base::Member),
    placement: Placement,
) -> Result<(), Error> {
    let cores = u16::try_from(placement.journals.len()).map_err(Error::new)?;
    let options = options(dir);

    let scanned = scan(rt, &options.dir, &placement.journals).await;
    let scanned = scanned.map_err(Error::new)?;
    let owner = |group: &corelog_log::RestoredGroup| core_of(group.group, cores);
    let shares = scanned.share_out(&placement.journals, placement.epoch, owner);
    Ok(found.go_on_alone(rt, alone.0, alone.1, options, shares).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::secession::seceded_to;
    use corelog_peers::{ClusterView, MemberInfo};
    use tokio::net::TcpListener;

    /// So many nodes, of which the first ones decide about the metadata. This is the first one.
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

    fn member(founded: &ClusterView) -> Member {
        let mut member = Member::new().of(founded);
        member.incarnation = 101;
        member
    }

    fn check((voters, nodes): (i32, i32), lost: &[i32], expected: Result<(), &str>) {
        let member = member(&cluster(7, voters, nodes));
        let others: Vec<Peer> = member.all().skip(1).cloned().collect();
        match (judge(lost, &member, &others), expected) {
            (Err(why), Err(says)) => assert!(why.to_string().contains(says), "{why}"),
            (judged, expected) => assert_eq!(judged, expected.map_err(Error::new)),
        }
    }

    #[test]
    fn a_cluster_is_given_up_as_a_whole_and_only_without_a_majority() {
        check((3, 3), &[2, 3], Ok(()));
        check((2, 2), &[2], Ok(()));
        check((3, 5), &[2, 3, 4, 5], Ok(()));
        check((1, 2), &[2], Ok(()));
        check((3, 3), &[2], Err("have a controller quorum without"));
        check((3, 5), &[4, 5], Err("have a controller quorum without"));
        check((5, 5), &[3, 4, 5], Err("say --lost 2,3,4,5 there"));
        check((3, 3), &[1, 2, 3], Err("node 1 is no other member"));
        check((3, 3), &[], Err("have a controller quorum without"));
    }

    /// Somebody is at each other member's name, and says nothing.
    #[tokio::test(flavor = "local")]
    async fn after_a_try_that_was_cut_short_only_the_copy_can_join_the_others_again() {
        let rt = &Runtime::housekeeping();
        let somebody = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let name = somebody.local_addr().unwrap().to_string();
        let mut member = member(&cluster(7, 3, 3));
        member
            .voters
            .iter_mut()
            .for_each(|peer| peer.name = name.clone());
        let others: Vec<Peer> = member.all().skip(1).cloned().collect();
        let identity = Identity {
            node: NodeId(1),
            cluster: ClusterId([7; 16]),
        };
        let credentials = Credentials::default();
        for (recovers, way_back) in [
            (None, "start this one again"),
            (Some(ClusterId([8; 16])), "put back the copy"),
        ] {
            member.recovers = recovers;
            let gone = are_gone(rt, identity, &member, &others, &credentials);
            let hangs_up = async {
                loop {
                    drop(somebody.accept().await);
                }
            };
            let why = tokio::select! {
                gone = gone => gone.unwrap_err().to_string(),
                () = hangs_up => unreachable!(),
            };
            assert!(
                why.contains(way_back) && why.contains(NEEDS_SECRET),
                "{why}"
            );
        }
    }

    #[test]
    fn a_node_that_was_recovered_is_known_by_its_data() {
        let founded = cluster(7, 3, 3);
        let mine = member(&founded);
        let identity = Identity {
            node: NodeId(1),
            cluster: ClusterId(founded.cluster),
        };
        let says = |cluster, incarnation| Introduction {
            incarnation,
            name: "2:1".to_owned(),
            join: Vec::new(),
            node_id: None,
            cores: 1,
            versions: corelog_cluster::LEVELS,
            agreed: None,
            founded: cluster,
            hears: None,
            refuses: None,
            history: None,
        };
        let seceded_to =
            |cluster, incarnation| seceded_to(identity, &mine, &says(cluster, incarnation));
        let other = || Some(cluster(8, 1, 1));
        assert_eq!(seceded_to(other(), 102), Some(ClusterId([8; 16])));
        // It has another disk, and has joined another cluster with it.
        assert_eq!(seceded_to(other(), 99), None);
        assert_eq!(seceded_to(Some(founded.clone()), 102), None);
        assert_eq!(seceded_to(None, 102), None);
    }
}
