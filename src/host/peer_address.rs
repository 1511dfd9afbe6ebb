//! Determines which name in `--join` is this node, and on which address it listens for peers.
//!
//! Peers try every address of a name, so the node needs to listen on only one of them.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use corelog_config::{
    DEFAULT_KAFKA_PORT, HostPort, NodeSettings, PeerName, format_peer_names, normalize_lookup,
};
use corelog_node_error::Error;
use corelog_rt::{Runtime, Task, timeout};

use crate::{default_ports, default_route};

/// The default peer port. If several names in `--join` are on this machine, a node without further
/// settings takes the one with this port.
const DEFAULT_PEER_PORT: u16 = 9292;
/// The time after which a DNS lookup counts as failed.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The local node's advertised name and listen address for connections from peers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerAddress {
    pub name: PeerName,
    /// The address on which core 0 listens for peers.
    pub listen: SocketAddr,
}

/// The reason why the node can't determine its peer name or listen address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerAddressError {
    /// DNS or the network may not be ready yet, so startup waits and retries.
    Transient(String),
    /// The operator has to change the configuration.
    Misconfigured(String),
}

impl From<String> for PeerAddressError {
    fn from(reason: String) -> Self {
        Self::Misconfigured(reason)
    }
}

impl From<PeerAddressError> for Error {
    fn from(error: PeerAddressError) -> Self {
        let (PeerAddressError::Transient(reason) | PeerAddressError::Misconfigured(reason)) = error;
        Self::new(reason)
    }
}

/// A peer name with the result of its DNS lookup on this machine.
#[derive(Clone, Debug)]
struct ResolvedName {
    name: PeerName,
    /// The addresses of the name, or the reason why it doesn't resolve.
    addresses: Result<Vec<IpAddr>, String>,
    /// The subset of `addresses` that belongs to this machine.
    local_addresses: Vec<IpAddr>,
}

/// Determines this node's peer name and listen address. Returns `None` if there are neither `names`
/// nor `peers.listen`.
///
/// If `names` is not empty, one of them is this node. The Kafka listener in `settings` then
/// defaults to the same address and host name. `last_address` is the address that this member's
/// name had before. `peer_addresses` are the last addresses of the other members.
///
/// # Errors
/// If the name or the address can't be determined. The message names the flag to add.
pub async fn locate_local_node(
    rt: &Runtime,
    settings: &mut NodeSettings,
    names: &[PeerName],
    last_address: Option<IpAddr>,
    peer_addresses: &[IpAddr],
) -> Result<Option<PeerAddress>, PeerAddressError> {
    let local_node = match (names, settings.peers_listen) {
        ([], None) => return Ok(None),
        ([], Some(listen)) => PeerAddress {
            name: match &settings.peers_advertise {
                Some(name) => name.clone(),
                None if listen.ip().is_unspecified() => {
                    return Err(format!(
                        "peers.listen is {listen}, which is every address, so the node needs an advertised \
                         one: add --advertise-peers HOST:PORT"
                    ).into());
                }
                None => PeerName::from_address(listen),
            },
            listen,
        },
        (names, listen) => {
            let resolved = resolve_all(rt, names, last_address, peer_addresses).await;
            let listen = listen.or_else(|| fallback_listen_address(settings, &resolved));
            select_peer_address(&resolved, listen, settings.peers_advertise.as_ref())?
        }
    };

    if !names.is_empty() {
        apply_kafka_listener_defaults(settings, &local_node);
    }
    Ok(Some(local_node))
}

/// The result of comparing a peer name with the address on which this node listens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameFit {
    /// The name resolves to this machine, and matches the listen address if there is one.
    Exact,
    /// The name resolves to the listen address, but has a different port.
    OtherPort,
    /// The name resolves to a different address of this machine.
    OtherAddress,
    /// The name resolves only to other machines, or not at all.
    OtherMachine,
}

/// Resolves `name` and compares it with `listen`. Falls back to `last_address` if the name doesn't
/// resolve.
pub async fn check_name_fit(
    rt: &Runtime,
    name: &PeerName,
    last_address: Option<IpAddr>,
    listen: Option<SocketAddr>,
) -> NameFit {
    ResolvedName::resolve(rt, name.clone(), last_address).await.fit(listen)
}

