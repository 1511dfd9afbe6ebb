//! Models one round of a mirror process that has just started, using the rules of the real one.

use std::sync::Weak;

use bytes::{Bytes, BytesMut};
use corelog_base::{MirrorReport, MirrorStanding, Offset, ProducerId, Role};
use corelog_broker::{Isolation, MirrorHolder, MirrorPart};
use corelog_client::RawFetched;
use corelog_mirror::rules;
use corelog_record::{BatchHeader, batches};

use super::client;
use super::ledger::{Claim, Record};
use super::marks::{self, Marks};
use super::mirror::{Feeders, Mirror, State};
use super::mirror_history::Branch;
use super::mirror_source::Source;
use super::scene::{PATIENCE, Scene};
use crate::cluster::node::{Handle, Node};

/// Runs one round of copying from the source, if the partition has the role of a mirror. Returns
/// whether the leader acknowledged any batch.
pub(super) async fn feed/*>feed_once*/(scenario: &Scene, mirror: &Mirror, holder: u64) -> bool {
    let response = mirror.standing(scenario).await;
    let Some((leader, status)) = response.filter(|(_, status)| status.role == Role::Mirror) else {
        return false;
    };
    Round {
        scenario,
        mirror,
        holder,
        leader,
        standing: status,
    }
    .run()
    .await
    .is_some()
}

/// One attempt of a feeder to copy batches from the source to the destination's leader.
struct Round/*>FeederRound*/<'a> {
    scenario: &'a Scene,
    mirror: &'a Mirror,
    /// The id under which the feeder holds the partition.
    holder/*>holder_id*/: u64,
    leader: Node,
    /// The status that the leader reported at the start of the round.
    standing/*>status*/: MirrorStanding,
}

