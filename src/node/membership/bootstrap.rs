//! Which cluster a node belongs to: what the data directory says, what `--join` asks for, and whether
//! the two fit.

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

/// The names among which this node finds itself; none if it is no member of a cluster of several, and is not to
/// form or join one.
///
/// # Errors
/// `--join` asks for what this data directory cannot do.
pub(crate) fn names(settings: &Settings, past: &DirState) -> Result<Vec<PeerName>, Error> {
    let member = match past {
        DirState::Blank(member) if member.voters.is_empty() => return Ok(settings.join.clone()),
        // It was killed while it came back, and may have named any other member.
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
    let own = match &settings.peers_advertise {
        Some(name) => Some(name.clone()),
        None => member.name.as_ref().and_then(|name| name.parse().ok()),
    };
    Ok(own.into_iter().collect())
}

/// How many other nodes are in the cluster, or form it with this one.
pub(crate) fn others(settings: &Settings, past: &DirState) -> usize {
    let (DirState::Blank(member) | DirState::Member(_, member)) = past;
    let nodes = match member.all().count() {
        0 => settings.join.len(),
        nodes => nodes,
    };
    nodes.saturating_sub(1)
}

fn names_of(peers: &[Peer]) -> Vec<PeerName> {
    let names = peers.iter().filter_map(|peer| peer.name.parse().ok());
    let mut names: Vec<PeerName> = names.collect();
    names.sort();
    names
}

/// Makes a blank node a member of a cluster: of its own, or of one that it forms with others. That takes until
/// all of them are there. A member stays what it is, unless it reclaims its place.
///
/// # Errors
/// Why it cannot belong to the others, or what could not be written.
pub(crate) async fn enter_cluster(
    rt: &Runtime,
    settings: &Settings,
    past: DirState,
    own: Option<&PeerAddress>,
    cores: u16,
    board: &Board,
) -> Result<(Identity, Member), Error> {
    let dir = &settings.data;
    let member = match past {
        DirState::Member(identity, member) => {
            return match (Reclaim::of(rt, dir, identity, &member).await?, own) {
                (Reclaim::Asked, Some(own)) => {
                    let (member, formation) = reclaiming(rt, identity, member, own, cores)?;
                    form(
                        rt,
                        dir,
                        member,
                        own,
                        formation,
                        &settings.credentials(),
                        board,
                    )
                    .await
                }
                _ => Ok((identity, member)),
            };
        }
        DirState::Blank(member) => member,
    };
    let (join, node_id) = match member.me() {
        Some(me) => (names_of(&member.voters), Some(me.replica.node)),
        None => (settings.join.clone(), settings.node_id),
    };
    let (Some(own), false) = (own, join.is_empty()) else {
        return form_alone(rt, dir, member, settings.node_id).await;
    };
    if settings.node_id.is_some() && settings.node_id != node_id {
        return Err(Error::new(format!(
            "{} had begun to form a cluster with another --node-id. Nothing is stored there yet: empty it \
             to start over",
            dir.display()
        )));
    }
    let mut me = introduce(own, &member, &join, cores);
    me.node_id = node_id.map(|id| id.0);
    let agreed = (!member.voters.is_empty()).then(|| {
        let agreed = member.founded([0; 16]);
        let cluster = id_of(&agreed.members);
        ClusterView { cluster, ..agreed }
    });
    let formation = Formation::new(me, agreed);
    form(
        rt,
        dir,
        member,
        own,
        formation,
        &settings.credentials(),
        board,
    )
    .await
}

/// A directory that reclaims its place introduces itself as a blank one, under an incarnation that nobody knows.
fn reclaiming(
    rt: &Runtime,
    identity: Identity,
    member: Member,
    own: &PeerAddress,
    cores: u16,
) -> Result<(Member, Formation), Error> {
    let me = member.me().ok_or("member.json doesn't name this node")?;
    let replica = me.replica.id;
    let all: Vec<Peer> = member.all().cloned().collect();
    let blank = Member {
        level: member.level,
        tls: member.tls,
        ..Member::blank(rt.random())
    };
    let me = introduce(own, &blank, &names_of(&all), cores);
    Ok((
        blank,
        Formation::reclaiming(me, FormerPlace { identity, replica }),
    ))
}

/// Finds where the names of all members lead. One that leads nowhere at the moment keeps the address that it had.
async fn locate(rt: &Runtime, member: &mut Member, listen: SocketAddr) {
    let names: Vec<_> = member.all().map(|peer| peer.name.clone()).collect();
    // All at once: each waits for a name server that may be silent.
    let looks = Task::for_each(rt, names, async move |rt, name| {
        let name: PeerName = name.parse()?;
        let addresses = resolve(rt, &name).await?;
        // Of this node's own addresses, the one that it has chosen.
        let own = addresses
            .iter()
            .find(|at| SocketAddr::new(**at, name.port) == listen);
        Ok::<_, String>(SocketAddr::new(*own.unwrap_or(&addresses[0]), name.port))
    });
    for (peer, look) in member.all_mut().zip(looks.await) {
        if let Ok(found) = look {
            peer.address = Some(found);
        }
    }
}

/// What the cores need to reach other nodes. `listen` is where each does. `member` learns where its names lead.
pub(crate) async fn transport_plan(
    rt: &Runtime,
    settings: &Settings,
    identity: Identity,
    member: &mut Member,
    own: &PeerAddress,
    listen: Vec<SocketAddr>,
) -> TransportPlan {
    let before = member.clone();
    locate(rt, member, own.listen).await;
    // Where names lead is looked up at each start: a disk without room can do without the note.
    if *member != before
        && let Err(why) = member.save(rt, &settings.data).await
    {
        tracing::warn!("{why}");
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
    // Before anybody connects: names may lead nowhere for a while.
    directories.found(member.founded(identity.cluster.0));
    directories.introduce(Introduction {
        founded: Some(member.founded(identity.cluster.0)),
        ..introduce(own, member, &join, cores)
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

    fn founder(names: &[&str]) -> Member {
        let member = |(node, name): (i32, &&str)| MemberInfo {
            node,
            name: (*name).to_owned(),
            incarnation: 100 + u64::from(node.unsigned_abs()),
            replica: 0,
            is_learner: false,
            is_new: false,
        };
        let founded = ClusterView {
            cluster: [7; 16],
            members: (1..).zip(names).map(member).collect(),
            next_replica: 0,
        };
        let mut made = Member::new().of(&founded);
        made.incarnation = 101;
        made.name = names.first().map(|name| (*name).to_owned());
        made
    }

    fn check(past: &DirState, join: &str, expected: Result<&str, &str>) {
        let mut settings = Settings::default();
        if !join.is_empty() {
            settings.set("join", join).unwrap();
        }
        match (names(&settings, past), expected) {
            (Ok(names), Ok(expected)) => assert_eq!(list(&names), expected),
            (Err(why), Err(says)) => assert!(why.to_string().contains(says), "{why}"),
            (form, expected) => panic!("{form:?}, not {expected:?}"),
        }
    }

    #[test]
    fn a_blank_node_does_what_join_says() {
        let blank = DirState::Blank(Member::new());
        check(&blank, "", Ok(""));
        check(&blank, "b:1,a:1", Ok("a:1,b:1"));
        // It was killed before it had formed what it had agreed to.
        let agreed = DirState::Blank(founder(&["a:1", "b:1"]));
        check(&agreed, "", Ok("a:1"));
        check(&agreed, "B:1,a:1", Ok("a:1"));
        check(&agreed, "a:1,c:1", Err("empty it to start over"));
        let mut back = founder(&["a:1", "b:1"]);
        back.replaces = true;
        check(&DirState::Blank(back), "b:1", Ok("a:1"));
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
        // Members have come and gone since.
        check(&member, "d:1,e:1", Ok("a:1"));
        let alone = DirState::Member(identity, Member::new().alone(NodeId(1)));
        check(&alone, "", Ok(""));
        check(&alone, "a:1,b:1", Ok(""));
    }

    /// Nobody lets an old directory in, also while names lead nowhere.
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
        let own = PeerAddress {
            name: "127.0.0.1:1".parse().unwrap(),
            listen,
        };
        let transport_plan =
            transport_plan(rt, &settings, identity, &mut member, &own, vec![listen]);
        let directories = transport_plan.await.directories;
        assert!(!directories.replace(NodeId(2), lost));
        assert!(directories.replace(NodeId(2), member.voters[1].incarnation));
    }
}
