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

/// The pause between fetches of an offset that an open transaction has pending. The transaction's
/// timeout bounds the wait.
const UNSTABLE_PAUSE: Duration = Duration::from_millis(100);

/// One attempt to find the start offsets of all newly assigned partitions.
struct Round/*>StartOffsetRound*/<'a> {
    session: &'a Session,
    /// The watch and the current routes of each topic of these partitions.
    topics: BTreeMap<Arc<str>, (Followed, Arc<Topic>)>,
    /// The errors of single topics or partitions, which don't stop the round.
    failures: Vec<Error>,
}

impl Session {
    /// Runs for ever, and finds the start offset of each partition that gets assigned.
    pub(super) async fn start_partitions/*>resolve_start_offsets*/(&self) -> Infallible {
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

    /// Fetches the committed offsets, looks up a start for partitions without one, and passes both
    /// kinds to the consumer.
    async fn run(mut self) -> Result<(), Error> {
        let tokens = self.session.shared.read(|m| m.tickets(Claim::needs_start));
        let mut stable = Vec::new();
        let mut names = BTreeSet::new();
        for (token, fetched) in self.session.fetch(tokens).await? {
            match fetched {
                Ok(offset) => {
                    names.insert(Arc::clone(&token.at.topic));
                    stable.push((token, offset));
                }
                Err(error) if error.kind == Kind::Broker(ErrorCode::UNSTABLE_OFFSET_COMMIT) => {
                    tracing::debug!(partition = %token.at, "waiting for an open transaction");
                    self.update(&[(token, ())], |claim, ()| claim.stage = Stage::Unstable);
                }
                Err(error) => self.failures.push(error),
            }
        }
        self.follow(names).await?;
        let mut resumed = Vec::new();
        let mut uncommitted = Vec::new();
        for (token, offset) in stable {
            match offset {
                Some(offset) => resumed.push((token, offset)),
                None => uncommitted.push(token),
            }
        }
        self.update(&resumed, |claim, offset| claim.committed = Some(offset));
        self.hand_over(&resumed);
        let uncommitted = self.look_up(uncommitted).await?;
        // Commit such a start before anything is read. Otherwise the partition's next owner would
        // start at a later end, and skip records.
        if matches!(
            self.session.options.start,
            Position::Latest | Position::Time(_)
        ) {
            let parts: Vec<Part> = uncommitted.iter().map(|(token, start)| first_commit(token, *start)).collect();
            match self.session.commit(parts).await {
                // The next heartbeat gets the same error, and handles it.
                Err(error) if is_out(&error) => return Ok(()),
                outcome => outcome?,
            }
        }
        self.hand_over(&uncommitted);
        // `false` sorts first, so an error that is not retriable wins.
        let worst = self.failures.into_iter().min_by_key(Error::is_retriable);
        worst.map_or(Ok(()), Err)
    }

    /// Starts to watch the routes of these topics, concurrently.
    async fn follow/*>watch_topics*/(&mut self, names: BTreeSet<Arc<str>>) -> Result<(), Error> {
        let mut lookups = Vec::new();
        for name in names {
            let client = self.session.client.clone();
            lookups.push(async move {
                let mut watched = client.follow(Wanted::Named(&name)).await?;
                let topic = Arc::new(watched.latest());
                Ok::<_, Error>((name, (watched, topic)))
            });
        }
        let outcomes = concurrently(&self.session.client, lookups).await?;
        self.topics = self.successes(outcomes).into_iter().collect();
        Ok(())
    }

    /// Resolves the configured start position to an offset in each of these partitions.
    async fn look_up/*>look_up_starts*/(&mut self, tokens: Vec<Ticket>) -> Result<Vec<(Ticket, Offset)>, Error> {
        let options = self.session.options;
        let start = options.start;
        let isolation = options.lookup_isolation();
        let mut lookups = Vec::new();
        for token in tokens {
            let partition = token.at.partition;
            // The node that served the metadata may learn of a new partition later than the
            // coordinator. The next round retries.
            let routes = self.topics.get(&token.at.topic);
            let Some((_, topic)) = routes.filter(|(_, topic)| topic.partition(partition).is_some())
            else {
                continue;
            };
            let client = self.session.client.clone();
            let topic = Arc::clone(topic);
            lookups.push(async move {
                topic.check_id(token.topic)?;
                let offset = client
                    .look_up_one(&topic, partition, start, isolation)
                    .await?;
                Ok::<_, Error>((token, offset))
            });
        }
        let outcomes = concurrently(&self.session.client, lookups).await?;
        let mut starts = self.successes(outcomes);
        starts.cold_sort_by_key(|(token, _)| token.key());
        Ok(starts)
    }

    /// Returns the successful values, and records the errors as failures of this round.
    fn successes/*>keep_successes*/<T>(&mut self, outcomes: Vec<Result<T, Error>>) -> Vec<T> {
        let results = outcomes.into_iter();
        results.filter_map(|outcome| outcome.map_err(|error| self.failures.push(error)).ok())
            .collect()
    }

    /// Stores the start offsets, so that the consumer starts these partitions at its next poll.
    fn hand_over/*>mark_ready*/(&self, starts: &[(Ticket, Offset)]) {
        self.update(starts, |claim, start| {
            if let Some((watched, _)) = self.topics.get(&claim.ticket.at.topic) {
                claim.start = start;
                claim.stage = Stage::Ready(watched.clone());
            }
        });
    }

    /// Calls `apply` for each claim that still needs a start. Partitions that were taken away
    /// meanwhile are skipped: another member may have moved their offsets.
    fn update/*>update_claims*/<T: Copy>(&self, values: &[(Ticket, T)], apply: impl Fn(&mut Claim, T)) {
        self.session.shared.announce(|membership| {
            for (token, value) in values {
                if let Some(claim) = membership.claim(token).filter(|claim| claim.needs_start()) {
                    apply(claim, *value);
                }
            }
        });
    }
}

/// Returns the commit of a partition's start offset, which covers no records.
fn first_commit(token: &Ticket, start: Offset) -> Part {
    Part {
        ticket: token.clone(),
        progress: Progress {
            position: start,
            delivered: 0,
        },
        is_required: false,
    }
}
