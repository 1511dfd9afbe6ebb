//! Finds this node among those that `--join` names, or among the members of their cluster: a node that has lost
//! its data directory may name any of them. One that is no member is to become one.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_cluster::ClusterId;
use corelog_peers::{ClusterView, MemberInfo};
use corelog_rt::{Runtime, Task};

use crate::config::Settings;
use crate::config::peer_name::{PeerName, needs_name_server};
use crate::data_dir::identity::{DirState, Identity};
use crate::data_dir::member::Member;
use crate::host::peer_address::{self, Match, PeerAddress, Unplaced};
use crate::membership::decision::waits_for;
use crate::membership::query::ask;
use crate::membership::relocation;

/// Between two rounds of questions, while no node of `--join` answers from a cluster.
pub(crate) const SEEK_EVERY: Duration = Duration::from_millis(500);
/// How long a name in `--join` may take to lead to this machine. Kubernetes' name server keeps an answer for 30 s.
const OWN_NAME_WAIT_MAX: Duration = Duration::from_secs(40);

/// Whether only other nodes may be able to say who this one is. Then [`locate`] waits for them.
pub(crate) fn seeks(past: &DirState, names: &[PeerName]) -> bool {
    matches!(past, DirState::Blank(member) if member.voters.is_empty()) && !names.is_empty()
}

/// As [`peer_address::locate`]. If `--join` names other members only, it names all of them and this node from now on. That
/// takes until one of them answers; `say` is told again and again for whom this node waits.
///
/// # Errors
/// What to add to the command line, or why this node can't belong to the cluster.
pub(crate) async fn locate(
    rt: &Runtime,
    settings: &mut Settings,
    past: &DirState,
    names: &[PeerName],
    mut say: impl FnMut(String),
) -> Result<Option<PeerAddress>, Unplaced> {
    let began = rt.now();
    match past {
        DirState::Blank(_) if seeks(past, names) => loop {
            match seek(rt, settings, names, began).await? {
                Match::Here(own) => return Ok(Some(own)),
                Match::Elsewhere(waits) => say(waits),
            }
            rt.sleep(SEEK_EVERY).await;
        },
        DirState::Member(identity, member) => {
            check_cluster(rt, settings, *identity, member).await?;
            let join = settings.join.clone();
            // It was a cluster of one so far, and others are to join it.
            if member.name.is_none()
                && !join.is_empty()
                && let Match::Here(own) = peer_address::find_among(rt, settings, &join).await?
            {
                return Ok(Some(own));
            }
            relocation::locate(rt, settings, member, names).await
        }
        DirState::Blank(member) => {
            let last = member.me().and_then(|me| me.address).map(|at| at.ip());
            let mut others = Vec::new();
            for (_, addresses) in resolve_each(rt, &names_of_peers(member)).await {
                others.extend(addresses);
            }
            peer_address::locate(rt, settings, names, last, &others).await
        }
    }
}

/// One round of questions. Each round looks the names up anew, because this node's own one may resolve late.
async fn seek(
    rt: &Runtime,
    settings: &mut Settings,
    names: &[PeerName],
    began: Monotonic,
) -> Result<Match, Unplaced> {
    let why = match peer_address::find_among(rt, settings, names).await? {
        Match::Here(own) => return Ok(Match::Here(own)),
        Match::Elsewhere(why) => why,
    };
    let mut silent = Vec::new();
    let mut is_wrong = true;
    let mut is_of_tls = true;
    for name in &each_address(rt, names).await {
        let answer = ask(rt, &name.to_string(), &settings.credentials()).await;
        is_wrong &= answer.as_ref().is_err_and(|why| why.is_final());
        is_of_tls &= answer.as_ref().is_err_and(|why| why.is_of_tls());
        let answer = answer.map_err(|why| why.to_string());
        let founded = answer.and_then(|says| says.founded.ok_or("has no cluster yet".into()));
        let members = match founded {
            Ok(founded) => founded.members,
            Err(why) => {
                silent.push((name.to_string(), why));
                continue;
            }
        };
        let mut members = names_of(&members, name);
        let own = match peer_address::find_among(rt, settings, &members).await? {
            Match::Here(own) => own,
            Match::Elsewhere(_) => match late_name(rt, settings, names, began).await {
                Some(waits) => return Ok(Match::Elsewhere(waits)),
                None => peer_address::facing(rt, settings, name).await?,
            },
        };
        if !members.contains(&own.name) {
            members.push(own.name.clone());
        }
        settings.join = members;
        return Ok(Match::Here(own));
    }
    // Waiting would not help.
    if let Some((name, why)) = silent.first().filter(|_| is_wrong) {
        if is_of_tls {
            return Err(format!("this node can't join {name}: {why}").into());
        }
        return Err(format!(
            "this node can't join {name}: {why}. Name a member's port for peers in --join, and give all nodes the \
             same cluster.secret"
        ).into());
    }
    let silent = silent.iter().map(|(name, why)| (name, &**why));
    let waits = waits_for(silent).expect("there are names, and none has led to a cluster");
    Ok(Match::Elsewhere(format!(
        "{waits}: it joins once a member answers. If it is to form a new cluster instead: {why}"
    )))
}

