//! Determines which endpoint serves interactive queries for which partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::group::StreamsGroup;
use super::{EndpointPartitions, StreamsTask};
use crate::TopicCatalog;

impl StreamsGroup {
    /// Returns the active and standby partitions of each member that has an endpoint.
    pub(super) fn endpoints(&self, topics: &dyn TopicCatalog) -> Vec<EndpointPartitions> {
        let members = self.common.members.values().filter_map(|member| {
            let assigned = &member.current.assigned;
            Some(EndpointPartitions {
                endpoint: member.metadata.endpoint.clone()?,
                active: self.input_partitions(&assigned.active, topics),
                standby: self.input_partitions(&(&assigned.standby | &assigned.warmup), topics),
            })
        });
        members.collect()
    }

    /// Returns the existing partitions that these tasks read, by topic name.
    fn input_partitions(
        &self,
        tasks: &BTreeSet<StreamsTask>,
        topics: &dyn TopicCatalog,
    ) -> BTreeMap<String, Vec<i32>> {
        let mut by_topic: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (id, partition) in tasks {
            let inputs = self
                .subtopologies()
                .iter()
                .filter(|subtopology| subtopology.id == *id)
                .flat_map(|subtopology| subtopology.inputs());
            for name in inputs {
                let count = topics.by_name(name).map_or(0, |(_, count)| count);
                if u32::try_from(*partition).is_ok_and(|partition| partition < count) {
                    by_topic.entry(name.clone()).or_default().push(*partition);
                }
            }
        }

        by_topic
    }
}
