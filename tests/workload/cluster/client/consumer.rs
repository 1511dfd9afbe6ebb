//! Consumers: each request asks for several partitions, with all sorts of limits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{Offset, ProducerId, Random};
use corelog_history::{Action, Key, Outcome, Process, Value, View};
use corelog_record::{EndMarker, batches, records};
use corelog_simkafka::{Answer, ErrorCode, Fetch, FetchPart, Fetched, Refusal};

use super::context::Context;
use super::sessions::Sessions;

/// The records of what was fetched from an offset on, and the offset to go on from.
pub(in crate::cluster) struct Records {
    pub found: Vec<(i64, Value)>,
    pub next: i64,
}

impl Records {
    /// As clients read an answer: what is in an aborted transaction is left out by those who do not
    /// want to see it.
    pub(in crate::cluster) fn of(fetched: &Fetched, from: i64, view: View) -> Self {
        let mut all = Self {
            found: Vec::new(),
            next: from,
        };
        let mut named = fetched.aborted.iter().peekable();
        let mut aborted: BTreeSet<ProducerId> = BTreeSet::new();
        for batch in batches(&fetched.batches) {
            let (header, batch) = batch.expect("whole batches");
            all.next = header.next_offset().0;
            while let Some((producer, _)) =
                named.next_if(|(_, first)| *first <= header.last_offset())
            {
                aborted.insert(*producer);
            }
            let marker = EndMarker::parse(&header, batch).expect("a sound marker");
            if let Some(marker) = marker {
                if !marker.committed {
                    aborted.remove(&header.producer_id);
                }
                continue;
            }
            let is_in_one = header.attributes.is_transactional();
            if view == View::Committed && is_in_one && aborted.contains(&header.producer_id) {
                continue;
            }
            let records = records(batch, 64 << 20).expect("a sound batch");
            for record in records.iter() {
                let record = record.expect("a sound record");
                let value = record.value.and_then(|value| value.first_chunk());
                let value = Value(u64::from_le_bytes(*value.expect("eight bytes")));
                if record.offset.0 >= from {
                    all.found.push((record.offset.0, value));
                }
            }
        }
        all
    }
}

/// Some partitions from their places on. None if nobody answers.
async fn fetch(
    cx: &Context,
    sessions: &mut Sessions,
    places: &[(Key, i64)],
    view: View,
    random: &mut Random,
) -> Option<Answer<Vec<Result<Fetched, Refusal>>>> {
    let (first, _) = places[0];
    let limit = |random: &mut Random| {
        let most = [100, 3_000, 60_000, 2_000_000][random.below(4) as usize];
        1 + random.below(most)
    };
    let parts = places.iter().map(|(key, offset)| FetchPart {
        partition: cx.partition(*key),
        offset: Offset(*offset),
        bytes_max: limit(random),
    });
    let parts = parts.collect();
    let least = [1, 2_000, 100_000][random.below(3) as usize];
    let request = Fetch {
        is_read_committed: view == View::Committed,
        wait_max: Duration::from_millis([0, 50, 500][random.below(3) as usize]),
        bytes_min: 1 + random.below(least),
        bytes_max: limit(random),
        parts,
    };
    let node = cx.pick(first, random);
    // The next connection may lead to another core.
    if random.chance(100) {
        sessions.close(node.id);
    }
    sessions.ask(cx, &node, |to| to.fetch(&request)).await
}

/// None if nobody tells it now.
pub(in crate::cluster) async fn log_start(
    cx: &Context,
    key: Key,
    random: &mut Random,
) -> Option<i64> {
    let node = cx.pick(key, random);
    let mut sessions = Sessions::default();
    let asked = sessions.ask(cx, &node, |to| to.log_start(cx.partition(key)));
    Some(asked.await?.told.ok()?.0)
}

/// Reads on, from node to node; now and then starts anew somewhere.
pub(in crate::cluster) async fn consume(
    cx: Context,
    process: Process,
    view: View,
    mut random: Random,
) {
    let mut places: BTreeMap<Key, i64> = cx.all_keys().into_iter().map(|k| (k, 0)).collect();
    let mut sessions = Sessions::default();
    while !cx.is_ending() {
        if random.chance(20) {
            let key = cx.any_key(&mut random);
            let offset = random.below(places[&key] as u64 + 1) as i64;
            seek(&cx, process, key, offset);
            places.insert(key, offset);
        }
        let mut asked: Vec<(Key, i64)> = places.iter().map(|(k, o)| (*k, *o)).collect();
        let first = random.below(asked.len() as u64) as usize;
        asked.rotate_left(first);
        asked.truncate(1 + random.below(asked.len() as u64) as usize);
        let polls = asked.iter().map(|(key, _)| {
            let key = *key;
            cx.invoke(process, Action::Poll { key, view })
        });
        let polls: Vec<_> = polls.collect();
        let Some(answer) = fetch(&cx, &mut sessions, &asked, view, &mut random).await else {
            polls
                .into_iter()
                .for_each(|poll| cx.complete(poll, Outcome::Unknown));
            cx.rest(&mut random).await;
            continue;
        };
        for (((key, offset), poll), told) in asked.into_iter().zip(polls).zip(answer.told) {
            let code = match told {
                Ok(fetched) => {
                    let Records { found, next } = Records::of(&fetched, offset, view);
                    places.insert(key, next);
                    cx.complete_at(answer.at, poll, Outcome::Read { records: found });
                    continue;
                }
                Err(refusal) => refusal.code,
            };
            cx.complete(poll, Outcome::Failed);
            let is_sound = code != ErrorCode::KAFKA_STORAGE_ERROR;
            assert!(
                is_sound || cx.rots,
                "a sound disk is not read at {offset} of {key:?}"
            );
            // It may be beyond the end, too: a node that is alone may have lost that.
            if code == ErrorCode::OFFSET_OUT_OF_RANGE
                && let Some(start) = log_start(&cx, key, &mut random).await
                && start > offset
            {
                seek(&cx, process, key, start);
                places.insert(key, start);
            }
        }
        cx.rest(&mut random).await;
    }
}

fn seek(cx: &Context, process: Process, key: Key, offset: i64) {
    let id = cx.invoke(process, Action::Seek { key, offset });
    cx.complete(id, Outcome::Done);
}

/// Reads all that there is of a partition, however long it takes. Every transaction comes to an end.
pub(in crate::cluster) async fn read_all(cx: &Context, key: Key, view: View, random: &mut Random) {
    let id = cx.invoke(Process(u32::MAX), Action::FinalRead { key, view });
    let mut all = Vec::new();
    let mut offset = 0;
    let mut sessions = Sessions::default();
    loop {
        let answer = fetch(cx, &mut sessions, &[(key, offset)], view, random).await;
        match answer.and_then(|mut answer| answer.told.pop()) {
            Some(Ok(fetched)) => {
                let records = Records::of(&fetched, offset, view);
                offset = records.next;
                all.extend(records.found);
                if offset >= fetched.high_watermark.0 {
                    break;
                }
                if fetched.batches.is_empty() {
                    cx.rest(random).await;
                }
            }
            Some(Err(refusal)) if refusal.code == ErrorCode::OFFSET_OUT_OF_RANGE => {
                let start = log_start(cx, key, random).await;
                offset = offset.max(start.unwrap_or(0));
            }
            _ => cx.rest(random).await,
        }
    }
    cx.complete(id, Outcome::Read { records: all });
}
