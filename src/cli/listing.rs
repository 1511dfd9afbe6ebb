//! The list of all groups, and whether it is whole.
//!
//! A broker lists the groups of those partitions of `__consumer_offsets` that it leads. So while a partition elects,
//! its groups are in no broker's list, and no broker says that something is missing.

use std::time::Duration;

use corelog_base::{LeaderEpoch, NodeId};
use corelog_client::{Broker, Client, Error, ListedGroup, TopicFilter};
use tokio::time::{Instant, sleep};

use super::common::{EXIT_PARTIAL, Failure, LEADERS_WAIT, outcomes};
use super::health::first_named;

const OFFSETS: &str = "__consumer_offsets";
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub(super) struct Listing {
    pub(super) groups: Vec<ListedGroup>,
    /// Brokers that could not be asked.
    failed: Vec<(Broker, Error)>,
    /// Partitions that had no leader, or got another one while the brokers were asked.
    unled: Vec<String>,
}

impl Listing {
    /// Asks all brokers, and again while leaders change.
    pub(super) async fn of(client: &Client) -> Result<Self, Error> {
        let mut until = None;
        loop {
            let before = leaders(client).await?;
            let (groups, failed) = client.list_known_groups().await?;
            let after = leaders(client).await?;
            let unled = after.iter().enumerate();
            let unled = unled.filter(|(at, now)| now.is_none() || before.get(*at) != Some(now));
            let unled: Vec<String> = unled.map(|(at, _)| format!("{OFFSETS}-{at}")).collect();
            // From the first answer on, which may itself have waited for a broker that hangs.
            let until = *until.get_or_insert_with(|| Instant::now() + LEADERS_WAIT);
            if unled.is_empty() || !failed.is_empty() || Instant::now() > until {
                return Ok(Self {
                    groups,
                    failed,
                    unled,
                });
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Fails if groups may be missing, and says why.
    pub(super) fn check_whole(self, client: &Client) -> Result<(), Failure> {
        let brokers = client.known().brokers.len();
        let answered = brokers.saturating_sub(self.failed.len());
        let failed = self.failed.into_iter().map(|(broker, error)| {
            let name = format!("broker {} at {}", broker.node, broker.address());
            (name, error)
        });
        outcomes(answered, &failed.collect::<Vec<_>>(), "list the groups of")?;
        if self.unled.is_empty() {
            return Ok(());
        }
        let unled = first_named(&self.unled, 0);
        Err(Failure {
            code: EXIT_PARTIAL,
            message: format!("groups may be missing: nobody leads {unled}"),
            hint: Some("'corelog cluster health' says which nodes can't be reached.".to_owned()),
        })
    }
}

/// By partition; none where no broker leads that can be asked. Empty before the first group is made.
async fn leaders(client: &Client) -> Result<Vec<Option<(NodeId, LeaderEpoch)>>, Error> {
    let metadata = client.metadata(TopicFilter::Named(&[OFFSETS])).await?;
    let topics = metadata.topics.values();
    let partitions = topics.flat_map(|topic| topic.partitions.values());
    let leaders = partitions.map(|partition| {
        let leader = partition.leader?;
        let is_there = metadata.brokers.contains_key(&leader);
        is_there.then_some((leader, partition.leader_epoch))
    });
    Ok(leaders.collect())
}