impl Round<'_> {
    /// Acquires the partition, fetches from the source, and appends to the leader. Returns `None`
    /// unless batches were acknowledged.
    async fn run(&self) -> Option<()> {
        // An empty append comes first, so that only the partition's holder continues.
        self.append(&[], None).await?;
        let last = self.last_batch().await?;
        let (bytes, log_start) = self.mirror.state.with(|state| self.fetch(state, last))?;
        // A delayed request may meet another log end, role or generation.
        let delay_ms_max = self.scenario.one_of([10, 10, 3000]);
        self.scenario.rt.sleep(self.scenario.any_time(delay_ms_max)).await;
        self.append(&bytes, log_start).await?;
        self.mirror.state.with(|state| {
            for (header, _) in batches(&bytes).flatten() {
                state.counts.fillers += u64::from(header.is_filler());
                if header.producer_id != ProducerId::NONE && !header.attributes.is_transactional() {
                    state.copied_ids.push(header.producer_id);
                }
            }
        });
        (!bytes.is_empty()).then_some(())
    }

    /// Fetches the header of the last batch that was mirrored in this period. Returns `Some(None)`
    /// if the leader has no such batch, and `None` if the fetch fails.
    async fn last_batch/*>fetch_last_batch*/(&self) -> Option<Option<BatchHeader>> {
        let status = &self.standing;
        let topic = self.mirror.topic;
        let Some(last) = rules::compared_offset(status) else {
            return Some(None);
        };
        let fetching = client::fetch(
            self.scenario,
            &self.leader,
            topic,
            Isolation::Uncommitted,
            last,
        );
        Some(holding(&fetching.await?.ok()?.batches.concat(), last))
    }

    /// Advances the source by one step, and fetches from it. Returns the batches and the log start
    /// to send to the destination, or `None` if the mirror's rules stop.
    ///
    /// `destination_batch` is the last mirrored batch, which is compared with the source's.
    fn fetch/*>fetch_from_source*/(
        &self,
        state: &mut State,
        destination_batch: Option<BatchHeader>,
    ) -> Option<(Bytes, Option<Offset>)> {
        let scenario = self.scenario;
        let end = self.standing.end;
        let period = (self.standing.generation, self.standing.role_offset);
        let source = state.sources.entry(period).or_insert_with(|| {
            state.counts.failbacks += u64::from(period.1 > Offset(0));
            Source::new(scenario, self.mirror.topic, period)
        });
        source.step(scenario, &mut state.histories);
        let has_truncated = source.branch == Branch::Rewritten;
        // Without an unchanged last batch at the destination, no feeder can detect the truncation.
        if has_truncated && destination_batch.is_none_or(|destination_batch| !source.crcs.contains(&destination_batch.crc)) {
            state.histories.unverifiable.insert(period);
        }
        let source_batch = holding(&source.fetch(end.plus(-1), 1), end.plus(-1));
        let both = destination_batch.zip(source_batch);
        let has_diverged =
            both.is_some_and(|(destination_batch, source_batch)| rules::compare(&destination_batch, &source_batch).is_err());
        if self.mirror.feeders == Feeders::Careful && (has_diverged || source.end < end) {
            if !has_truncated {
                scenario.fail(format!(
                    "stopped: at offset {end}, and the source has one history"
                ));
            }
            state.counts.stops += 1;
            return None;
        }
        let fetched = RawFetched {
            batches: source.fetch(end, 1 + scenario.below(8) as usize),
            // The model has nothing before this period, but a real source has.
            log_start: if source.start > period.1 {
                source.start
            } else {
                Offset(0)
            },
            high_watermark: source.end,
            last_stable: source.end,
            aborted: Vec::new(),
        };
        let position = rules::Position {
            log_start: self.standing.log_start,
            end,
            follow_deletes: true,
            ..rules::Position::default()
        };
        let plan = rules::plan(&position, &fetched).ok()?;
        Some((plan.batches.concat().into(), plan.log_start))
    }

    /// Sends mirrored batches and a log start to the leader, and enters the outcome in the ledger.
    /// Returns `None` without an acknowledgement.
    async fn append(&self, bytes: &[u8], log_start: Option<Offset>) -> Option<()> {
        let scenario = self.scenario;
        let holder = self.holder;
        let part = MirrorPart {
            key: scenario.key(self.mirror.topic),
            generation: self.standing.generation,
            source: Mirror::SOURCE,
            batches: batches(bytes)
                .flatten()
                .map(|(header, batch)| (header, BytesMut::from(batch)))
                .collect(),
            log_start,
            report: Some(MirrorReport::default()),
            progress: None,
            detail: None,
        };
        let ids = Marks::from_iter(marks::in_bytes(bytes));
        let offsets = self.mirror.state.with(|state| {
            Vec::from_iter(
                ids.iter()
                    .map(|id| (*id, state.histories.origins[id].offset)),
            )
        });
        self.each_unanswered(&ids, |record| record.sent = scenario.rt.now());
        let ledger = scenario.ledger.clone();
        let append = move |broker: Handle| async move {
            // Without a connection no feeder keeps the other out, so they race.
            let holder = MirrorHolder {
                id: holder,
                connection: Weak::new(),
            };
            let submitted = broker.submit_mirror(holder, vec![part], PATIENCE).await;
            broker.finish_mirror(submitted).await.pop()?.ok()?;
            // Update the ledger on the broker's core, so that no fault can come between the
            // acknowledgement and its entry.
            for (id, offset) in offsets {
                ledger.with(|ledger| ledger.acknowledge(id, offset, broker.node()));
            }
            Some(())
        };
        let appended = self
            .leader
            .call(&scenario.rt, PATIENCE, append)
            .await
            .flatten();
        // Unacknowledged records are sent again, and the audit can't distinguish the bytes of an
        // uncommitted attempt from those of the next one.
        self.each_unanswered(&ids, |record| record.claim = Claim::Nothing);
        appended
    }

    /// Applies `change` to the ledger's entry of each of these records that is still
    /// unacknowledged.
    fn each_unanswered/*>update_unacknowledged*/(&self, ids: &Marks, change: impl Fn(&mut Record)) {
        self.scenario.ledger.with(|ledger| {
            for id in ids {
                let record = &mut ledger.records[*id as usize];
                if record.claim == Claim::Unanswered {
                    change(record);
                }
            }
        });
    }
}

/// Returns the header of the first fetched batch, unless it starts after `offset` or is a filler.
fn holding/*>header_at*/(fetched: &[u8], offset: Offset) -> Option<BatchHeader> {
    let first = BatchHeader::parse(fetched).ok();
    first.filter(|first| first.base_offset <= offset && !first.is_filler())
}
