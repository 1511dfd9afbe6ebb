//! The name by which other nodes know a node.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use crate::config::listeners::HostPort;

/// How each reason starts for which a name leads nowhere.
pub(crate) const UNRESOLVED: &str = "the name does not resolve";

/// `HOST:PORT`, as `--join` lists it. Case does not matter, so all is in lower case.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PeerName {
    pub(crate) host: String,
    /// Where core 0 listens for peers; core `i` does at `port + i`.
    pub(crate) port: u16,
}

impl PeerName {
    pub(crate) fn of(address: SocketAddr) -> Self {
        Self {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }

    /// Whether it says itself that only this machine is meant.
    pub(crate) fn is_loopback(&self) -> bool {
        let address = self.host.parse::<IpAddr>();
        self.host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    }
}

impl FromStr for PeerName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let HostPort { host, port, .. } = HostPort::reachable(text)?;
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

/// Whether the address of this host may be unknown for a while, or change.
pub(crate) fn needs_name_server(host: &str) -> bool {
    !matches!(host, "" | "*" | "localhost") && host.parse::<IpAddr>().is_err()
}

/// Asks the name server, and blocks until it answers; see [`in_order`].
///
/// # Errors
/// Why the name has no address.
pub(crate) fn first_address(host: &str) -> Result<IpAddr, String> {
    let found = (host, 0).to_socket_addrs();
    in_order(found.map(|all| all.map(|address| address.ip()).collect())).map(|all| all[0])
}

/// Some systems add 127.0.1.1 to a machine's real addresses. No node listens there.
pub(crate) fn for_others(mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    if addresses.iter().any(|address| !address.is_loopback()) {
        addresses.retain(|address| !address.is_loopback());
    }
    addresses
}

/// Where a name leads, each address once. Nodes of version 0.1 listen on the first one, and look for others only
/// there. So the order is the same for all, whatever a name server makes of it; addresses that only one
/// machine reaches come last.
///
/// # Errors
/// Why there is none.
pub(crate) fn in_order(found: io::Result<Vec<IpAddr>>) -> Result<Vec<IpAddr>, String> {
    let mut addresses = found.map_err(|error| {
        let why = error.to_string();
        let why = why.trim_start_matches("failed to lookup address information: ");
        format!("{UNRESOLVED}: {why}")
    })?;

    addresses.sort_by_key(|address| (address.is_loopback(), address.is_ipv6(), *address));
    addresses.dedup();
    if addresses.is_empty() {
        Err(format!("{UNRESOLVED}: it has no address"))
    } else {
        Ok(addresses)
    }
}

/// More nodes would decide about the metadata than are good for it.
const NAMES_MAX: usize = 5;

/// What `--join` lists: sorted, each once.
pub(crate) fn names(text: &str) -> Result<Vec<PeerName>, String> {
    let all = text.split(',').filter(|name| !name.trim().is_empty());
    let all: Result<Vec<PeerName>, _> = all.map(str::parse).collect();
    let wrong = || String::from("is a list of HOST:PORT, such as a:9292,b:9292,c:9292");
    let mut all = all.map_err(|_| wrong())?;
    all.sort();
    if all.is_empty() {
        return Err(wrong());
    }
    if let Some(twice) = all.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("names {} twice", twice[0]));
    }
    if all.len() > NAMES_MAX {
        let count = all.len();
        return Err(format!(
            "names {count} nodes, and a cluster is formed by {NAMES_MAX} at most"
        ));
    }
    Ok(all)
}

/// As people write them.
pub(crate) fn list(names: &[PeerName]) -> String {
    let names: Vec<String> = names.iter().map(PeerName::to_string).collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_choose_the_same_address() {
        let check = |all: [&str; 4], expected: [&str; 3]| {
            let all = all.map(|text| SocketAddr::new(text.parse().unwrap(), 0));
            let found = in_order(Ok(all.iter().map(SocketAddr::ip).collect())).unwrap();
            assert_eq!(found, expected.map(|text| text.parse::<IpAddr>().unwrap()));
        };
        let expected = ["10.0.0.2", "10.0.0.10", "2001:db8::1"];
        check(
            ["2001:db8::1", "10.0.0.10", "10.0.0.2", "10.0.0.2"],
            expected,
        );
        check(
            ["10.0.0.2", "10.0.0.10", "10.0.0.2", "2001:db8::1"],
            expected,
        );
        let expected = ["2001:db8::1", "127.0.1.1", "::1"];
        check(["::1", "127.0.1.1", "::1", "2001:db8::1"], expected);
        assert!(in_order(Ok(Vec::new())).is_err());
    }

    #[test]
    fn a_name_that_does_not_resolve_is_called_so() {
        let error = io::Error::other("failed to lookup address information: Name not known");
        let why = in_order(Err(error)).unwrap_err();
        assert_eq!(why, "the name does not resolve: Name not known");
    }

    #[test]
    fn lists_are_the_same_in_any_order_and_case() {
        let one = names("B:9292, a:9292,[2001:DB8::1]:1,").unwrap();
        assert_eq!(list(&one), "[2001:db8::1]:1,a:9292,b:9292");
        assert_eq!(names(&list(&one)), Ok(one));
        for (text, says) in [
            ("", "a list of HOST:PORT"),
            ("a:9292,b", "a list of HOST:PORT"),
            ("a:1,A:1", "names a:1 twice"),
            ("a:1,a:2,a:3,a:4,a:5,a:6", "by 5 at most"),
        ] {
            let refused = names(text).unwrap_err();
            assert!(refused.contains(says), "{refused}");
        }
    }
}
