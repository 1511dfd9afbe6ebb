//! The names and addresses of this machine, as its kernel tells them. No name server is asked.

use std::collections::BTreeSet;
use std::fs::read_to_string;
use std::net::{IpAddr, Ipv6Addr};

/// A machine may have thousands of addresses for services of its containers.
const ADDRESSES_MAX: usize = 16;

pub(crate) fn own_names() -> Vec<String> {
    let read = |path| read_to_string(path).unwrap_or_default();
    let name = read("/proc/sys/kernel/hostname");
    let names = [name.trim(), "localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let addresses = addresses(&read("/proc/net/fib_trie"), &read("/proc/net/if_inet6"));
    let addresses = addresses.iter().take(ADDRESSES_MAX).map(IpAddr::to_string);
    names.into_iter().chain(addresses).collect()
}

/// In `routes`, a line with an address is followed by its kind. A line of `interfaces` starts with an address in hex.
fn addresses(routes: &str, interfaces: &str) -> BTreeSet<IpAddr> {
    let pairs = routes.lines().zip(routes.lines().skip(1));
    let local = pairs.filter(|(_, kind)| kind.trim() == "/32 host LOCAL");
    let v4 = local.filter_map(|(line, _)| line.split_whitespace().last()?.parse().ok());
    let v6 = interfaces.lines().filter_map(|line| {
        let bits = u128::from_str_radix(line.split_whitespace().next()?, 16).ok()?;
        Some(Ipv6Addr::from(bits)).filter(|address| !address.is_unicast_link_local())
    });
    let all = v4.chain(v6.map(IpAddr::V6));
    all.filter(|address: &IpAddr| !address.is_loopback())
        .collect()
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
        assert_eq!(addresses(routes, interfaces), BTreeSet::from(expected));
    }
}
