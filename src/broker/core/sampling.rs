//! Takes the samples of a core, slice by slice. A partition that comes or goes meanwhile is in the next sample.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{GroupId, NodeId, Offset};
use corelog_coordinator::{Bookmark, PAGE_STEPS};

use super::core::Core;
use super::peers::send_request;
use super::scatter::led_elsewhere;
use crate::api::{OffsetQuery, PartitionKey};
use crate::remote::{Forwarded, PeerRequest, PeerResponse};
use crate::sample::{ClusterSample, CoreSample, GroupsSample, Slices, survey};
use crate::step::message::{METADATA_CORE, Reply};

/// So many leaders' answers are awaited at a time.
const QUESTIONS_MAX: usize = 32;
/// A node that takes longer is asked no more for this sample.
const ANSWER_MAX: Duration = Duration::from_secs(1);

pub(crate) async fn core(here: &Core) -> CoreSample {
    let (mut sample, groups) = here.shard.with(|shard| shard.begin_sample());
    sample.flushes = here.log.take_flush_times();
    sample.background = here.log.take_work_samples();
    sample.replicas.reserve(groups.len());
    let mut slices = Slices::default();
    for group in groups {
        let steps = here.shard.with(|shard| shard.sample(group, &mut sample));
        slices.step(&here.rt, steps).await;
    }
    if here.rt.core() == METADATA_CORE {
        sample.cluster = Some(cluster(here, &mut slices).await);
    }
    sample
}

async fn cluster(here: &Core, slices: &mut Slices) -> ClusterSample {
    let image = here.shard.with(|shard| Arc::clone(shard.image()));
    let mut sample = here.view(|view| survey::nodes(view, Arc::clone(&image)));
    for topic in image.topics() {
        for partition in topic.partitions() {
            here.view(|view| survey::partition(view, topic, partition, &mut sample));
            slices.step(&here.rt, 1).await;
        }
    }
    sample
}

pub(crate) async fn groups(here: &Core) -> GroupsSample {
    let mut sample = GroupsSample::default();
    let mut slices = Slices::default();
    let mut elsewhere = BTreeSet::new();
    let hosts: Vec<GroupId> = here.shard.with(|shard| shard.coordinators_mut().hosts());
    for host in hosts {
        let mut next = Some(Bookmark::default());
        while let Some(from) = next {
            let page = here.shard.with(|shard| shard.progress(host, &from));
            let keys = page.rows.iter().map(|row| PartitionKey {
                topic: row.topic,
                partition: row.partition,
            });
            here.view(|view| elsewhere.extend(keys.filter(|k| survey::ends_elsewhere(view, *k))));
            next = page.next;
            sample.pages.push(page.rows);
            slices.step(&here.rt, PAGE_STEPS).await;
        }
    }
    let mut silent = BTreeSet::new();
    while !elsewhere.is_empty() {
        let keys = std::iter::from_fn(|| elsewhere.pop_first()).take(QUESTIONS_MAX);
        let keys: Vec<PartitionKey> = keys.collect();
        let start = |group| PeerRequest::Forwarded(Forwarded::Offset(group, OffsetQuery::Earliest));
        ask_offsets(
            here,
            &keys,
            PeerRequest::EndOffset,
            &mut silent,
            &mut sample.ends,
        )
        .await;
        ask_offsets(here, &keys, start, &mut silent, &mut sample.starts).await;
        slices.step(&here.rt, QUESTIONS_MAX).await;
    }
    sample
}

async fn ask_offsets(
    here: &Core,
    keys: &[PartitionKey],
    question: fn(GroupId) -> PeerRequest,
    silent: &mut BTreeSet<NodeId>,
    found: &mut BTreeMap<PartitionKey, Offset>,
) {
    let until = here.rt.now() + ANSWER_MAX;
    let asked = keys.iter().filter_map(|&key| {
        let leader = led_elsewhere(here, key);
        let leader = leader.filter(|at| here.can_reach(at.node) && !silent.contains(&at.node))?;
        let asked = send_request(here, leader.node, leader.core, question(leader.group))?;
        Some((key, leader.node, asked))
    });
    for (key, node, (_open, receiver)) in asked.collect::<Vec<_>>() {
        match here.answer(receiver, until.since(here.rt.now())).await {
            Ok(Reply::Remote(PeerResponse::Offset(at))) => found.extend(at.map(|at| (key, at))),
            _ => drop(silent.insert(node)),
        }
    }
}