/// Whether a node with an empty data directory is itself in its `--join` list.
pub enum JoinListMatch {
    /// The node is in the list, with this name and listen address.
    Listed(PeerAddress),
    /// The node is not in the list. The text explains why no name matches.
    NotListed(String),
}

/// Searches `names` for this node, like [`locate_local_node`], but for a node with an empty data
/// directory, which need not be listed.
///
/// # Errors
/// If several names match, or the matching name has no usable address.
pub async fn find_in_join_list(
    rt: &Runtime,
    settings: &mut NodeSettings,
    names: &[PeerName],
) -> Result<JoinListMatch, PeerAddressError> {
    let resolved = resolve_all(rt, names, None, &[]).await;
    let matched =
        match_join_list(resolved, settings.peers_listen, settings.peers_advertise.as_ref())?;

    if let JoinListMatch::Listed(local_node) = &matched {
        apply_kafka_listener_defaults(settings, local_node);
    }
    Ok(matched)
}

/// Decides which of the resolved names is this node, if any. A name that also resolves to other
/// machines doesn't count, because each of them would form a cluster under that name.
fn match_join_list(
    mut resolved: Vec<ResolvedName>,
    listen: Option<SocketAddr>,
    advertise: Option<&PeerName>,
) -> Result<JoinListMatch, PeerAddressError> {
    // An advertised name is exempt if there are several initial members, because they verify with
    // each other that it reaches the right node.
    let is_advertised = |entry: &ResolvedName| resolved.len() > 1 && advertise == Some(&entry.name);
    let shared: Vec<ResolvedName> = resolved
        .iter()
        .filter(|entry| entry.is_shared() && !is_advertised(entry))
        .cloned()
        .collect();
    let is_shared = |entry: &ResolvedName| shared.iter().any(|other| other.name == entry.name);
    for entry in resolved.iter_mut().filter(|entry| is_shared(entry)) {
        entry.local_addresses.clear();
    }

    let is_candidate = |entry: &ResolvedName| match advertise {
        Some(name) => entry.name == *name,
        None => entry.fit(listen) == NameFit::Exact,
    };
    if resolved.iter().any(|entry| is_candidate(entry) && !is_shared(entry)) {
        return select_peer_address(&resolved, listen, advertise).map(JoinListMatch::Listed);
    }

    let reason = match shared.first() {
        Some(entry) => Some(format!(
            "{}, which is this machine and others, so it is no node's own name. List one name per initial node in --join",
            entry.describe()
        )),
        None => select_local_name(&resolved, listen, advertise).err(),
    };
    Ok(JoinListMatch::NotListed(reason.unwrap_or_else(|| no_local_name_error(&resolved))))
}

/// Determines the peer name and listen address of a joining node that is not in `--join`. If the
/// settings give no name, the node advertises the source address from which it reaches `member`.
/// The Kafka listener gets its defaults as in [`locate_local_node`].
///
/// # Errors
/// If there is no route to `member`, or the advertised name doesn't resolve to this machine.
pub async fn locate_unlisted_node(
    rt: &Runtime,
    settings: &mut NodeSettings,
    member: &PeerName,
) -> Result<PeerAddress, PeerAddressError> {
    let local_node = match (settings.peers_advertise.clone(), settings.peers_listen) {
        (Some(name), listen) => {
            let peer_addresses = resolve(rt, member).await.unwrap_or_default();
            let resolved =
                resolve_all(rt, std::slice::from_ref(&name), None, &peer_addresses).await;
            select_peer_address(&resolved, listen, Some(&name))?
        }
        (None, Some(listen)) if !listen.ip().is_unspecified() => {
            PeerAddress { name: PeerName::from_address(listen), listen }
        }
        (None, listen) => {
            let addresses = resolve(rt, member).await;
            let transient = |reason| {
                PeerAddressError::Transient(format!("waits for a route to {member}: {reason}"))
            };
            let source_ip = rt.source_address(addresses.map_err(transient)?[0]);
            let source_ip = source_ip.map_err(|error| transient(error.to_string()))?;

            let port = listen.map_or(DEFAULT_PEER_PORT, |listen| listen.port());
            let advertised = SocketAddr::new(source_ip, port);
            PeerAddress {
                name: PeerName::from_address(advertised),
                listen: listen.unwrap_or(advertised),
            }
        }
    };

    apply_kafka_listener_defaults(settings, &local_node);
    Ok(local_node)
}

