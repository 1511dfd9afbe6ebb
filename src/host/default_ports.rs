//! Moves default port ranges so that they don't overlap with other listeners. The native protocol
//! and the peer listener each take one port per core, and their defaults are only 100 apart.

use std::net::SocketAddr;

use corelog_config::{NativeListen, NodeSettings};

/// The distance by which a conflicting port range is moved up in each attempt.
const PORT_STEP: u16 = 100;

/// A range of consecutive ports on one IP address.
#[derive(Clone, Copy)]
struct PortRange {
    first: SocketAddr,
    count: u16,
}

impl PortRange {
    fn new(first: SocketAddr, count: u16) -> Self {
        Self { first, count }
    }

    /// Returns whether the ranges share a port, on the same IP address or through a wildcard.
    fn overlaps(self, other: Self) -> bool {
        let ip = self.first.ip();
        let other_ip = other.first.ip();
        let same_host = ip == other_ip || ip.is_unspecified() || other_ip.is_unspecified();
        same_host && !self.ends_before(other) && !other.ends_before(self)
    }

    fn ends_before(self, other: Self) -> bool {
        u32::from(self.first.port()) + u32::from(self.count) <= u32::from(other.first.port())
    }
}

/// Moves the ports of the native protocol up, if they are the default ones and would overlap with
/// another listener of this node.
pub fn adjust_native_ports(settings: &mut NodeSettings, peers: SocketAddr, cores: u16) {
    let (NativeListen::Default, Ok(Some(native))) = (settings.native, settings.native_listen())
    else {
        return;
    };

    let mut taken = single_ports(settings);
    taken.push(PortRange::new(peers, cores));
    if let Some(free) =
        first_free(PortRange::new(native, cores), &taken).filter(|free| *free != native)
    {
        tracing::info!(
            "the native protocol listens on {free}: from {native} on, too few ports are free for {cores} cores"
        );
        settings.native = NativeListen::Address(free);
    }
}

/// Returns the first address, from `wanted` up, at which the default peer ports of a single node
/// overlap with no other listener. The native ports stay where they are, because clients may depend
/// on them.
pub(crate) fn find_peer_ports(
    settings: &NodeSettings,
    wanted: SocketAddr,
    cores: u16,
) -> Option<SocketAddr> {
    let mut taken = single_ports(settings);
    taken.extend(settings.native_listen().ok()?.map(|native| PortRange::new(native, cores)));
    first_free(PortRange::new(wanted, cores), &taken)
}

/// Returns the ports of the listeners that need only one: Kafka, HTTP, metrics and the registry.
fn single_ports(settings: &NodeSettings) -> Vec<PortRange> {
    let kafka = settings.listeners().into_iter().flatten().map(|listener| listener.bind_address);
    kafka
        .chain([settings.http_listen])
        .chain(settings.metrics_listen)
        .chain(settings.registry_listen)
        .map(|address| PortRange::new(address, 1))
        .collect()
}

/// Moves `range` up in steps until it overlaps with none of `taken`, and returns its first address.
/// Returns `None` if the port numbers run out.
fn first_free(mut range: PortRange, taken: &[PortRange]) -> Option<SocketAddr> {
    while taken.iter().any(|other| range.overlaps(*other)) {
        range.first.set_port(range.first.port().checked_add(PORT_STEP)?);
    }
    Some(range.first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_ports_give_way_to_each_other_and_chosen_ones_stay() {
        let native = |chosen: Option<&str>, peers: &str, cores| {
            let mut settings = NodeSettings::default();
            chosen.inspect(|address| settings.set("native.listen", address).unwrap());
            adjust_native_ports(&mut settings, peers.parse().unwrap(), cores);
            settings.native_listen().unwrap().unwrap().port()
        };

        assert_eq!(native(None, "0.0.0.0:9292", 100), 9192);
        assert_eq!(native(None, "0.0.0.0:9292", 101), 9492);
        assert_eq!(native(None, "127.0.0.1:9292", 192), 9692, "behind HTTP");
        assert_eq!(native(None, "10.0.0.1:9292", 192), 9192);
        assert_eq!(native(Some("127.0.0.1:9192"), "0.0.0.0:9292", 101), 9192);

        let wanted = "127.0.0.1:9292".parse().unwrap();
        let peers = |cores| {
            find_peer_ports(&NodeSettings::default(), wanted, cores).map(|address| address.port())
        };
        assert_eq!([100, 101].map(peers), [Some(9292), Some(9392)]);
    }
}
