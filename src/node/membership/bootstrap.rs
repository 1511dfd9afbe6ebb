//! Determines a starting node's cluster from its data directory and `--join`, and checks that the
//! two agree.

use std::net::SocketAddr;

use corelog_admin::http::Board;
use corelog_cluster::LEVELS;
use corelog_peers::{ClusterView, Directories, Introduction, Relays};
use corelog_rt::{Runtime, Task};

use crate::config::Settings;
use crate::config::peer_name::{PeerName, list};
use crate::data_dir::identity::{DirState, Identity, form_alone};
use crate::data_dir::member::{Member, Peer};
use crate::error::Error;
use crate::host::peer_address::{PeerAddress, resolve};
use crate::host::resolver::Resolver;
use crate::membership::formation::{Formation, id_of};
use crate::membership::formation_driver::{form, introduce};
use crate::membership::reclamation::{FormerPlace, Reclaim};
use crate::membership::transport::{TransportPlan, reached};

/// Returns the peer names of which one may be this node's own.
///
/// For a new directory these are the names in `--join`. Otherwise it is the advertised or the
/// stored name. The list is empty for a single node that neither forms nor joins a larger cluster.
///
/// # Errors
/// If `--join` differs from the cluster that this directory has agreed to form.
pub(crate) fn names/*>candidate_names*/(settings: &Settings, dir_state: &DirState) -> Result<Vec<PeerName>, Error> {
    let member = match dir_state {
        DirState::Blank(member) if member.voters.is_empty() => return Ok(settings.join.clone()),
        // The node was killed while it was rejoining. Its `--join` may name any other member.
        DirState::Blank(member) if member.replaces => member,
        DirState::Blank(member) => {
            let agreed = names_of(&member.voters);
            if !settings.join.is_empty() && settings.join != agreed {
                return Err(Error::new(format!(
                    "{} had begun to form a cluster with --join {}, and not with --join {}. Nothing is \
                     stored there yet: empty it to start over",
                    settings.data.display(),
                    list(&agreed),
                    list(&settings.join)
                )));
            }
            member
        }
        DirState::Member(_, member) => member,
    };
    let local_name = match &settings.peers_advertise {
        Some(name) => Some(name.clone()),
        None => member.name.as_ref().and_then(|name| name.parse().ok()),
    };
    Ok(local_name.into_iter().collect())
}

/// Returns the number of other nodes that are in the cluster or form it with this one.
pub(crate) fn others/*>peer_count*/(settings: &Settings, dir_state: &DirState) -> usize {
    let (DirState::Blank(member) | DirState::Member(_, member)) = dir_state;
    let node_count = match member.all().count() {
        0 => settings.join.len(),
        node_count => node_count,
    };
    node_count.saturating_sub(1)
}

/// Returns the valid peer names of these members, sorted.
fn names_of/*>sorted_names*/(peers: &[Peer]) -> Vec<PeerName> {
    let names = peers.iter().filter_map(|peer| peer.name.parse().ok());
    let mut names: Vec<PeerName> = names.collect();
    names.sort();
    names
}

