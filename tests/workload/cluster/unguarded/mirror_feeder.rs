//! One round of a mirror process that has just started, by the rules of the real one.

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

/// True if the leader acknowledges batches.
pub(super) async fn feed(scene: &Scene, mirror: &Mirror, holder: u64) -> bool {
    let standing = mirror.standing(scene).await;
    let Some((leader, standing)) = standing.filter(|(_, said)| said.role == Role::Mirror) else {
        return false;
    };
    Round {
        scene,
        mirror,
        holder,
        leader,
        standing,
    }
    .run()
    .await
    .is_some()
}

struct Round<'a> {
    scene: &'a Scene,
    mirror: &'a Mirror,
    holder: u64,
    leader: Node,
    standing: MirrorStanding,
}

impl Round<'_> {
    async fn run(&self) -> Option<()> {
        // Only the holder goes on.
        self.append(&[], None).await?;
        let last = self.last_batch().await?;
        let (bytes, log_start) = self.mirror.state.with(|state| self.fetch(state, last))?;
        // A late request meets another end, role or generation.
        let delay_ms_max = self.scene.one_of([10, 10, 3000]);
        self.scene.rt.sleep(self.scene.any_time(delay_ms_max)).await;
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

    /// The header of the last batch that was copied in this role, if the leader still has it. The outer None is no answer.
    async fn last_batch(&self) -> Option<Option<BatchHeader>> {
        let standing = &self.standing;
        let topic = self.mirror.topic;
        let Some(last) = rules::compared_offset(standing) else {
            return Some(None);
        };
        let fetching = client::fetch(
            self.scene,
            &self.leader,
            topic,
            Isolation::Uncommitted,
            last,
        );
        Some(holding(&fetching.await?.ok()?.batches.concat(), last))
    }

    /// Lets the source go on. Gives the batches and the log start that the rules make of its answer, unless they stop.
    fn fetch(
        &self,
        state: &mut State,
        ours: Option<BatchHeader>,
    ) -> Option<(Bytes, Option<Offset>)> {
        let scene = self.scene;
        let end = self.standing.end;
        let period = (self.standing.generation, self.standing.role_offset);
        let source = state.sources.entry(period).or_insert_with(|| {
            state.counts.failbacks += u64::from(period.1 > Offset(0));
            Source::new(scene, self.mirror.topic, period)
        });
        source.step(scene, &mut state.histories);
        let has_truncated = source.branch == Branch::Rewritten;
        if has_truncated && ours.is_none_or(|ours| !source.crcs.contains(&ours.crc)) {
            state.histories.unverifiable.insert(period);
        }
        let theirs = holding(&source.fetch(end.plus(-1), 1), end.plus(-1));
        let both = ours.zip(theirs);
        let has_diverged =
            both.is_some_and(|(ours, theirs)| rules::compare(&ours, &theirs).is_err());
        if self.mirror.feeders == Feeders::Careful && (has_diverged || source.end < end) {
            if !has_truncated {
                scene.fail(format!(
                    "stopped: at offset {end}, and the source has one history"
                ));
            }
            state.counts.stops += 1;
            return None;
        }
        let fetched = RawFetched {
            batches: source.fetch(end, 1 + scene.below(8) as usize),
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

    async fn append(&self, bytes: &[u8], log_start: Option<Offset>) -> Option<()> {
        let scene = self.scene;
        let holder = self.holder;
        let part = MirrorPart {
            key: scene.key(self.mirror.topic),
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
        let placed = self.mirror.state.with(|state| {
            Vec::from_iter(
                ids.iter()
                    .map(|id| (*id, state.histories.origins[id].offset)),
            )
        });
        self.each_unanswered(&ids, |record| record.sent = scene.rt.now());
        let ledger = scene.ledger.clone();
        let append = move |broker: Handle| async move {
            // Without a connection no feeder keeps the other out, so they race.
            let holder = MirrorHolder {
                id: holder,
                connection: Weak::new(),
            };
            let submitted = broker.submit_mirror(holder, vec![part], PATIENCE).await;
            broker.finish_mirror(submitted).await.pop()?.ok()?;
            // The ledger hears it on the broker's core, so that no fault comes in between.
            for (id, offset) in placed {
                ledger.with(|ledger| ledger.acknowledge(id, offset, broker.node()));
            }
            Some(())
        };
        let appended = self
            .leader
            .call(&scene.rt, PATIENCE, append)
            .await
            .flatten();
        // These are sent again, and the audit can't tell the bytes of an uncommitted try from those of the next one.
        self.each_unanswered(&ids, |record| record.claim = Claim::Nothing);
        appended
    }

    fn each_unanswered(&self, ids: &Marks, change: impl Fn(&mut Record)) {
        self.scene.ledger.with(|ledger| {
            for id in ids {
                let record = &mut ledger.records[*id as usize];
                if record.claim == Claim::Unanswered {
                    change(record);
                }
            }
        });
    }
}

/// The header of the first batch, if that has this offset and is no filler.
fn holding(fetched: &[u8], offset: Offset) -> Option<BatchHeader> {
    let first = BatchHeader::parse(fetched).ok();
    first.filter(|first| first.base_offset <= offset && !first.is_filler())
}