/// Returns the default peer address of a single node, at which other nodes can join it. It has the
/// IP address of the first Kafka listener, and its advertised host if there is one. Returns `None`
/// if there is no usable address, or the port would bypass authentication.
pub fn default_peer_address(settings: &NodeSettings, cores: u16) -> Option<PeerAddress> {
    let listeners = settings.listeners().ok().filter(|_| settings.may_open_default_peer_port())?;
    let first = listeners.first()?;
    let wanted = SocketAddr::new(first.bind_address.ip(), DEFAULT_PEER_PORT);
    let listen = default_ports::find_peer_ports(settings, wanted, cores)?;

    let mut advertised = settings.kafka_advertise.iter();
    let host = if advertised.any(|address| address.host == first.advertised_host) {
        first.advertised_host.clone()
    } else {
        first.bind_address.ip().to_string()
    };

    Some(PeerAddress { name: HostPort::new(host, listen.port()).to_string().parse().ok()?, listen })
}

/// Returns the first Kafka listener's IP address with the peer port, for a member whose name
/// resolves to no local address that peers can reach. Some systems map the machine's name to
/// 127.0.1.1, while clients connect to another address.
fn fallback_listen_address(
    settings: &NodeSettings,
    resolved: &[ResolvedName],
) -> Option<SocketAddr> {
    let [ResolvedName { name, local_addresses, .. }] = resolved else {
        return None;
    };

    let is_loopback_only = !name.is_loopback() && local_addresses.iter().all(IpAddr::is_loopback);
    let first = settings.kafka_listen.first().filter(|_| is_loopback_only)?;
    let address = first.resolve().ok()?;
    (!address.ip().is_loopback()).then(|| SocketAddr::new(address.ip(), name.port))
}

/// Sets `kafka.listen` and `kafka.advertise` from the node's peer address and name, unless they are
/// already set.
fn apply_kafka_listener_defaults(settings: &mut NodeSettings, local_node: &PeerAddress) {
    if settings.kafka_listen.is_empty() {
        let host = local_node.listen.ip().to_string();
        settings.kafka_listen = vec![HostPort::new(host, DEFAULT_KAFKA_PORT)];
    }

    if let ([first, ..], []) = (&settings.kafka_listen[..], &settings.kafka_advertise[..]) {
        let mut advertised = first.clone();
        advertised.host = first.host_name().unwrap_or(&local_node.name.host).to_owned();
        settings.kafka_advertise = vec![advertised];
    }
}

/// Resolves all names concurrently, because each lookup may wait for an unresponsive name server.
/// The local addresses of each name are sorted by [`sort_by_preference`], using the routes to
/// `peer_addresses` and to the other names.
async fn resolve_all(
    rt: &Runtime,
    names: &[PeerName],
    last_address: Option<IpAddr>,
    peer_addresses: &[IpAddr],
) -> Vec<ResolvedName> {
    let find = async move |rt: &Runtime, name| ResolvedName::resolve(rt, name, last_address).await;
    let mut resolved = Task::for_each(rt, names.to_vec(), find).await;

    if resolved.iter().any(|entry| entry.local_addresses.len() > 1) {
        let named = resolved.iter().flat_map(|entry| entry.addresses.iter().flatten());
        let remote =
            named.chain(peer_addresses).copied().filter(|address| !rt.has_address(*address));
        let source_for = |to| rt.source_address(to).ok();
        let toward_peers: Vec<IpAddr> = remote.filter_map(source_for).collect();
        let toward_gateway = default_route::gateway().and_then(source_for);

        resolved.iter_mut().for_each(|entry| {
            sort_by_preference(&mut entry.local_addresses, &toward_peers, toward_gateway)
        });
    }

    resolved
}

/// Sorts local addresses, best first: those from which this machine reaches its peers, then the one
/// of the default route, then the rest. A machine's name may resolve to all of its addresses,
/// including that of a container bridge.
fn sort_by_preference(
    local_addresses: &mut [IpAddr],
    toward_peers: &[IpAddr],
    toward_gateway: Option<IpAddr>,
) {
    local_addresses.sort_by_key(|address| {
        if toward_peers.contains(address) {
            0
        } else {
            1 + u8::from(Some(*address) != toward_gateway)
        }
    });
}

