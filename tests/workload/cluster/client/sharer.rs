//! Members of a share group: each record goes to one of them, and to no other once it is done with.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use corelog_base::{Monotonic, Random};
use corelog_history::{Key, Process};
use corelog_rt::Shared;
use corelog_simkafka::{Acknowledgement, Connection, ErrorCode, ShareFetch, ShareMember};

use super::context::Context;
use super::coordinator::{Coordinator, Subject};
use super::sessions::Sessions;
use crate::cluster::node::Node;

const GROUP: &str = "sharers";

/// What the group's members know together, by partition.
#[derive(Default)]
pub(in crate::cluster) struct Deliveries {
    delivered: BTreeMap<Key, BTreeSet<i64>>,
    /// When the broker has confirmed that each of these is done with.
    accepted: BTreeMap<(Key, i64), Monotonic>,
}

impl Deliveries {
    pub(in crate::cluster) fn was_delivered(&self, key: Key, offset: i64) -> bool {
        let delivered = self.delivered.get(&key);
        delivered.is_some_and(|delivered| delivered.contains(&offset))
    }

    /// The answer to a fetch may be on its way for longer than its locks last. So only what was accepted before the fetch was
    /// `sent` must not be in it.
    fn deliver(&mut self, key: Key, acquired: &[RangeInclusive<i64>], sent: Monotonic) {
        for offset in acquired.iter().cloned().flatten() {
            let accepted = self.accepted.get(&(key, offset));
            let is_open = accepted.is_none_or(|at| *at > sent);
            assert!(is_open, "{key:?}: {offset} is done with, and comes again");
            self.delivered.entry(key).or_default().insert(offset);
        }
    }

    fn accept(&mut self, key: Key, acquired: &[RangeInclusive<i64>], at: Monotonic) {
        for offset in acquired.iter().cloned().flatten() {
            let before = self.accepted.insert((key, offset), at);
            assert_eq!(before, None, "{key:?}: {offset} is accepted twice");
        }
    }
}

struct Sharer {
    cx: Context,
    member: ShareMember,
    coordinator: Coordinator,
    sessions: Sessions,
    random: Random,
    deliveries: Shared<Deliveries>,
}

/// Takes records and accepts most of them; goes on until nothing is left.
pub(in crate::cluster) async fn share(
    cx: Context,
    process: Process,
    deliveries: Shared<Deliveries>,
    mut random: Random,
) {
    let mut sessions = Sessions::default();
    let configure = |to: &Connection| to.share_from_earliest(GROUP);
    while sessions
        .ask_any(&cx, &mut random, configure)
        .await
        .is_none()
    {
        cx.rest(&mut random).await;
    }
    let mut sharer = Sharer {
        cx: cx.clone(),
        member: ShareMember {
            group: GROUP,
            id: format!("sharer {}", process.0),
        },
        coordinator: Coordinator::new(&cx, Subject::Group(GROUP.into()), &mut random),
        sessions,
        random,
        deliveries,
    };
    let keys: Vec<Key> = cx
        .all_keys()
        .into_iter()
        .filter(|key| cx.keeps(*key))
        .collect();
    while !cx.is_written() {
        let key = keys[sharer.random.below(keys.len() as u64) as usize];
        sharer.poll(key).await;
        for _ in 0..sharer.random.below(6) {
            cx.rest(&mut sharer.random).await;
        }
    }
    for key in keys {
        while sharer.poll(key).await || !sharer.is_through(key).await {
            cx.rest(&mut sharer.random).await;
        }
    }
}

impl Sharer {
    /// Fetches once. False if the member gets no records.
    async fn poll(&mut self, key: Key) -> bool {
        let cx = &self.cx;
        let random = &mut self.random;
        let fetch = ShareFetch {
            partition: cx.partition(key),
            bytes_max: 1 + random.below(20_000),
            records_max: 1 + random.below(50),
            splits_batches: random.chance(500),
        };
        let node = cx.pick(key, random);
        let sent = cx.rt.now();
        let fetch = |to: &Connection| to.share_fetch(&self.member, &fetch);
        let answer = self.sessions.ask(cx, &node, fetch).await;
        let acquired = answer.and_then(|answer| unless_refused(cx, answer.told));
        let Some(acquired) = acquired.filter(|acquired| !acquired.is_empty()) else {
            return false;
        };
        self.deliveries
            .with(|all| all.deliver(key, &acquired, sent));
        self.acknowledge(&node, key, &acquired).await;
        true
    }

    /// Accepts what came, gives it back, hangs up, or lets the locks expire.
    async fn acknowledge(&mut self, node: &Node, key: Key, acquired: &[RangeInclusive<i64>]) {
        let verdict = match self.random.below(100) {
            _ if self.cx.is_written() => Acknowledgement::Accept,
            0..5 => return,
            5..7 => return self.sessions.close(node.id),
            7..26 => Acknowledgement::Release,
            _ => Acknowledgement::Accept,
        };
        let asked = self.sessions.ask(&self.cx, node, |to| {
            to.share_acknowledge(&self.member, self.cx.partition(key), acquired, verdict)
        });
        if let Some(answer) = asked.await
            && answer.told.is_ok()
            && verdict == Acknowledgement::Accept
        {
            self.deliveries
                .with(|all| all.accept(key, acquired, answer.at));
        }
    }

    /// Whether every record was delivered, and is done with or given up.
    async fn is_through(&mut self, key: Key) -> bool {
        let cx = &self.cx;
        let partition = self.cx.partition(key);
        let describe = |to: &Connection| to.share_start(GROUP, partition);
        let start = self.coordinator.insist(describe).await;
        // Fetches need no assignment, but only a group that somebody has joined can be described.
        if start == Err(ErrorCode::GROUP_ID_NOT_FOUND) {
            let join = |to: &Connection| to.join_share_group(&self.member, partition.name);
            assert_eq!(self.coordinator.insist(join).await, Ok(()));
            return false;
        }
        let Some(start) = unless_refused(cx, start) else {
            return false;
        };
        let node = cx.pick(key, &mut self.random);
        let end = self
            .sessions
            .ask(cx, &node, |to| to.high_watermark(partition));
        end.await.is_some_and(|end| end.told == Ok(start))
    }
}

/// None if the coordinator or the partition's leader is to be asked again.
fn unless_refused<T>(cx: &Context, told: Result<T, ErrorCode>) -> Option<T> {
    match told {
        Ok(told) => Some(told),
        Err(
            ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::OFFSET_NOT_AVAILABLE
            | ErrorCode::REQUEST_TIMED_OUT,
        ) => None,
        Err(code) if cx.is_passing(code) => None,
        Err(code) => panic!("no records are shared: {code}"),
    }
}
