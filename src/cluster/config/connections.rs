//! How many connections one address or one user may have to a node.

use core::net::IpAddr;
use std::collections::BTreeMap;

use super::types::elements;

/// Per node, over all its listeners for clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectionLimits {
    pub(crate) per_address: u32,
    pub(crate) overrides: BTreeMap<IpAddr, u32>,
    pub per_user: u32,
}

impl ConnectionLimits {
    pub const PER_ADDRESS: &str = "max.connections.per.ip";
    pub const OVERRIDES: &str = "max.connections.per.ip.overrides";
    pub const PER_USER: &str = "corelog.max.connections.per.user";

    pub fn of_address(&self, address: IpAddr) -> u32 {
        let own = self.overrides.get(&address.to_canonical());
        own.copied().unwrap_or(self.per_address)
    }

    /// For loopback the node's `own` list wins, so that an administrator can undo a limit that shuts everybody out.
    pub(crate) fn overrides(effective: &str, own: Option<&str>) -> BTreeMap<IpAddr, u32> {
        let mut all = Self::parse_overrides(effective).unwrap_or_default();
        let own = own.and_then(Self::parse_overrides).into_iter().flatten();
        all.extend(own.filter(|(address, _)| address.is_loopback()));
        all
    }

    /// Of a list such as `10.0.0.7:200,[::1]:50`. The brackets are optional.
    pub(crate) fn parse_overrides(list: &str) -> Option<BTreeMap<IpAddr, u32>> {
        let pair = |element: &str| {
            let (address, count) = element.rsplit_once(':')?;
            let address: IpAddr = address.trim().trim_matches(['[', ']']).parse().ok()?;
            Some((address.to_canonical(), count.trim().parse().ok()?))
        };
        elements(list).map(pair).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_list_wins_only_for_loopback() {
        let found = ConnectionLimits::overrides(
            "127.0.0.1:0,10.0.0.1:0",
            Some("127.0.0.1:9,10.0.0.1:9,10.0.0.2:9"),
        );
        assert_eq!(
            Some(found),
            ConnectionLimits::parse_overrides("127.0.0.1:9,10.0.0.1:0")
        );
    }
}