/// A host name at which nobody answers may be this node's own, and still lead to its old address or nowhere. The node would
/// then join as a new member, under its address. The name may as well be a dead member's, so the wait has an end.
async fn late_name(
    rt: &Runtime,
    settings: &Settings,
    names: &[PeerName],
    began: Monotonic,
) -> Option<String> {
    if settings.peers_advertise.is_some() || rt.now().since(began) >= OWN_NAME_WAIT_MAX {
        return None;
    }
    for name in names.iter().filter(|name| needs_name_server(&name.host)) {
        if let Err(why) = ask(rt, &name.to_string(), &settings.credentials()).await {
            return Some(format!(
                "waits for {name} ({why}), which may be its own name. After {OWN_NAME_WAIT_MAX:?} it joins under its address"
            ));
        }
    }
    None
}

/// A name with several addresses may stand for several nodes: then each address is asked.
async fn each_address(rt: &Runtime, names: &[PeerName]) -> Vec<PeerName> {
    let mut all = Vec::new();
    for (name, mut addresses) in resolve_each(rt, names).await {
        addresses.retain(|address| !address.is_loopback());
        let at = |address| PeerName::of(SocketAddr::new(address, name.port));
        match addresses.len() {
            0 | 1 => all.push(name.clone()),
            _ => all.extend(addresses.into_iter().map(at)),
        }
    }
    all
}

/// All at once, because each may wait for a silent name server. A name that doesn't resolve has no address.
async fn resolve_each(rt: &Runtime, names: &[PeerName]) -> Vec<(PeerName, Vec<IpAddr>)> {
    let resolve = async |rt: &Runtime, name: PeerName| {
        let addresses = peer_address::resolve(rt, &name).await;
        (name, addresses.unwrap_or_default())
    };
    let mut all = Task::for_each(rt, names.to_vec(), resolve).await;
    all.sort();
    all
}

fn names_of_peers(member: &Member) -> Vec<PeerName> {
    member
        .all()
        .filter_map(|peer| peer.name.parse().ok())
        .collect()
}

/// The members' names, as the node called `asked` tells them.
fn names_of(members: &[MemberInfo], asked: &PeerName) -> Vec<PeerName> {
    let names = members.iter().filter_map(|member| member.name.parse().ok());
    let mut names: Vec<PeerName> = names.collect();
    // It was alone so far, and is still starting: it doesn't know its own name yet. Without any name, this node
    // would form a cluster of its own.
    if names.is_empty() {
        names.push(asked.clone());
    }
    names.sort();
    names
}

