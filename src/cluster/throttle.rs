//! How fast replicas may catch up: Kafka's throttles of replication, as far as the metadata says them.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_base::{CollectTree, NodeId, PartitionIndex};

/// Which replicas of a topic a rate holds for: `leader.replication.throttled.replicas` and that of followers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Throttled(Option<Arc<BTreeSet<(u32, u32)>>>);

impl Throttled {
    /// A list of `partition:broker`. Where none is named, the rate holds for all.
    pub(crate) fn parse(text: &str) -> Self {
        let pair = |element: &str| {
            let (partition, node) = element.trim().split_once(':')?;
            Some((partition.parse().ok()?, node.parse().ok()?))
        };
        let named: BTreeSet<_> = text.split(',').filter_map(pair).collect_tree();
        Self((!named.is_empty()).then(|| Arc::new(named)))
    }

    pub fn has(&self, partition: PartitionIndex, node: NodeId) -> bool {
        let pair = (partition.0.unsigned_abs(), node.0.unsigned_abs());
        self.0.as_ref().is_none_or(|named| named.contains(&pair))
    }
}

/// The largest number means no limit.
pub(crate) fn bytes(rate: i64) -> Option<u64> {
    u64::try_from(rate).ok().filter(|_| rate != i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{apply, cluster};
    use crate::{ConfigScope, ConfigsChanged, Record};

    #[test]
    fn a_rate_holds_for_the_replicas_that_are_named() {
        let check = |text: &str, expected: [bool; 3]| {
            let throttled = Throttled::parse(text);
            let has = |(partition, node)| throttled.has(PartitionIndex(partition), NodeId(node));
            assert_eq!([(0, 1), (0, 2), (7, 1)].map(has), expected, "{text:?}");
        };
        check("", [true; 3]);
        check("*", [true; 3]);
        check("0:1, 7:1", [true, false, true]);
        check("9:9", [false; 3]);
    }

    #[test]
    fn each_node_may_have_a_rate_of_its_own() {
        let mut image = cluster(3);
        let set = |scope, rate: &str| {
            let name = "follower.replication.throttled.rate".to_owned();
            let changes = [(name, Some(rate.to_owned()))].into();
            Record::ConfigsChanged(ConfigsChanged { scope, changes })
        };
        assert_eq!(image.follower_rate(NodeId(1)), None);
        let all = set(ConfigScope::Brokers, "900");
        let _ = apply(
            &mut image,
            &[all, set(ConfigScope::Broker(NodeId(1)), "70")],
        );
        let rates = [0, 1, 2].map(|node| image.follower_rate(NodeId(node)));
        assert_eq!(rates, [Some(900), Some(70), Some(900)]);
    }
}
