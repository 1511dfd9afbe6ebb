//! The ends of transactions, written into their partitions, and where they stand there.

use crate::api::items::StandingItem;
use crate::api::{MarkerPart, Standing, StandingPart};
use crate::core::{scatter, write_markers};
use crate::step::message::{Reply, Request};
use crate::{Broker, Outcomes};

impl Broker {
    /// Writes markers. Each is answered once it is committed, or refused: `ProducerFenced` by a
    /// newer epoch of the producer, `CoordinatorFenced` by a newer leader of the coordinator. The
    /// same marker may be written again.
    pub async fn write_markers(&self, parts: Vec<MarkerPart>) -> Outcomes<()> {
        write_markers(&self.0, parts).await
    }

    /// Where transactions stand at the partitions' leaders.
    pub async fn standings(&self, parts: Vec<StandingPart>) -> Outcomes<Standing> {
        let keyed = parts.into_iter().map(|part| {
            (part.key, move |group| StandingItem {
                group,
                producer: part.producer,
                epoch: part.epoch,
            })
        });
        let replied = |reply| match reply {
            Reply::Standings(outcomes) => outcomes,
            _ => unreachable!("a standings request is answered by standings"),
        };
        scatter(&self.0, keyed.collect(), Request::Standings, replied).await
    }
}