/// Makes a blank node form or join a cluster, and waits for the nodes that this requires.
///
/// A member returns at once, unless `corelog log reclaim` was run on its directory.
///
/// # Errors
/// If the node can't belong to the cluster, or a write fails.
pub(crate) async fn enter_cluster(
    rt: &Runtime,
    settings: &Settings,
    dir_state: DirState,
    local_address: Option<&PeerAddress>,
    cores: u16,
    status: &Board,
) -> Result<(Identity, Member), Error> {
    let dir = &settings.data;
    let member = match dir_state {
        DirState::Member(identity, member) => {
            return match (Reclaim::of(rt, dir, identity, &member).await?, local_address) {
                (Reclaim::Asked, Some(local_address)) => {
                    let (member, formation) = reclaiming(rt, identity, member, local_address, cores)?;
                    form(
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
        DirState::Blank(member) => member,
    };
    // An agreement from an earlier start takes precedence over the settings.
    let (join, node_id) = match member.me() {
        Some(local) => (names_of(&member.voters), Some(local.replica.node)),
        None => (settings.join.clone(), settings.node_id),
    };
    let (Some(local_address), false) = (local_address, join.is_empty()) else {
        return form_alone(rt, dir, member, settings.node_id).await;
    };
    if settings.node_id.is_some() && settings.node_id != node_id {
        return Err(Error::new(format!(
            "{} had begun to form a cluster with another --node-id. Nothing is stored there yet: empty it \
             to start over",
            dir.display()
        )));
    }
    let mut introduction = introduce(local_address, &member, &join, cores);
    introduction.node_id = node_id.map(|id| id.0);
    let agreed = (!member.voters.is_empty()).then(|| {
        // The cluster id is not stored yet, but follows from the members.
        let agreed = member.founded([0; 16]);
        let cluster = id_of(&agreed.members);
        ClusterView { cluster, ..agreed }
    });
    let formation = Formation::new(introduction, agreed);
    form(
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

/// Returns the state with which a replaced directory reclaims its membership. It introduces itself
/// as a blank directory with a new incarnation.
fn reclaiming/*>prepare_reclaim*/(
    rt: &Runtime,
    identity: Identity,
    member: Member,
    local_address: &PeerAddress,
    cores: u16,
) -> Result<(Member, Formation), Error> {
    let local = member.me().ok_or("member.json doesn't name this node")?;
    let replica = local.replica.id;
    let members: Vec<Peer> = member.all().cloned().collect();
    let blank = Member {
        level: member.level,
        tls: member.tls,
        ..Member::blank(rt.random())
    };
    let introduction = introduce(local_address, &blank, &names_of(&members), cores);
    Ok((
        blank,
        Formation::reclaiming(introduction, FormerPlace { identity, replica }),
    ))
}

/// Resolves the names of all members. A member whose name doesn't resolve keeps its last address.
async fn locate/*>resolve_member_addresses*/(rt: &Runtime, member: &mut Member, listen: SocketAddr) {
    let names: Vec<_> = member.all().map(|peer| peer.name.clone()).collect();
    // Resolve concurrently, because each lookup may wait for an unresponsive name server.
    let lookups = Task::for_each(rt, names, async move |rt, name| {
        let name: PeerName = name.parse()?;
        let addresses = resolve(rt, &name).await?;
        // If this is the local node's name, prefer the address on which it listens.
        let listen_ip = addresses
            .iter()
            .find(|ip| SocketAddr::new(**ip, name.port) == listen);
        Ok::<_, String>(SocketAddr::new(*listen_ip.unwrap_or(&addresses[0]), name.port))
    });
    for (peer, lookup) in member.all_mut().zip(lookups.await) {
        if let Ok(address) = lookup {
            peer.address = Some(address);
        }
    }
}

/// Builds the configuration with which the cores connect to other nodes, and saves the resolved
/// addresses in `member`.
///
/// `listen` has the listen address of each core.
pub(crate) async fn transport_plan/*>build_transport_config*/(
    rt: &Runtime,
    settings: &Settings,
    identity: Identity,
    member: &mut Member,
    local_address: &PeerAddress,
    listen: Vec<SocketAddr>,
) -> TransportPlan {
    let before = member.clone();
    locate(rt, member, local_address.listen).await;
    // Names are resolved at each start, so a failed write, as on a full disk, does no harm.
    if *member != before
        && let Err(error) = member.save(rt, &settings.data).await
    {
        tracing::warn!("{error}");
    }
    let others = member.all();
    let others = others.filter(|peer| peer.replica.node != identity.node);
    let known = others.filter_map(|peer| {
        let node = reached(peer.replica.node, &peer.name, peer.incarnation)?;
        Some((node, peer.address))
    });
    let known = known.collect();
    let cores = u16::try_from(listen.len()).unwrap_or(u16::MAX);
    let join = names_of(&member.voters);
    let directories = Directories::default();
    // Register the incarnations before any peer connects, because names may not resolve for a
    // while.
    directories.found(member.founded(identity.cluster.0));
    directories.introduce(Introduction {
        founded: Some(member.founded(identity.cluster.0)),
        ..introduce(local_address, member, &join, cores)
    });
    let [a, b, c, ..] = rt.random().to_le_bytes();
    TransportPlan {
        listen,
        incarnation: member.incarnation,
        process: [a, b, c],
        versions: LEVELS,
        credentials: settings.credentials(),
        known,
        directories,
        resolver: Resolver::new(),
        relays: Relays::new(cores),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::{NodeId, successor};
    use corelog_cluster::ClusterId;
    use corelog_peers::MemberInfo;

    fn founder/*>initial_member*/(names: &[&str]) -> Member {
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
        let mut local = Member::new().of(&view);
        local.incarnation = 101;
        local.name = names.first().map(|name| (*name).to_owned());
        local
    }

    fn check(dir_state: &DirState, join: &str, expected: Result<&str, &str>) {
        let mut settings = Settings::default();
        if !join.is_empty() {
            settings.set("join", join).unwrap();
        }
        match (names(&settings, dir_state), expected) {
            (Ok(names), Ok(expected)) => assert_eq!(list(&names), expected),
            (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{error}"),
            (actual, expected) => panic!("{actual:?}, not {expected:?}"),
        }
    }

    #[test]
    fn a_blank_node_does_what_join_says() {
        let blank = DirState::Blank(Member::new());
        check(&blank, "", Ok(""));
        check(&blank, "b:1,a:1", Ok("a:1,b:1"));
        // The node was killed after it had agreed to a cluster, but before it had formed it.
        let agreed = DirState::Blank(founder(&["a:1", "b:1"]));
        check(&agreed, "", Ok("a:1"));
        check(&agreed, "B:1,a:1", Ok("a:1"));
        check(&agreed, "a:1,c:1", Err("empty it to start over"));
        let mut rejoining = founder(&["a:1", "b:1"]);
        rejoining.replaces = true;
        check(&DirState::Blank(rejoining), "b:1", Ok("a:1"));
    }

    #[test]
    fn a_member_goes_back_to_its_cluster() {
        let identity = Identity {
            node: NodeId(1),
            cluster: ClusterId([7; 16]),
        };
        let member = DirState::Member(identity, founder(&["a:1", "b:1", "c:1"]));
        check(&member, "", Ok("a:1"));
        check(&member, "c:1,b:1,a:1", Ok("a:1"));
        // The members have changed since the first start.
        check(&member, "d:1,e:1", Ok("a:1"));
        let alone = DirState::Member(identity, Member::new().alone(NodeId(1)));
        check(&alone, "", Ok(""));
        check(&alone, "a:1,b:1", Ok(""));
    }

    /// A replaced directory is refused even while names don't resolve.
    #[tokio::test(flavor = "local")]
    async fn the_data_directories_of_the_others_are_known_from_the_start() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings {
            data: dir.path().to_owned(),
            ..Settings::default()
        };
        let identity = Identity {
            node: NodeId(1),
            cluster: ClusterId([7; 16]),
        };
        let mut member = founder(&["127.0.0.1:1", "127.0.0.1:2"]);
        let lost = member.voters[1].incarnation;
        member.voters[1].incarnation = successor(lost, 1);
        let listen = SocketAddr::from(([127, 0, 0, 1], 1));
        let local_address = PeerAddress {
            name: "127.0.0.1:1".parse().unwrap(),
            listen,
        };
        let transport_plan =
            transport_plan(rt, &settings, identity, &mut member, &local_address, vec![listen]);
        let directories = transport_plan.await.directories;
        assert!(!directories.replace(NodeId(2), lost));
        assert!(directories.replace(NodeId(2), member.voters[1].incarnation));
    }
}
