//! Finds the first offset of each partition that was assigned. A partition that fails doesn't hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{ColdSort, Offset};
use corelog_wire::kafka::ErrorCode;
use tokio::time::sleep;

use super::heartbeats::is_out;
use super::session::Session;
use crate::client::Wanted;
use crate::cluster::Followed;
use crate::consumer::{Progress, concurrently};
use crate::group_offsets::Part;
use crate::membership::{Claim, Stage, Ticket};
use crate::topics::Topic;
use crate::{Error, Kind, Position};

/// How often an offset is asked for while an open transaction has it. The transaction's timeout bounds the wait.
const UNSTABLE_PAUSE: Duration = Duration::from_millis(100);

/// One try at all partitions that need a start.
struct Round<'a> {
    session: &'a Session,
    topics: BTreeMap<Arc<str>, (Followed, Arc<Topic>)>,
    failures: Vec<Error>,
}

impl Session {
    pub(super) async fn start_partitions(&self) -> Infallible {
        loop {
            self.shared
                .until(|m| m.claims.values().any(Claim::needs_start))
                .await;
            match self.client.retrying(|| Round::new(self).run()).await {
                // The coordinator revokes the partitions of a deleted topic.
                Err(error) if !error.is_unknown_topic() => self.report(error).await,
                _ if self
                    .shared
                    .read(|m| m.claims.values().any(Claim::needs_start)) =>
                {
                    sleep(UNSTABLE_PAUSE).await
                }
                _ => {}
            }
        }
    }
}

impl<'a> Round<'a> {
    fn new(session: &'a Session) -> Self {
        Self {
            session,
            topics: BTreeMap::new(),
            failures: Vec::new(),
        }
    }

    async fn run(mut self) -> Result<(), Error> {
        let tickets = self.session.shared.read(|m| m.tickets(Claim::needs_start));
        let mut stable = Vec::new();
        let mut names = BTreeSet::new();
        for (ticket, fetched) in self.session.fetch(tickets).await? {
            match fetched {
                Ok(offset) => {
                    names.insert(Arc::clone(&ticket.at.topic));
                    stable.push((ticket, offset));
                }
                Err(error) if error.kind == Kind::Broker(ErrorCode::UNSTABLE_OFFSET_COMMIT) => {
                    tracing::debug!(partition = %ticket.at, "waiting for an open transaction");
                    self.update(&[(ticket, ())], |claim, ()| claim.stage = Stage::Unstable);
                }
                Err(error) => self.failures.push(error),
            }
        }
        self.follow(names).await?;
        let mut resumed = Vec::new();
        let mut fresh = Vec::new();
        for (ticket, offset) in stable {
            match offset {
                Some(offset) => resumed.push((ticket, offset)),
                None => fresh.push(ticket),
            }
        }
        self.update(&resumed, |claim, offset| claim.committed = Some(offset));
        self.hand_over(&resumed);
        let fresh = self.look_up(fresh).await?;
        if matches!(
            self.session.options.start,
            Position::Latest | Position::Time(_)
        ) {
            let parts: Vec<Part> = fresh.iter().map(first_commit).collect();
            match self.session.commit(parts).await {
                // The next heartbeat finds that out, too.
                Err(error) if is_out(&error) => return Ok(()),
                outcome => outcome?,
            }
        }
        self.hand_over(&fresh);
        let worst = self.failures.into_iter().min_by_key(Error::is_retriable);
        worst.map_or(Ok(()), Err)
    }

    async fn follow(&mut self, names: BTreeSet<Arc<str>>) -> Result<(), Error> {
        let mut works = Vec::new();
        for name in names {
            let client = self.session.client.clone();
            works.push(async move {
                let mut followed = client.follow(Wanted::Named(&name)).await?;
                let topic = Arc::new(followed.latest());
                Ok::<_, Error>((name, (followed, topic)))
            });
        }
        let outcomes = concurrently(&self.session.client, works).await?;
        self.topics = self.successes(outcomes).into_iter().collect();
        Ok(())
    }

    /// Where the options say to start.
    async fn look_up(&mut self, tickets: Vec<Ticket>) -> Result<Vec<(Ticket, Offset)>, Error> {
        let options = self.session.options;
        let start = options.start;
        let isolation = options.lookup_isolation();
        let mut works = Vec::new();
        for ticket in tickets {
            let partition = ticket.at.partition;
            // The node that was asked may hear of a new partition later than the coordinator. The next round asks again.
            let known = self.topics.get(&ticket.at.topic);
            let Some((_, topic)) = known.filter(|(_, topic)| topic.partition(partition).is_some())
            else {
                continue;
            };
            let client = self.session.client.clone();
            let topic = Arc::clone(topic);
            works.push(async move {
                topic.check_id(ticket.topic)?;
                let offset = client
                    .look_up_one(&topic, partition, start, isolation)
                    .await?;
                Ok::<_, Error>((ticket, offset))
            });
        }
        let outcomes = concurrently(&self.session.client, works).await?;
        let mut found = self.successes(outcomes);
        found.cold_sort_by_key(|(ticket, _)| ticket.key());
        Ok(found)
    }

    fn successes<T>(&mut self, outcomes: Vec<Result<T, Error>>) -> Vec<T> {
        let each = outcomes.into_iter();
        each.filter_map(|outcome| outcome.map_err(|error| self.failures.push(error)).ok())
            .collect()
    }

    /// The consumer takes these partitions at its next poll.
    fn hand_over(&self, starts: &[(Ticket, Offset)]) {
        self.update(starts, |claim, start| {
            if let Some((followed, _)) = self.topics.get(&claim.ticket.at.topic) {
                claim.start = start;
                claim.stage = Stage::Ready(followed.clone());
            }
        });
    }

    /// Leaves out the partitions that have gone meanwhile: another member may have moved their offsets.
    fn update<T: Copy>(&self, news: &[(Ticket, T)], apply: impl Fn(&mut Claim, T)) {
        self.session.shared.announce(|membership| {
            for (ticket, value) in news {
                if let Some(claim) = membership.claim(ticket).filter(|claim| claim.needs_start()) {
                    apply(claim, *value);
                }
            }
        });
    }
}

fn first_commit((ticket, start): &(Ticket, Offset)) -> Part {
    Part {
        ticket: ticket.clone(),
        progress: Progress {
            position: *start,
            delivered: 0,
        },
        is_required: false,
    }
}
