//! Committed offsets of a group: what was acknowledged stays, until another one follows.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{LeaderEpoch, Offset, Random};
use corelog_coordinator::groups::{
    Commit, CommitPartition, CommitTopic, Fetch, Membership, Reply, Request, TransactionalCommit,
};
use corelog_coordinator::{Error, Kind, Producer, Reply as Answer, Request as Asked};
use corelog_history::{Key, Process};

use super::context::{Context, is_passing};

/// Where nothing was committed.
const NONE: i64 = -1;

/// A group without members: only one client commits for it.
pub(super) struct Offsets {
    pub group: String,
    next: i64,
    /// Which offsets a partition may have: the last that was acknowledged, and later ones of which
    /// nobody knows.
    possible: BTreeMap<Key, BTreeSet<i64>>,
    /// Those of the open transaction.
    pending: BTreeMap<Key, i64>,
}

impl Offsets {
    pub(super) fn new(process: Process) -> Self {
        Self {
            group: format!("group {}", process.0),
            next: 0,
            possible: BTreeMap::new(),
            pending: BTreeMap::new(),
        }
    }

    fn possible(&mut self, key: Key) -> &mut BTreeSet<i64> {
        let possible = self.possible.entry(key);
        possible.or_insert_with(|| BTreeSet::from([NONE]))
    }

    async fn ask(
        &self,
        cx: &Context,
        request: Request,
        random: &mut Random,
    ) -> Result<Reply, Error> {
        let asked = Asked::Group(request);
        let told = cx.coordinate(Kind::Groups, &self.group, asked, random);
        match told.await? {
            Answer::Group(reply) => Ok(reply),
            _ => unreachable!("a coordinator of groups answers about them"),
        }
    }

    /// The next offset for a partition, higher than all before.
    fn commit_to(&mut self, cx: &Context, key: Key) -> (Commit, i64) {
        self.next += 1;
        let (name, partition) = cx.name(key);
        let partition = CommitPartition {
            partition,
            offset: Offset(self.next),
            leader_epoch: LeaderEpoch::UNKNOWN,
            metadata: String::new(),
        };
        let commit = Commit {
            group: self.group.clone(),
            membership: Membership {
                generation: -1,
                ..Membership::default()
            },
            retention_ms: None,
            topics: vec![CommitTopic {
                name,
                id: cx.key(key).topic,
                partitions: vec![partition],
            }],
        };
        (commit, self.next)
    }

    pub(super) async fn commit(&mut self, cx: &Context, key: Key, random: &mut Random) {
        let (commit, offset) = self.commit_to(cx, key);
        let answer = self.ask(cx, Request::Commit(commit), random).await;
        match answer.and_then(only) {
            Ok(()) => *self.possible(key) = BTreeSet::from([offset]),
            Err(error) => {
                assert!(is_passing(error), "an offset is not committed: {error}");
                self.possible(key).insert(offset);
            }
        }
    }

    /// Commits in a transaction that the group's partition has joined.
    ///
    /// # Errors
    /// What the coordinator says. Clients ask again after some of it.
    pub(super) async fn commit_within(
        &mut self,
        cx: &Context,
        key: Key,
        producer: Producer,
        random: &mut Random,
    ) -> Result<(), Error> {
        let (commit, offset) = self.commit_to(cx, key);
        let commit = TransactionalCommit { producer, commit };
        let request = Request::TransactionalCommit(commit);
        self.ask(cx, request, random).await.and_then(only)?;
        self.pending.insert(key, offset);
        Ok(())
    }

    /// The transaction is over.
    pub(super) fn ended(&mut self, committed: bool) {
        for (key, offset) in std::mem::take(&mut self.pending) {
            if committed {
                *self.possible(key) = BTreeSet::from([offset]);
            }
        }
    }

    /// Looks at every partition, as soon as no transaction has yet to decide.
    ///
    /// # Panics
    /// If one has another offset than it may have.
    pub(super) async fn check(&mut self, cx: &Context, random: &mut Random) {
        for key in cx.all_keys() {
            self.check_one(cx, key, random).await;
        }
    }

    async fn check_one(&mut self, cx: &Context, key: Key, random: &mut Random) {
        let found = self.fetch(cx, key, random).await;
        let possible = self.possible(key).clone();
        assert!(
            possible.contains(&found),
            "{}: {found} is committed for {key:?}, which may have {possible:?}",
            self.group
        );
        // Nobody is told what can change back.
        *self.possible(key) = BTreeSet::from([found]);
    }

    async fn fetch(&self, cx: &Context, key: Key, random: &mut Random) -> i64 {
        loop {
            let (name, partition) = cx.name(key);
            let fetch = Fetch {
                group: self.group.clone(),
                membership: None,
                topics: Some(vec![(name, vec![partition])]),
                require_stable: true,
            };
            let found = match self.ask(cx, Request::Fetch(fetch), random).await {
                Ok(Reply::Fetched(topics)) => {
                    let mut all = topics.into_iter().flat_map(|topic| topic.partitions);
                    all.next().expect("one for each partition").1
                }
                Ok(_) => unreachable!("a question for offsets is answered by them"),
                Err(error) => Err(error),
            };
            match found {
                Ok(found) => return found.map_or(NONE, |found| found.offset.0),
                Err(error) => {
                    let is_later = is_passing(error) || error == Error::UnstableOffset;
                    assert!(is_later, "an offset is not told: {error}");
                    cx.rest(random).await;
                }
            }
        }
    }
}

fn only(reply: Reply) -> Result<(), Error> {
    match reply {
        Reply::Partitions(all) => all.into_iter().collect(),
        _ => unreachable!("a commit is answered for each partition"),
    }
}

/// Commits offsets outside of transactions, and looks at them now and then.
pub(in crate::cluster) async fn commit(cx: Context, process: Process, mut random: Random) {
    let mut offsets = Offsets::new(process);
    while !cx.is_ending() {
        let key = cx.any_key(&mut random);
        offsets.commit(&cx, key, &mut random).await;
        if random.chance(100) {
            offsets.check(&cx, &mut random).await;
        } else if random.chance(500) {
            // A coordinator that was replaced a moment ago would lack just this one.
            offsets.check_one(&cx, key, &mut random).await;
        }
        cx.rest(&mut random).await;
    }
    offsets.check(&cx, &mut random).await;
}
