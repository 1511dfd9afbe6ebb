//! Finds the gateway of this machine's default route. The route helps to choose among local
//! addresses, because it never goes through a container bridge.

use std::net::{IpAddr, Ipv4Addr};

/// Returns the gateway of the default IPv4 route, if there is one.
pub(crate) fn gateway() -> Option<IpAddr> {
    parse_gateway(&std::fs::read_to_string("/proc/net/route").ok()?)
}

/// Finds the default gateway in the text of `/proc/net/route`. Each line starts with the interface,
/// the destination and the gateway. Addresses are hexadecimal, in native byte order.
fn parse_gateway(table: &str) -> Option<IpAddr> {
    table.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let mut next_address = || u32::from_str_radix(fields.next()?, 16).ok();
        let destination = next_address()?;
        let gateway = next_address()?;
        (destination == 0 && gateway != 0).then(|| Ipv4Addr::from(gateway.to_ne_bytes()).into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_route_counts() {
        let word = |bytes| u32::from_ne_bytes(bytes);
        let bridge = format!("podman0\t{:08X}\t00000000\t0001\n", word([10, 8, 0, 0]));
        let default = format!("eth0\t00000000\t{:08X}\t0003\n", word([10, 77, 0, 1]));
        let table = format!("Iface\tDestination\tGateway\tFlags\n{bridge}");

        assert_eq!(parse_gateway(&table), None);
        assert_eq!(parse_gateway(&(table + &default)), Some([10, 77, 0, 1].into()));
    }
}
