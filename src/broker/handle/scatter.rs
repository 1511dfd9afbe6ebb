//! Operations that ask every owning core once and put the answers in the order of the parts.

use corelog_base::{ColdSort, CoreId, Offset};

use crate::api::items::{EpochItem, OffsetItem, TrimItem};
use crate::api::{
    EpochFound, EpochPart, Isolation, OffsetFound, OffsetPart, OffsetQuery, PartitionKey,
    PartitionSize, ProducerInfo, TrimPart,
};
use crate::core::{ANSWER_MAX, led_elsewhere, peers, scatter, wait_for_permit};
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{Reply, Request};
use crate::{Broker, Error, Outcomes, Result};

impl Broker {
    /// Offsets by position or time, from the partitions' leaders.
    pub async fn list_offsets(&self, parts: Vec<OffsetPart>) -> Outcomes<OffsetFound> {
        let keyed = parts.into_iter().map(|part| {
            (part.key, move |group| OffsetItem {
                group,
                isolation: part.isolation,
                leader_epoch: part.leader_epoch,
                query: part.query,
            })
        });
        let replied = |reply| match reply {
            Reply::Offsets(outcomes) => outcomes,
            _ => unreachable!("an offsets request is answered by offsets"),
        };
        scatter(&self.0, keyed.collect(), Request::Offsets, replied).await
    }

    /// Where the records of a partition end, whichever node leads it.
    ///
    /// # Errors
    /// Those of [`Broker::list_offsets`]; `TimedOut` if the other node doesn't answer.
    pub async fn end(&self, key: PartitionKey) -> Result<Offset> {
        if let Some(leader) = led_elsewhere(&self.0, key) {
            let question = PeerRequest::EndOffset(leader.group);
            let asked = peers::call_node(&self.0, leader.node, leader.core, question, ANSWER_MAX);
            return match asked.await {
                Ok(PeerResponse::Offset(end)) => end,
                _ => Err(Error::TimedOut),
            };
        }
        let part = OffsetPart {
            key,
            leader_epoch: None,
            isolation: Isolation::Uncommitted,
            query: OffsetQuery::Latest,
        };
        let found = self.list_offsets(vec![part]).await.into_iter().next();
        found.unwrap_or(Err(Error::Stopping)).map(|end| end.offset)
    }

    /// Where leader epochs end (KIP-320).
    pub async fn epoch_ends(&self, parts: Vec<EpochPart>) -> Outcomes<EpochFound> {
        let keyed = parts.into_iter().map(|part| {
            (part.key, move |group| EpochItem {
                group,
                current: part.current,
                asked: part.asked,
            })
        });
        let replied = |reply| match reply {
            Reply::Epochs(outcomes) => outcomes,
            _ => unreachable!("an epochs request is answered by epochs"),
        };
        scatter(&self.0, keyed.collect(), Request::Epochs, replied).await
    }

    /// Moves log starts forward (DeleteRecords). Answers the new starts once they are committed.
    pub async fn trim(&self, parts: Vec<TrimPart>) -> Outcomes<Offset> {
        if let Err(error) = wait_for_permit(&self.0).await {
            return parts.iter().map(|_| Err(error.clone())).collect();
        }
        let keyed = parts.into_iter().map(|part| {
            (part.key, move |group| TrimItem {
                group,
                before: part.before,
            })
        });
        let replied = |reply| match reply {
            Reply::Trim(outcomes) => outcomes,
            _ => unreachable!("a trim request is answered by log starts"),
        };
        scatter(&self.0, keyed.collect(), Request::Trim, replied).await
    }

    /// The idempotent producers that partitions remember.
    pub async fn producers(&self, parts: Vec<PartitionKey>) -> Outcomes<Vec<ProducerInfo>> {
        let keyed = parts.into_iter().map(|key| (key, |group| group));
        let replied = |reply| match reply {
            Reply::Producers(outcomes) => outcomes,
            _ => unreachable!("a producers request is answered by producers"),
        };
        scatter(&self.0, keyed.collect(), Request::Producers, replied).await
    }

    /// The size of every partition on this broker.
    pub async fn sizes(&self) -> Result<Vec<PartitionSize>> {
        let mut all = Vec::new();
        for core in (0..self.0.cores).map(CoreId) {
            match self.0.ask_within(core, Request::Sizes, ANSWER_MAX).await? {
                Reply::Sizes(sizes) => all.extend(sizes),
                _ => unreachable!("a sizes request is answered by sizes"),
            }
        }
        all.cold_sort_by_key(|size| size.key);
        Ok(all)
    }
}
