//! Lists of groups and of transactions, and whether they are complete.
//!
//! A broker lists what is in those partitions of an internal topic that it leads. So while a partition elects, its
//! groups or transactions are in no broker's list, and no broker says that something is missing.

use std::time::Duration;

use corelog_base::{LeaderEpoch, NodeId};
use corelog_client::{Client, Error, TopicFilter};
use tokio::time::{Instant, sleep};

use super::common::{Failure, LEADERS_WAIT, despite_offline};

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What is listed, and the topic of its coordinators.
#[derive(Clone, Copy)]
pub(super) struct Listed {
    what: &'static str,
    topic: &'static str,
}

pub(super) const GROUPS: Listed = Listed {
    what: "groups",
    topic: "__consumer_offsets",
};
pub(super) const TRANSACTIONS: Listed = Listed {
    what: "transactions",
    topic: "__transaction_state",
};

impl Listed {
    /// Asks for the list, and again while leaders change. Beside the last answer comes why it may lack something.
    pub(super) async fn ask<T>(
        self,
        client: &Client,
        list: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<(T, Result<(), Failure>), Error> {
        let mut until = None;
        loop {
            let before = self.leaders(client).await?;
            let listed = list().await?;
            let after = self.leaders(client).await?;
            let unled = after.iter().enumerate();
            let unled = unled.filter(|(at, now)| now.is_none() || before.get(*at) != Some(now));
            let unled: Vec<String> = unled
                .map(|(at, _)| format!("{}-{at}", self.topic))
                .collect();
            if unled.is_empty() {
                return Ok((listed, Ok(())));
            }
            // From the first answer on, which may itself have waited for a broker that hangs.
            if Instant::now() > *until.get_or_insert_with(|| Instant::now() + LEADERS_WAIT) {
                let lack = format!("{} may be missing", self.what);
                return Ok((listed, despite_offline(&lack, &unled)));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// By partition; none where no broker leads that can be asked. Empty before the topic is made.
    async fn leaders(self, client: &Client) -> Result<Vec<Option<(NodeId, LeaderEpoch)>>, Error> {
        let metadata = client.metadata(TopicFilter::Named(&[self.topic])).await?;
        let topics = metadata.topics.values();
        let partitions = topics.flat_map(|topic| topic.partitions.values());
        let leaders = partitions.map(|partition| {
            let leader = partition.leader?;
            let is_there = metadata.brokers.contains_key(&leader);
            is_there.then_some((leader, partition.leader_epoch))
        });
        Ok(leaders.collect())
    }
}
