//! Reads this machine's names and addresses from the kernel, without DNS.

use std::collections::BTreeSet;
use std::fs::read_to_string;
use std::net::{IpAddr, Ipv6Addr};

/// The maximum number of local addresses to return. A machine may have thousands for the services
/// of its containers.
const ADDRESSES_MAX: usize = 16;

/// Returns this machine's host name, the loopback names, and up to `ADDRESSES_MAX` other local
/// addresses.
pub fn local_names() -> Vec<String> {
    let name = read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let names = [name.trim(), "localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let addresses = local_addresses();
    let addresses = addresses.iter().take(ADDRESSES_MAX).map(IpAddr::to_string);
    names.into_iter().chain(addresses).collect()
}

/// Returns this machine's addresses, except loopback and IPv6 link-local ones.
pub(super) fn local_addresses() -> BTreeSet<IpAddr> {
    let read = |path| read_to_string(path).unwrap_or_default();
    parse_local_addresses(&read("/proc/net/fib_trie"), &read("/proc/net/if_inet6"))
}

/// Extracts the local addresses, except loopback and IPv6 link-local ones.
///
/// `routes` is the text of `/proc/net/fib_trie`, where a line with an address is followed by a line
/// with its kind. `interfaces` is the text of `/proc/net/if_inet6`, where each line starts with a
/// hexadecimal address.
fn parse_local_addresses(routes: &str, interfaces: &str) -> BTreeSet<IpAddr> {
    let pairs = routes.lines().zip(routes.lines().skip(1));
    let local = pairs.filter(|(_, kind)| kind.trim() == "/32 host LOCAL");
    let v4 = local.filter_map(|(line, _)| line.split_whitespace().last()?.parse().ok());

    let v6 = interfaces.lines().filter_map(|line| {
        let bits = u128::from_str_radix(line.split_whitespace().next()?, 16).ok()?;
        Some(Ipv6Addr::from(bits)).filter(|address| !address.is_unicast_link_local())
    });

    v4.chain(v6.map(IpAddr::V6)).filter(|address: &IpAddr| !address.is_loopback()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_others_reach_count() {
        let routes = "  |-- 10.0.0.0\n     /24 link UNICAST\n  |-- 10.0.0.7\n     /32 host LOCAL\n  \
                      |-- 10.0.0.255\n     /32 link BROADCAST\n  |-- 127.0.0.1\n     /32 host LOCAL\n";
        let interfaces = "fe800000000000000000000000000001 02 40 20 80 eth0\n\
                          20010db8000000000000000000000007 02 40 00 80 eth0\n";
        let expected = ["10.0.0.7", "2001:db8::7"].map(|text| text.parse().unwrap());
        assert_eq!(parse_local_addresses(routes, interfaces), BTreeSet::from(expected));
    }
}
