use std::time::Duration;

use corelog_base::{GroupId, LeaderEpoch, LogIndex, NodeId, Offset, PartitionIndex, Term};
use corelog_cluster::{LEVELS, Node, Partition, Record, TopicCreated};
use corelog_consensus::Roster;
use corelog_coordinator::Kind;
use corelog_log::DamagedRange;
use corelog_rt::Runtime;

use super::super::testing::{Bench, NODE, TOPIC, check, grows, member};
use crate::Broker;
use crate::api::{CopyLeft, PartitionKey};
use crate::metadata::{Fresh, empty_log};
use crate::remote::Answer;

const GROUP: GroupId = GroupId(100);
const KEY: PartitionKey = PartitionKey {
    topic: TOPIC,
    partition: PartitionIndex(0),
};
/// The last entry that the damaged copy had.
const LAST: u64 = 9;
/// Of the learners' entries. The damaged copy has lost its record of it.
const TERM: Term = Term(2);

/// What another node says of its copy.
type Says = fn(NodeId) -> Option<Answer>;

/// A start finds the journal of the only copy damaged, while nodes 2 and 3 are being added. What is settled names
/// these learners, or no members at all.
fn start(bench: &Bench, name: &str, learners: Option<&[i32]>) {
    let mut found = empty_log(GROUP, KEY, Term(1));
    found.members = learners.map(|learners| {
        let roster = Roster {
            voters: vec![member(1)],
            learners: learners.iter().copied().map(member).collect(),
            ..Roster::default()
        };
        (LogIndex(0), roster.encode())
    });
    found.damage.push(DamagedRange {
        first: LogIndex(1),
        last: LogIndex(LAST),
        base_offset: Offset(0),
        next_offset: Offset(8),
    });
    let log = &bench.here.log;
    log.create_damaged_group(GROUP, TOPIC, KEY.partition)
        .unwrap();
    bench.here.shard.with(|shard| shard.boot.put_back(found));
    let node = |id| {
        Record::Node(Node {
            id: NodeId(id),
            cores: 1,
            versions: LEVELS,
            ..Node::default()
        })
    };
    let created = Record::TopicCreated(TopicCreated {
        id: TOPIC,
        name: name.into(),
        partitions: vec![Partition {
            index: KEY.partition,
            group: GROUP,
            replicas: vec![member(1)],
            moving: None,
        }],
        configs: Default::default(),
    });
    let mut records: Vec<Record> = (1..=3).map(node).collect();
    records.extend([created, grows()]);
    // A start publishes the metadata as one piece.
    bench.hear([Fresh::Records(records), Fresh::Complete]);
}

fn copy(node: NodeId, last: u64, voters: &[i32]) -> Option<Answer> {
    Some(Answer::Remains(Ok(Some(CopyLeft {
        replica: member(node.0),
        last: (TERM, LogIndex(last)),
        offsets: Offset(0)..Offset(1),
        is_whole: true,
        roster: Roster {
            voters: voters.iter().copied().map(member).collect(),
            ..Roster::default()
        },
    }))))
}

async fn answer_for_a_while(bench: &Bench, says: Says) {
    for _ in 0..100 {
        bench.here.rt.sleep(Duration::from_millis(100)).await;
        bench.answer(says);
    }
}

/// Whether the damaged copy leads, and the node whose copy an unclean election would take.
fn check_start(says: Says, expected: (bool, Option<i32>)) {
    for learners in [Some(&[2, 3][..]), Some(&[]), None] {
        check_one(learners, says, expected);
    }
}

fn check_one(learners: Option<&'static [i32]>, says: Says, expected: (bool, Option<i32>)) {
    check(3, move |bench| async move {
        start(&bench, "t", learners);
        answer_for_a_while(&bench, says).await;
        let broker = Broker(bench.here.clone());
        let leads = broker.leadership(KEY).leader == Some(NODE);
        let shard = &bench.here.shard;
        let is_served = shard.with(|shard| shard.replicas[&GROUP].partition().is_ready());
        assert_eq!(is_served, leads, "{learners:?}");
        // By now, nodes that have said nothing are known to be away.
        for node in [NodeId(2), NodeId(3)] {
            broker.peer_changed(node, says(node).is_some());
        }
        let answers = async move { answer_for_a_while(&bench, says).await };
        broker.runtime().spawn(answers);
        let left = broker.leaderless(KEY).await.unwrap();
        let survivor = left.survivor().map(|copy| copy.replica.node.0);
        assert_eq!((leads, survivor), expected, "{learners:?}");
    });
}

#[test]
fn a_damaged_journal_is_read_only_while_the_others_only_learn() {
    check_start(|node| copy(node, 2, &[1]), (true, None));
}

/// Node 3 may have a vote, and all records.
#[test]
fn no_learner_with_fewer_records_takes_over_while_another_one_is_away() {
    let says: Says = |node| copy(node, 2, &[1]).filter(|_| node == NodeId(2));
    check_start(says, (false, None));
}

#[test]
fn a_damaged_copy_does_not_lead_where_others_have_got_a_vote() {
    check_start(|node| copy(node, 2, &[1, 2, 3]), (false, None));
}

/// No election could take that learner while the damaged copy's node runs.
#[test]
fn a_damaged_journal_is_read_only_also_beside_a_learner_that_lacks_nothing() {
    let says: Says = |node| copy(node, if node == NodeId(3) { LAST } else { 2 }, &[1]);
    check_start(says, (true, None));
}

/// Nodes that know the learners' term would not believe a leader of an earlier one.
#[test]
fn it_leads_in_the_term_that_its_learners_know() {
    check(3, |bench| async move {
        start(&bench, "t", None);
        answer_for_a_while(&bench, |node| copy(node, 2, &[1])).await;
        let known = Broker(bench.here.clone()).leadership(KEY);
        assert_eq!(
            (known.leader, known.epoch),
            (Some(NODE), LeaderEpoch::of(TERM))
        );
    });
}

#[test]
fn no_new_log_of_a_coordinator_replaces_a_learner_that_lacks_nothing() {
    check(3, |bench| async move {
        start(&bench, Kind::Groups.topic(), None);
        answer_for_a_while(&bench, |node| copy(node, LAST, &[1])).await;
        assert_eq!(Broker(bench.here.clone()).leadership(KEY).leader, None);
    });
}

#[test]
fn a_coordinator_goes_on_in_a_new_log_while_the_others_only_learn() {
    check(3, |bench| async move {
        start(&bench, Kind::Groups.topic(), None);
        answer_for_a_while(&bench, |node| copy(node, 2, &[1])).await;
        let shard = &bench.here.shard;
        assert!(shard.with(|shard| shard.coordinators.serves(GROUP)));
    });
}
