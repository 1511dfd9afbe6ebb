//! The name under which a member starts. It keeps the one that it had as long as that one can be right. Otherwise it
//! takes a new one, tells the others (see `sightings.rs`), and registers it in the metadata.
//!
//! | the name that it had | the node starts as |
//! |---|---|
//! | any, and `--advertise-peers` is given | that name |
//! | leads to where it listens | before |
//! | doesn't, and `--join` has a name that does | that name |
//! | leads to this machine, and it listens on another port | the same host, with that port |
//! | is an address, and can't lead to where it listens | a node that joins would |
//! | doesn't lead to this machine, and it is told where to listen | before: there may be a NAT in between |

use std::net::IpAddr;

use corelog_rt::Runtime;

use crate::config::Settings;
use crate::config::peer_name::PeerName;
use crate::data_dir::member::Member;
use crate::host::peer_address::{self, Fit, Match, PeerAddress, Unplaced};

/// As [`peer_address::locate`], for a member. `names` has the advertised name, or else the one that it had.
///
/// # Errors
/// What to add to the command line.
pub(super) async fn locate(
    rt: &Runtime,
    settings: &mut Settings,
    member: &Member,
    names: &[PeerName],
) -> Result<Option<PeerAddress>, Unplaced> {
    let is_mine = |name: &str| names.iter().any(|mine| mine.to_string() == name);
    let last = member.me().filter(|me| is_mine(&me.name));
    let last = last.and_then(|me| me.address).map(|at| at.ip());
    let others = || {
        member
            .all()
            .filter(|peer| peer.incarnation != member.incarnation)
    };
    if let ([before], None) = (names, &settings.peers_advertise) {
        let taken: Vec<PeerName> = others().filter_map(|peer| peer.name.parse().ok()).collect();
        if let Some(moved) = new_name(rt, settings, before, last, &taken).await? {
            let name = &moved.name;
            if taken.contains(name) {
                return Err(format!(
                    "this data directory belongs to {before}, and {name} is another member: start each node from its \
                     own data directory. If this node is to take over that name, add --advertise-peers {name}"
                ).into());
            }
            return Ok(Some(moved));
        }
    }
    let others: Vec<IpAddr> = others()
        .filter_map(|peer| Some(peer.address?.ip()))
        .collect();
    peer_address::locate(rt, settings, names, last, &others).await
}

/// None if the node keeps its name. `taken` are the names of the other members.
async fn new_name(
    rt: &Runtime,
    settings: &mut Settings,
    before: &PeerName,
    last: Option<IpAddr>,
    taken: &[PeerName],
) -> Result<Option<PeerAddress>, Unplaced> {
    let listen = settings.peers_listen;
    let fit = peer_address::fit(rt, before, last, listen).await;
    if fit == Fit::Exact {
        return Ok(None);
    }
    let mut unknown = settings.join.clone();
    unknown.retain(|name| name != before && !taken.contains(name));
    if !unknown.is_empty()
        && !settings.join.contains(before)
        && let Match::Here(own) = peer_address::find_among(rt, settings, &unknown).await?
    {
        return Ok(Some(own));
    }
    let other_port = listen
        .map(|at| at.port())
        .filter(|port| *port != before.port);
    if let (Fit::OtherPort, Some(port)) = (fit, other_port) {
        let name = PeerName {
            port,
            ..before.clone()
        };
        return peer_address::locate(rt, settings, &[name], last, &[]).await;
    }
    let is_told_where = listen.is_some() || !settings.kafka_listen.is_empty();
    let may_be_right = fit == Fit::OtherMachine && is_told_where && other_port.is_none();
    let is_address = before.host.parse::<IpAddr>().is_ok();
    match taken.iter().chain(&unknown).next() {
        Some(member) if is_address && !may_be_right => {
            peer_address::facing(rt, settings, member).await.map(Some)
        }
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;

    use super::*;

    /// The other member is 127.0.0.1:7000.
    async fn check(before: &str, set: &[(&str, &str)], expected: Result<&str, &str>) {
        let rt = &Runtime::housekeeping();
        let mut member = Member::new();
        member.name = Some(before.into());
        let mut member = member.alone(NodeId(1));
        member.learners = Member::new().alone(NodeId(2)).voters;
        member.learners[0].name = "127.0.0.1:7000".into();
        let mut settings = Settings::default();
        for (name, value) in set {
            settings.set(name, value).unwrap();
        }
        let name = settings
            .peers_advertise
            .clone()
            .unwrap_or(before.parse().unwrap());
        match (
            locate(rt, &mut settings, &member, &[name])
                .await
                .map_err(|error| crate::Error::from(error).to_string()),
            expected,
        ) {
            (Ok(own), Ok(name)) => assert_eq!(own.unwrap().name.to_string(), name),
            (Err(why), Err(says)) => assert!(why.contains(says), "{why}"),
            (found, _) => panic!("{found:?}, not {expected:?}"),
        }
    }

    #[tokio::test(flavor = "local")]
    async fn a_member_keeps_its_name_while_that_can_be_right() {
        let listen = |at| [("peers.listen", at)];
        let here = "127.0.0.1:9292";
        let named = "localhost:9292";
        check(here, &[], Ok(here)).await;
        check(here, &listen("0.0.0.0:9292"), Ok(here)).await;
        check(here, &[("join", "127.0.0.1:9392")], Ok(here)).await;
        check(here, &[("peers.advertise", named)], Ok(named)).await;
        check(named, &listen("0.0.0.0:9392"), Ok("localhost:9392")).await;
        check(here, &listen("127.0.0.2:9292"), Ok("127.0.0.2:9292")).await;
        check(named, &listen("127.0.0.2:9392"), Err("--advertise-peers")).await;
        check(here, &listen("127.0.0.1:7000"), Err("is another member")).await;
        // An address for documentation belongs to no machine.
        let gone = "192.0.2.1:9292";
        check(gone, &[], Ok(here)).await;
        check(
            gone,
            &[("join", "localhost:9392,127.0.0.1:7000")],
            Ok("localhost:9392"),
        )
        .await;
        check(gone, &listen(here), Ok(gone)).await;
    }
}
