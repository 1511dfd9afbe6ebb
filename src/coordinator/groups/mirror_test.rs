//! Tests of the authors of offsets, and of the mirror's conditional writes.

use corelog_base::{Offset, Role, TopicId};
use corelog_wire::kafka::OffsetAuthor;

use super::testing::*;
use super::*;
use crate::{Event, Marker};

/// A coordinator with the group `g`, in a cluster where the topic `t` is a mirror.
struct Standby/*>StandbyFixture*/ {
    bench/*>harness*/: Bench,
    topic: TopicId,
    /// The revision of the topic's role that the mirror's writes state.
    revision: u32,
}

impl Standby {
    fn new() -> Self {
        let mut harness = Bench::new();
        let topic = harness.topic("t", 1);
        let mut standby = Self {
            bench: harness,
            topic,
            revision: 0,
        };
        standby.enter(Role::Mirror);
        standby
    }

    /// Gives the topic a role, with a new generation and revision.
    fn enter/*>set_role*/(&mut self, role: Role) {
        self.revision += 1;
        self.bench.topics.1 = Some(TopicRole {
            role,
            generation: self.revision,
            revision: self.revision,
        });
    }

    fn commit_of/*>commit_request*/(&self, offset: i64) -> Commit {
        let mut commit = commit("g", outside(), "t", offset);
        commit.topics[0].id = self.topic;
        commit
    }

    fn commit/*>commit_as_client*/(&mut self, offset: i64) {
        self.bench
            .tell(Request::Commit(self.commit_of(offset)))
            .unwrap();
    }

    /// Sends a mirror write, and returns whether all its changes were applied.
    fn write(&mut self, offsets: Vec<OffsetChange>, notes: Vec<NoteChange>) -> bool {
        let write = MirrorWrite {
            group: "g".to_owned(),
            offsets,
            notes,
        };
        self.bench.tell(Request::MirrorWrite(write)).unwrap()
            == Reply::MirrorWritten { skipped_count: 0 }
    }

    /// Changes the offset as the mirror if it equals `expected`, and returns whether it did.
    fn mirror/*>mirror_offset*/(&mut self, expected: Option<i64>, offset: Option<i64>) -> bool {
        let change = OffsetChange {
            topic: self.topic,
            partition: 0,
            revision: self.revision,
            expected: expected.map(Offset),
            offset: offset.map(Offset),
            metadata: String::new(),
        };
        self.write(vec![change], Vec::new())
    }

    /// Changes the note if it equals `expected`, and returns whether it did.
    fn note/*>write_note*/(&mut self, expected: &str, note: &str) -> bool {
        let change = NoteChange {
            topic: self.topic,
            partition: 0,
            expected: expected.into(),
            note: note.into(),
        };
        self.write(Vec::new(), vec![change])
    }

    /// Returns the mirror's view of the group. Also asserts that the log and a snapshot of the
    /// state restore the same view.
    fn view(&mut self) -> MirrorView {
        let read = |harness: &mut Bench| match harness.tell(Request::MirrorRead("g".to_owned())) {
            Ok(Reply::MirrorView(view)) => view,
            other => panic!("{other:?}"),
        };
        let view = read(&mut self.bench);
        for log in [self.bench.log.clone(), self.bench.retold()] {
            assert_eq!(read(&mut self.bench.twin(log)), view);
        }
        view
    }

    /// Returns the committed offset with its author.
    fn held/*>stored_offset*/(&mut self) -> Option<(i64, OffsetAuthor)> {
        self.view()
            .offsets
            .pop()
            .map(|stored| (stored.offset.0, stored.author))
    }
}

#[test]
fn the_mirror_lowers_and_deletes_its_offset_but_a_late_write_is_skipped() {
    let mut standby = Standby::new();
    assert!(standby.mirror(None, Some(1000)));
    assert!(standby.mirror(Some(1000), Some(300)));
    assert!(!standby.mirror(Some(1000), Some(900)));
    standby.revision -= 1;
    assert!(!standby.mirror(Some(300), Some(900)));
    standby.revision += 1;
    assert_eq!(standby.held(), Some((300, OffsetAuthor::Mirror)));
    assert!(standby.mirror(Some(300), None));
    assert_eq!(standby.held(), None);
}

#[test]
fn a_commit_of_a_client_stays_until_the_topic_becomes_a_mirror_again() {
    let mut standby = Standby::new();
    assert!(standby.mirror(None, Some(5)));
    standby.commit(5);
    assert!(!standby.mirror(Some(5), Some(9)) && !standby.mirror(Some(5), None));
    assert_eq!(standby.held(), Some((5, OffsetAuthor::Client)));
    standby.enter(Role::Writable);
    assert!(!standby.mirror(Some(5), Some(2)));
    standby.enter(Role::Mirror);
    assert_eq!(standby.held(), Some((5, OffsetAuthor::EarlierRole)));
    assert!(standby.mirror(Some(5), Some(2)));
}

#[test]
fn an_open_transaction_or_a_member_keeps_the_mirror_out() {
    let mut standby = Standby::new();
    let producer = producer(1);
    let staged = TransactionalCommit {
        producer,
        commit: standby.commit_of(7),
    };
    standby
        .bench
        .tell(Request::TransactionalCommit(staged))
        .unwrap();
    assert!(!standby.mirror(None, Some(9)));
    standby.bench.event(Event::Marker(Marker {
        producer,
        committed: true,
    }));
    assert_eq!(standby.held(), Some((7, OffsetAuthor::Client)));

    let mut standby = Standby::new();
    assert!(standby.mirror(None, Some(9)));
    standby.bench.stable(1);
    assert!(!standby.mirror(Some(9), None));
}

#[test]
fn nothing_new_is_stored_before_the_upgrade_is_finalized() {
    let mut standby = Standby::new();
    standby.bench.topics.1 = None;
    standby.commit(5);
    assert!(!standby.mirror(Some(5), Some(5)) && !standby.note("", "a"));
    standby.enter(Role::Mirror);
    assert_eq!(standby.held(), Some((5, OffsetAuthor::Unknown)));
    standby
        .bench
        .tell(Request::MirrorCommit(standby.commit_of(6)))
        .unwrap();
    assert_eq!(standby.held(), Some((6, OffsetAuthor::Mirror)));
}

#[test]
fn a_mirrored_offset_expires_only_well_after_the_promotion() {
    let mut standby = Standby::new();
    let retention = standby.bench.settings.groups.offsets_retention;
    assert!(standby.mirror(None, Some(5)));
    standby.bench.pass(retention * 3);
    standby.enter(Role::Writable);
    standby.bench.reload();
    standby.bench.pass(retention * 3 / 4);
    assert!(standby.held().is_some());
    standby.bench.pass(retention);
    assert_eq!(standby.held(), None);
}

#[test]
fn a_note_outlives_its_group_by_the_retention() {
    let mut standby = Standby::new();
    let retention = standby.bench.settings.groups.offsets_retention;
    assert!(standby.mirror(None, Some(5)) && standby.note("", "a"));
    assert!(!standby.note("", "b") && standby.note("a", "c"));
    standby.bench.pass(retention * 2);
    standby.bench.tell(Request::Delete("g".to_owned())).unwrap();
    standby.bench.pass(retention / 2);
    assert_eq!(standby.view().notes, [("t".to_owned(), 0, b"c".to_vec())]);
    standby.bench.pass(retention);
    assert_eq!(standby.view(), MirrorView::default());
}