/// A member may repeat the `--join` of its first start, although members have come and gone since. But it must
/// not name the nodes of another cluster.
async fn check_cluster(
    rt: &Runtime,
    settings: &Settings,
    identity: Identity,
    member: &Member,
) -> Result<(), String> {
    let credentials = settings.credentials();
    let others = member
        .all()
        .filter(|peer| peer.incarnation != member.incarnation);
    let others: Vec<&str> = others.map(|peer| &*peer.name).collect();
    let names = settings.join.iter().map(PeerName::to_string);
    // Whoever names another member means this cluster. Where a name was a member's earlier, anybody may be now.
    if names.clone().any(|name| others.contains(&&*name)) {
        return Ok(());
    }
    let strangers = names.filter(|name| member.all().all(|peer| peer.name != *name));
    // All at once: some may be silent.
    let asked = Task::for_each(rt, strangers, async move |rt, name| {
        (ask(rt, &name, &credentials).await, name)
    });
    for (answer, name) in asked.await {
        let Ok(answer) = answer else {
            continue;
        };
        // This node was recovered without them, and they know it as it was before.
        let knows_me = |founded: &ClusterView| founded.node_of(member.incarnation).is_some();
        let founded = answer.founded.filter(|founded| !knows_me(founded));
        let cluster = founded.map(|founded| ClusterId(founded.cluster));
        if let Some(cluster) = cluster.filter(|cluster| *cluster != identity.cluster) {
            return Err(format!(
                "{} has the data of a node of cluster {}, and {name} belongs to cluster {cluster}: leave out \
                 --join to go back to the first one, or name an empty --data DIR to join the second one",
                settings.data.display(),
                identity.cluster
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::NodeId;
    use corelog_peers::Credentials;
    use tokio::net::TcpSocket;
    use tokio::sync::watch;

    use crate::membership::formation_driver::introduce;
    use crate::membership::responder::answer_all;

    #[tokio::test(flavor = "local")]
    async fn a_blank_node_waits_until_a_member_answers() {
        let rt = &Runtime::housekeeping();
        // It has its port, and refuses connections until it listens.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseport(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listen = socket.local_addr().unwrap();
        let names = [PeerName::of(listen)];
        let mut settings = Settings::default();
        settings.set("peers.listen", "127.0.0.1:1").unwrap();
        let (say, mut said) = watch::channel(String::new());
        let member = async {
            let mut waits = async |why: &str| {
                let words = format!("waits for {listen} ({why})");
                said.wait_for(|said| said.starts_with(&words))
                    .await
                    .unwrap();
            };
            waits("not started").await;
            let name = names[0].clone();
            let mut member = Member::new();
            member.name = Some(name.to_string());
            let (tell, about) =
                watch::channel(introduce(&PeerAddress { name, listen }, &member, &names, 1));
            let _answering = answer_all(
                rt,
                rt.listen(listen).await.unwrap(),
                Credentials::default(),
                about,
                drop,
            );
            waits("has no cluster yet").await;
            let founded = member.alone(NodeId(1)).founded([7; 16]);
            tell.send_modify(|about| about.founded = Some(founded));
            std::future::pending::<()>().await;
        };
        let past = DirState::Blank(Member::new());
        let say = |why| drop(say.send_replace(why));
        let own = tokio::select! {
            own = locate(rt, &mut settings, &past, &names, say) => own.unwrap().unwrap(),
            () = member => unreachable!("it is pending"),
        };
        assert_eq!(settings.join, [names[0].clone(), own.name]);
    }

    #[tokio::test(flavor = "local")]
    async fn a_blank_node_with_another_secret_does_not_wait() {
        let rt = &Runtime::housekeeping();
        let listener = rt.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let listen = listener.local_addr().unwrap();
        let names = [PeerName::of(listen)];
        let name = PeerName::of(listen);
        let about = introduce(&PeerAddress { name, listen }, &Member::new(), &names, 1);
        let (_tell, about) = watch::channel(about);
        let _answering = answer_all(
            rt,
            listener,
            Credentials {
                secret: corelog_peers::Secret::new("another one"),
                tls: None,
            },
            about,
            drop,
        );
        let mut settings = Settings::default();
        settings.set("peers.listen", "127.0.0.1:1").unwrap();
        let past = DirState::Blank(Member::new());
        let say = |why| panic!("{why}");
        let placed = locate(rt, &mut settings, &past, &names, say).await;
        let why = crate::Error::from(placed.map(drop).unwrap_err()).to_string();
        assert!(why.contains("different values of cluster.secret"), "{why}");
    }

    #[test]
    fn a_lone_node_that_starts_is_asked_by_the_name_that_it_was_found_under() {
        let asked: PeerName = "a:1".parse().unwrap();
        let mut alone = Member::new().alone(NodeId(1));
        let members = |member: &Member| names_of(&member.founded([7; 16]).members, &asked);
        assert_eq!(members(&alone), std::slice::from_ref(&asked));
        alone.voters[0].name = "b:1".into();
        assert_eq!(members(&alone), ["b:1".parse().unwrap()]);
    }
}
