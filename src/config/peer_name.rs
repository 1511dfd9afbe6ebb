//! The `HOST:PORT` names that identify nodes, and their resolution to IP addresses.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use crate::listeners::HostPort;

/// The prefix of every error message about a name that doesn't resolve.
pub const UNRESOLVED_PREFIX: &str = "the name does not resolve";

/// The `HOST:PORT` at which other nodes reach a node, as listed in `--join`. The host is
/// case-insensitive, and is stored in lower case.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PeerName {
    pub host: String,
    /// The peer port of core 0. Core `i` listens on `port + i`.
    pub port: u16,
}

impl PeerName {
    pub fn from_address(address: SocketAddr) -> Self {
        Self { host: address.ip().to_string(), port: address.port() }
    }

    /// Returns whether the host is `localhost` or a loopback address. No name is resolved.
    pub fn is_loopback(&self) -> bool {
        let address = self.host.parse::<IpAddr>();
        self.host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    }
}

impl FromStr for PeerName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let HostPort { host, port, .. } = HostPort::parse_connectable(text)?;
        Ok(Self { host, port })
    }
}

impl fmt::Display for PeerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Returns whether `host` needs a DNS lookup, so that its address may be unknown for a while or may
/// change.
pub fn needs_name_server(host: &str) -> bool {
    !matches!(host, "" | "*" | "localhost") && host.parse::<IpAddr>().is_err()
}

/// Resolves `host` with a blocking lookup, and returns the first address in the order of
/// [`normalize_lookup`].
///
/// # Errors
/// If the name doesn't resolve.
pub(crate) fn resolve_first_address(host: &str) -> Result<IpAddr, String> {
    let lookup = (host, 0).to_socket_addrs();
    normalize_lookup(lookup.map(|addresses| addresses.map(|address| address.ip()).collect()))
        .map(|addresses| addresses[0])
}

/// Removes the loopback addresses, unless there are no others. Some systems add 127.0.1.1 to a
/// machine's real addresses, but no node listens there.
pub fn prefer_non_loopback(mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    if addresses.iter().any(|address| !address.is_loopback()) {
        addresses.retain(|address| !address.is_loopback());
    }
    addresses
}

/// Sorts and deduplicates the result of a DNS lookup: IPv4 before IPv6, and loopback addresses
/// last. So all nodes use the same order, whatever order the name server returns.
///
/// # Errors
/// If the lookup has failed or has returned no address.
pub fn normalize_lookup(lookup: io::Result<Vec<IpAddr>>) -> Result<Vec<IpAddr>, String> {
    let mut addresses = lookup.map_err(|error| {
        let reason = error.to_string();
        let reason = reason.trim_start_matches("failed to lookup address information: ");
        format!("{UNRESOLVED_PREFIX}: {reason}")
    })?;

    addresses.sort_by_key(|address| (address.is_loopback(), address.is_ipv6(), *address));
    addresses.dedup();
    if addresses.is_empty() {
        Err(format!("{UNRESOLVED_PREFIX}: it has no address"))
    } else {
        Ok(addresses)
    }
}

/// The maximum number of names in `--join`. More would make the controller quorum too large.
const JOIN_NAMES_MAX: usize = 5;

/// Parses the value of `--join` into a sorted list.
///
/// # Errors
/// If the list is empty, malformed or too long, or has a duplicate.
pub fn parse_peer_names(text: &str) -> Result<Vec<PeerName>, String> {
    let parts = text.split(',').filter(|name| !name.trim().is_empty());
    let peers: Result<Vec<PeerName>, _> = parts.map(str::parse).collect();
    let malformed = || String::from("must be a list of HOST:PORT, such as a:9292,b:9292,c:9292");
    let mut peers = peers.map_err(|_| malformed())?;
    peers.sort();

    if peers.is_empty() {
        return Err(malformed());
    }
    if let Some(duplicate) = peers.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("names {} twice", duplicate[0]));
    }
    if peers.len() > JOIN_NAMES_MAX {
        let count = peers.len();
        return Err(format!(
            "names {count} nodes, and a cluster is formed by {JOIN_NAMES_MAX} at most. Give three \
             nodes the same list of their three names. Give each further node these three and its \
             own: it then joins their cluster"
        ));
    }

    Ok(peers)
}

/// Joins the names with commas, as `--join` takes them.
pub fn format_peer_names(names: &[PeerName]) -> String {
    let names: Vec<String> = names.iter().map(PeerName::to_string).collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_choose_the_same_address() {
        let check = |addresses: [&str; 4], expected: [&str; 3]| {
            let addresses = addresses.map(|text| SocketAddr::new(text.parse().unwrap(), 0));
            let sorted =
                normalize_lookup(Ok(addresses.iter().map(SocketAddr::ip).collect())).unwrap();
            assert_eq!(sorted, expected.map(|text| text.parse::<IpAddr>().unwrap()));
        };

        let expected = ["10.0.0.2", "10.0.0.10", "2001:db8::1"];
        check(["2001:db8::1", "10.0.0.10", "10.0.0.2", "10.0.0.2"], expected);
        check(["10.0.0.2", "10.0.0.10", "10.0.0.2", "2001:db8::1"], expected);

        let expected = ["2001:db8::1", "127.0.1.1", "::1"];
        check(["::1", "127.0.1.1", "::1", "2001:db8::1"], expected);

        assert!(normalize_lookup(Ok(Vec::new())).is_err());
    }

    #[test]
    fn a_name_that_does_not_resolve_is_called_so() {
        let error = io::Error::other("failed to lookup address information: Name not known");
        let reason = normalize_lookup(Err(error)).unwrap_err();
        assert_eq!(reason, "the name does not resolve: Name not known");
    }

    #[test]
    fn lists_are_the_same_in_any_order_and_case() {
        let parsed = parse_peer_names("B:9292, a:9292,[2001:DB8::1]:1,").unwrap();
        assert_eq!(format_peer_names(&parsed), "[2001:db8::1]:1,a:9292,b:9292");
        assert_eq!(parse_peer_names(&format_peer_names(&parsed)), Ok(parsed));

        for (text, expected) in [
            ("", "a list of HOST:PORT"),
            ("a:9292,b", "a list of HOST:PORT"),
            ("a:1,A:1", "names a:1 twice"),
            ("a:1,a:2,a:3,a:4,a:5,a:6", "by 5 at most"),
            ("a:1,a:2,a:3,a:4,a:5,a:6", "each further node these three and its own"),
        ] {
            let refused = parse_peer_names(text).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
