//! Ports that nobody has chosen give way to the others. The native protocol and the peers take one port per core, and
//! their defaults are only 100 apart.

use std::net::SocketAddr;

use crate::config::{Native, Settings};

/// A range of ports moves up by this much at a time.
const STEP: u16 = 100;

/// So many ports in a row, from this address on.
type Range = (SocketAddr, u16);

/// Moves the native protocol's ports, if they are the default ones and would run into others of this node.
pub(crate) fn move_native(settings: &mut Settings, peers: SocketAddr, cores: u16) {
    let (Native::Beside, Ok(Some(native))) = (settings.native, settings.native_listen()) else {
        return;
    };
    let mut taken = single_ports(settings);
    taken.push((peers, cores));
    if let Some(free) = first_free((native, cores), &taken).filter(|free| *free != native) {
        tracing::info!(
            "the native protocol listens on {free}: from {native} on, too few ports are free for {cores} cores"
        );
        settings.native = Native::At(free);
    }
}

/// Where a single node listens for peers if nobody has said so. Its clients may count on the native ports.
pub(crate) fn for_peers(settings: &Settings, wanted: SocketAddr, cores: u16) -> Option<SocketAddr> {
    let mut taken = single_ports(settings);
    taken.extend(settings.native_listen().ok()?.map(|native| (native, cores)));
    first_free((wanted, cores), &taken)
}

fn single_ports(settings: &Settings) -> Vec<Range> {
    let kafka = settings.listeners().into_iter().flatten().map(|one| one.at);
    kafka
        .chain([settings.http_listen])
        .chain(settings.metrics_listen)
        .map(|at| (at, 1))
        .collect()
}

fn first_free((mut first, count): Range, taken: &[Range]) -> Option<SocketAddr> {
    while taken.iter().any(|other| overlap((first, count), *other)) {
        first.set_port(first.port().checked_add(STEP)?);
    }
    Some(first)
}

fn overlap(one: Range, other: Range) -> bool {
    let ends_before = |(a, count): Range, (b, _): Range| {
        u32::from(a.port()) + u32::from(count) <= u32::from(b.port())
    };
    let a = one.0.ip();
    let b = other.0.ip();
    let same_host = a == b || a.is_unspecified() || b.is_unspecified();
    same_host && !ends_before(one, other) && !ends_before(other, one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_ports_give_way_to_each_other_and_chosen_ones_stay() {
        let native = |chosen: Option<&str>, peers: &str, cores| {
            let mut settings = Settings::default();
            chosen.inspect(|at| settings.set("native.listen", at).unwrap());
            move_native(&mut settings, peers.parse().unwrap(), cores);
            settings.native_listen().unwrap().unwrap().port()
        };
        assert_eq!(native(None, "0.0.0.0:9292", 100), 9192);
        assert_eq!(native(None, "0.0.0.0:9292", 101), 9492);
        assert_eq!(native(None, "127.0.0.1:9292", 192), 9692, "behind HTTP");
        assert_eq!(native(None, "10.0.0.1:9292", 192), 9192);
        assert_eq!(native(Some("127.0.0.1:9192"), "0.0.0.0:9292", 101), 9192);
        let wanted = "127.0.0.1:9292".parse().unwrap();
        let peers = |cores| for_peers(&Settings::default(), wanted, cores).map(|at| at.port());
        assert_eq!([100, 101].map(peers), [Some(9292), Some(9392)]);
    }
}
