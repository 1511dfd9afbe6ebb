//! Chooses the peer name under which a member starts.
//!
//! A member keeps its stored name as long as that name can be right. Otherwise it takes a new one,
//! announces it to the others (see `sightings.rs`), and registers it in the metadata.
//!
//! | the stored name | the name to use |
//! |---|---|
//! | is overridden by `--advertise-peers` | the advertised name |
//! | resolves to the listen address | the stored name |
//! | doesn't, but a name in `--join` does | that name |
//! | resolves to this machine, but the listen port differs | the same host, with that port |
//! | is an IP address that can't reach the listener | the one that a joining node would choose |
//! | resolves elsewhere, and a listen address is set | the stored name: there may be a NAT |
//!
//! Without a listen address, a member waits while its host name resolves to nothing or to its old
//! address. `/ready` reports this wait, and also a stored name that the other nodes can't reach.

use std::net::IpAddr;

use corelog_config::{NodeSettings, PeerName};
use corelog_data_dir::member::LocalMember;
use corelog_host::peer_address::{self, JoinListMatch, NameFit, PeerAddress, PeerAddressError};
use corelog_rt::Runtime;

/// Determines the peer name and listen address of an existing member, like
/// [`peer_address::locate_local_node`]. `names` has the advertised name, or else the stored
/// one.
///
/// # Errors
/// If the name is another member's or can't be determined. The message names the flag to add.
pub(super) async fn choose_member_address(
    rt: &Runtime,
    settings: &mut NodeSettings,
    member: &LocalMember,
    names: &[PeerName],
) -> Result<Option<PeerAddress>, PeerAddressError> {
    let is_candidate = |name: &str| names.iter().any(|candidate| candidate.to_string() == name);
    let last_ip = member.local_entry().filter(|local| is_candidate(&local.name));
    let last_ip = last_ip.and_then(|local| local.address).map(|address| address.ip());

    let others = || member.members().filter(|peer| peer.incarnation != member.incarnation);
    if let ([stored_name], None) = (names, &settings.peers_advertise) {
        let peer_names: Vec<PeerName> =
            others().filter_map(|peer| peer.name.parse().ok()).collect();
        if let Some(moved) =
            choose_new_address(rt, settings, stored_name, last_ip, &peer_names).await?
        {
            let name = &moved.name;
            if peer_names.contains(name) {
                return Err(format!(
                    "this data directory belongs to {stored_name}, and {name} is another member: start each node from its \
                     own data directory. If this node is to take over that name, add --advertise-peers {name}"
                ).into());
            }
            return Ok(Some(moved));
        }
    }

    let others: Vec<IpAddr> = others().filter_map(|peer| Some(peer.address?.ip())).collect();
    peer_address::locate_local_node(rt, settings, names, last_ip, &others).await
}

/// Returns a new peer name and listen address if `stored_name` can't be right any more, or `None`
/// if the node keeps it.
async fn choose_new_address(
    rt: &Runtime,
    settings: &mut NodeSettings,
    stored_name: &PeerName,
    last_ip: Option<IpAddr>,
    peer_names: &[PeerName],
) -> Result<Option<PeerAddress>, PeerAddressError> {
    let listen = settings.peers_listen;
    let fit = peer_address::check_name_fit(rt, stored_name, last_ip, listen).await;
    if fit == NameFit::Exact {
        return Ok(None);
    }

    let mut unknown = settings.join.clone();
    unknown.retain(|name| name != stored_name && !peer_names.contains(name));
    if !unknown.is_empty()
        && !settings.join.contains(stored_name)
        && let JoinListMatch::Listed(local_address) =
            peer_address::find_in_join_list(rt, settings, &unknown).await?
    {
        return Ok(Some(local_address));
    }

    let other_port = listen.map(|address| address.port()).filter(|port| *port != stored_name.port);
    if let (NameFit::OtherPort, Some(port)) = (fit, other_port) {
        let name = PeerName { port, ..stored_name.clone() };
        return peer_address::locate_local_node(rt, settings, &[name], last_ip, &[]).await;
    }

    // With a configured listen address, a name that resolves to another machine may be a NAT.
    let has_listen_address = listen.is_some() || !settings.kafka_listen.is_empty();
    let may_be_right = fit == NameFit::OtherMachine && has_listen_address && other_port.is_none();
    let is_ip_address = stored_name.host.parse::<IpAddr>().is_ok();
    match peer_names.iter().chain(&unknown).next() {
        Some(member) if is_ip_address && !may_be_right => {
            peer_address::locate_unlisted_node(rt, settings, member).await.map(Some)
        }
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;

    use super::*;

    /// Checks which name a member chooses with these settings. The other member is 127.0.0.1:7000.
    async fn check(stored_name: &str, overrides: &[(&str, &str)], expected: Result<&str, &str>) {
        let rt = &Runtime::housekeeping();
        let mut member = LocalMember::for_test();
        member.name = Some(stored_name.into());
        let mut member = member.with_sole_voter(NodeId(1));
        member.learners = LocalMember::for_test().with_sole_voter(NodeId(2)).voters;
        member.learners[0].name = "127.0.0.1:7000".into();

        let mut settings = NodeSettings::default();
        for (name, value) in overrides {
            settings.set(name, value).unwrap();
        }
        let name = settings.peers_advertise.clone().unwrap_or(stored_name.parse().unwrap());

        match (
            choose_member_address(rt, &mut settings, &member, &[name])
                .await
                .map_err(|error| corelog_node_error::Error::from(error).to_string()),
            expected,
        ) {
            (Ok(local_address), Ok(name)) => {
                assert_eq!(local_address.unwrap().name.to_string(), name)
            }
            (Err(error), Err(fragment)) => assert!(error.contains(fragment), "{error}"),
            (actual, _) => panic!("{actual:?}, not {expected:?}"),
        }
    }

    #[tokio::test(flavor = "local")]
    async fn a_member_keeps_its_name_while_that_can_be_right() {
        let listen = |address| [("peers.listen", address)];
        let local = "127.0.0.1:9292";
        let named = "localhost:9292";

        check(local, &[], Ok(local)).await;
        check(local, &listen("0.0.0.0:9292"), Ok(local)).await;
        check(local, &[("join", "127.0.0.1:9392")], Ok(local)).await;
        check(local, &[("peers.advertise", named)], Ok(named)).await;
        check(named, &listen("0.0.0.0:9392"), Ok("localhost:9392")).await;
        check(local, &listen("127.0.0.2:9292"), Ok("127.0.0.2:9292")).await;
        check(named, &listen("127.0.0.2:9392"), Err("--advertise-peers")).await;
        check(local, &listen("127.0.0.1:7000"), Err("is another member")).await;

        // This address is reserved for documentation, so no machine has it.
        let gone = "192.0.2.1:9292";
        check(gone, &[], Ok(local)).await;
        check(gone, &[("join", "localhost:9392,127.0.0.1:7000")], Ok("localhost:9392")).await;
        check(gone, &listen(local), Ok(gone)).await;
    }
}