/// Resolves a peer name to its addresses, in the order of [`normalize_lookup`].
///
/// # Errors
/// If the name doesn't resolve.
pub async fn resolve(rt: &Runtime, name: &PeerName) -> Result<Vec<IpAddr>, String> {
    normalize_lookup(look_up(rt, name).await)
}

/// Returns the unsorted result of a DNS lookup, which fails after [`RESOLVE_TIMEOUT`].
pub async fn look_up(rt: &Runtime, name: &PeerName) -> io::Result<Vec<IpAddr>> {
    let result = timeout(rt, RESOLVE_TIMEOUT, rt.resolve(&name.host)).await;
    result.unwrap_or_else(|_| Err(io::Error::other("no name server answers")))
}

impl ResolvedName {
    /// Resolves `name`. If that fails, assumes that the name still has `last_address`.
    async fn resolve(rt: &Runtime, name: PeerName, last_address: Option<IpAddr>) -> Self {
        let addresses = resolve(rt, &name).await;
        let addresses = addresses
            .or_else(|reason| last_address.map(|last_address| vec![last_address]).ok_or(reason));

        let local_addresses = addresses.iter().flatten().copied();
        Self {
            name,
            local_addresses: local_addresses.filter(|address| rt.has_address(*address)).collect(),
            addresses,
        }
    }

    /// Compares the name with the listen address. Without `listen`, any address of this machine is
    /// an exact fit.
    fn fit(&self, listen: Option<SocketAddr>) -> NameFit {
        let resolves_to = |address: IpAddr| {
            // Some systems map their own name to 127.0.1.1, while other machines resolve it to the
            // real address.
            let is_loopback_only =
                self.local_addresses.iter().all(IpAddr::is_loopback) && !address.is_loopback();
            address.is_unspecified() || self.local_addresses.contains(&address) || is_loopback_only
        };

        match listen {
            _ if self.local_addresses.is_empty() => NameFit::OtherMachine,
            Some(address) if !resolves_to(address.ip()) => NameFit::OtherAddress,
            Some(address) if address.port() != self.name.port => NameFit::OtherPort,
            _ => NameFit::Exact,
        }
    }

    /// Returns whether the name resolves both to this machine and to another one. Only addresses of
    /// the same family are compared, because one of the other family may reach this machine through
    /// address translation.
    fn is_shared(&self) -> bool {
        let addresses = self.addresses.iter().flatten().filter(|address| !address.is_loopback());
        let (local_addresses, remote): (Vec<&IpAddr>, Vec<_>) =
            addresses.partition(|a| self.local_addresses.contains(a));

        let has_remote_of_same_family =
            |local: &&IpAddr| remote.iter().any(|other| other.is_ipv4() == local.is_ipv4());
        local_addresses.iter().any(has_remote_of_same_family)
    }

    /// Formats the name with its addresses or its lookup error, for messages.
    fn describe(&self) -> String {
        let name = &self.name;
        match &self.addresses {
            Ok(addresses) => {
                let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
                format!("{name} is {}", addresses.join(" and "))
            }
            Err(reason) => format!("{name}: {reason}"),
        }
    }
}

/// Selects this node's name with [`select_local_name`], and derives the listen address from it
/// unless `listen` is given.
fn select_peer_address(
    resolved: &[ResolvedName],
    listen: Option<SocketAddr>,
    advertise: Option<&PeerName>,
) -> Result<PeerAddress, PeerAddressError> {
    let local_name = select_local_name(resolved, listen, advertise)?;
    let listen = match listen {
        Some(listen) => listen,
        None => SocketAddr::new(reachable_address(local_name, resolved)?, local_name.name.port),
    };

    Ok(PeerAddress { name: local_name.name.clone(), listen })
}

