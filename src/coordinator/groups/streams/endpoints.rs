//! Determines which endpoint serves interactive queries for which partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::group::Streams;
use super::{EndpointPartitions, Task};
use crate::Topics;

impl Streams {
    /// Returns the active and standby partitions of each member that has an endpoint.
    pub(super) fn endpoints(&self, topics: &dyn Topics) -> Vec<EndpointPartitions> {
        let members = self.members.values().filter_map(|member| {
            let assigned = &member.standing.assigned;
            Some(EndpointPartitions {
                endpoint: member.wishes.endpoint.clone()?,
                active: self.inputs_of(&assigned.active, topics),
                standby: self.inputs_of(&(&assigned.standby | &assigned.warmup), topics),
            })
        });
        members.collect()
    }

    /// Returns the existing partitions that these tasks read, by topic name.
    fn inputs_of/*>input_partitions*/(&self, tasks: &BTreeSet<Task>, topics: &dyn Topics) -> BTreeMap<String, Vec<i32>> {
        let mut by_topic: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        let subtopologies = || self.topology.iter().flat_map(|topology| &topology.parts);
        for (id, partition) in tasks {
            for name in subtopologies()
                .filter(|subtopology| subtopology.id == *id)
                .flat_map(|subtopology| subtopology.inputs())
            {
                let count = topics.named(name).map_or(0, |(_, count)| count);
                if u32::try_from(*partition).is_ok_and(|partition| partition < count) {
                    by_topic.entry(name.clone()).or_default().push(*partition);
                }
            }
        }
        by_topic
    }
}