/// Selects this node's entry: the advertised name if there is one, or else the only name that
/// matches this machine and `listen`. Without `listen`, the default port breaks a tie.
fn select_local_name<'a>(
    resolved: &'a [ResolvedName],
    listen: Option<SocketAddr>,
    advertise: Option<&PeerName>,
) -> Result<&'a ResolvedName, String> {
    let names =
        format_peer_names(&resolved.iter().map(|entry| entry.name.clone()).collect::<Vec<_>>());
    if let Some(name) = advertise {
        let advertised = resolved.iter().find(|entry| entry.name == *name);
        return advertised.ok_or_else(|| {
            format!("peers.advertise is {name}, which is none of the nodes in --join {names}")
        });
    }

    let is_single = resolved.len() == 1;
    // A single name is this node's, even while it doesn't resolve.
    let candidates: Vec<&ResolvedName> =
        resolved.iter().filter(|entry| is_single || !entry.local_addresses.is_empty()).collect();
    let unique = |fits: &dyn Fn(&ResolvedName) -> bool| {
        let mut fitting = candidates.iter().copied().filter(|entry| fits(entry));
        fitting.next().filter(|_| fitting.next().is_none())
    };

    if let Some(listen) = listen {
        let is_other = |entry: &ResolvedName| entry.fit(Some(listen)) == NameFit::OtherAddress;
        let fits = |entry: &ResolvedName| {
            entry.name.port == listen.port() && (is_single || !is_other(entry))
        };
        let exactly = unique(&|entry| fits(entry) && entry.local_addresses.contains(&listen.ip()));
        return exactly.or_else(|| unique(&fits)).ok_or_else(|| {
            format!(
                "peers.listen is {listen}, and it is not clear which node of --join {names} that is: add \
                 --advertise-peers HOST:PORT with one of these names. A member may take a new name in that way"
            )
        });
    }

    let on_default_port = || unique(&|entry| entry.name.port == DEFAULT_PEER_PORT);
    unique(&|_| true).or_else(on_default_port).ok_or_else(|| match &candidates[..] {
        [] => no_local_name_error(resolved),
        [first, ..] => format!(
            "{} are all this machine: specify which one this node is, such as --listen-peers {}",
            format_peer_names(
                &candidates.iter().map(|entry| entry.name.clone()).collect::<Vec<_>>()
            ),
            SocketAddr::new(first.local_addresses[0], first.name.port)
        ),
    })
}

/// Returns the local address of `local_name` at which the other nodes can reach this one.
///
/// # Errors
/// If the name has no local address, or has only a loopback address although another name is not
/// local.
fn reachable_address(
    local_name: &ResolvedName,
    resolved: &[ResolvedName],
) -> Result<IpAddr, PeerAddressError> {
    let name = &local_name.name;
    let Some(address) = local_name.local_addresses.first() else {
        let reason = format!(
            "{name} does not resolve to an address of this machine ({}). If this persists, specify where to listen with \
             --listen-peers ADDRESS:{}. If this node has moved, give it its new name with --advertise-peers HOST:PORT",
            local_name.describe(),
            name.port
        );
        return Err(PeerAddressError::Transient(format!("waits for its own name: {reason}")));
    };

    // Some systems map their own name to 127.0.1.1, which remote nodes can't reach.
    let remote = resolved.iter().find(|other| other.local_addresses.is_empty());
    match remote {
        // The other name may be a misspelled name of this machine. Then the loopback address is
        // correct.
        Some(other) if address.is_loopback() && other.addresses.is_err() => Err(format!(
            "{}. Correct it in --join. If it is another machine, which cannot reach {address}, specify where to \
             listen with --listen-peers ADDRESS:{}",
            other.describe(),
            name.port
        ).into()),
        Some(other) if address.is_loopback() => Err(format!(
            "{name} is {address} on this machine, where {} cannot reach it: correct /etc/hosts, or specify \
             where to listen with --listen-peers ADDRESS:{}",
            other.name, name.port
        ).into()),
        _ => Ok(*address),
    }
}

/// Builds the error message for a list in which no name resolves to this machine.
fn no_local_name_error(resolved: &[ResolvedName]) -> String {
    let descriptions: Vec<String> = resolved.iter().map(ResolvedName::describe).collect();
    format!(
        "no name of this node resolves to this machine ({}): correct the names, or add --advertise-peers \
         HOST:PORT with this node's name and --listen-peers ADDRESS:PORT with an address of this machine",
        descriptions.join("; ")
    )
}

#[cfg(test)]
#[path = "peer_address_test.rs"]
mod tests;
