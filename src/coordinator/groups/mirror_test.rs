//! Tests of the authors of offsets, and of the mirror's conditional writes.

use corelog_base::{MirrorRole, Offset, TopicId};
use corelog_wire::kafka::OffsetAuthor;

use super::testing::*;
use super::*;
use crate::{CoordinatorEvent, CoordinatorMarker};

/// A coordinator with the group `g`, in a cluster where the topic `t` is a mirror.
struct StandbyFixture {
    harness: GroupHarness,
    topic: TopicId,
    /// The revision of the topic's role that the mirror's writes state.
    revision: u32,
}

impl StandbyFixture {
    fn new() -> Self {
        let mut harness = GroupHarness::new();
        let topic = harness.create_topic("t", 1);
        let mut standby = Self { harness, topic, revision: 0 };
        standby.set_role(MirrorRole::Mirror);
        standby
    }

    /// Gives the topic a role, with a new generation and revision.
    fn set_role(&mut self, role: MirrorRole) {
        self.revision += 1;
        self.harness.topics.1 =
            Some(TopicRole { role, generation: self.revision, revision: self.revision });
    }

    fn commit_request(&self, offset: i64) -> OffsetCommitParams {
        let mut commit = commit("g", non_member(), "t", offset);
        commit.topics[0].id = self.topic;
        commit
    }

    fn commit_as_client(&mut self, offset: i64) {
        self.harness.call(GroupRequest::Commit(self.commit_request(offset))).unwrap();
    }

    /// Sends a mirror write, and returns whether all its changes were applied.
    fn write(&mut self, offsets: Vec<OffsetChange>, notes: Vec<NoteChange>) -> bool {
        let write = MirrorWrite { group: "g".to_owned(), offsets, notes };
        self.harness.call(GroupRequest::MirrorWrite(write)).unwrap() == GroupReply::MirrorSkipped(0)
    }

    /// Changes the offset as the mirror if it equals `expected`, and returns whether it did.
    fn mirror_offset(&mut self, expected: Option<i64>, offset: Option<i64>) -> bool {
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
    fn write_note(&mut self, expected: &str, note: &str) -> bool {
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
    fn view(&mut self) -> MirrorGroupView {
        let read = |harness: &mut GroupHarness| match harness
            .call(GroupRequest::MirrorRead("g".to_owned()))
        {
            Ok(GroupReply::MirrorView(view)) => view,
            other => panic!("{other:?}"),
        };

        let view = read(&mut self.harness);
        for log in [self.harness.log.clone(), self.harness.snapshot_log()] {
            assert_eq!(read(&mut self.harness.fork_with_log(log)), view);
        }
        view
    }

    /// Returns the committed offset with its author.
    fn stored_offset(&mut self) -> Option<(i64, OffsetAuthor)> {
        self.view().offsets.pop().map(|stored| (stored.offset.0, stored.author))
    }
}

#[test]
fn the_mirror_lowers_and_deletes_its_offset_but_a_late_write_is_skipped() {
    let mut standby = StandbyFixture::new();
    assert!(standby.mirror_offset(None, Some(1000)));
    assert!(standby.mirror_offset(Some(1000), Some(300)));
    assert!(!standby.mirror_offset(Some(1000), Some(900)));

    standby.revision -= 1;
    assert!(!standby.mirror_offset(Some(300), Some(900)));
    standby.revision += 1;
    assert_eq!(standby.stored_offset(), Some((300, OffsetAuthor::Mirror)));

    assert!(standby.mirror_offset(Some(300), None));
    assert_eq!(standby.stored_offset(), None);
}

#[test]
fn a_commit_of_a_client_stays_until_the_topic_becomes_a_mirror_again() {
    let mut standby = StandbyFixture::new();
    assert!(standby.mirror_offset(None, Some(5)));

    standby.commit_as_client(5);
    assert!(!standby.mirror_offset(Some(5), Some(9)) && !standby.mirror_offset(Some(5), None));
    assert_eq!(standby.stored_offset(), Some((5, OffsetAuthor::Client)));

    standby.set_role(MirrorRole::Writable);
    assert!(!standby.mirror_offset(Some(5), Some(2)));

    standby.set_role(MirrorRole::Mirror);
    assert_eq!(standby.stored_offset(), Some((5, OffsetAuthor::EarlierRole)));
    assert!(standby.mirror_offset(Some(5), Some(2)));
}

#[test]
fn an_open_transaction_or_a_member_keeps_the_mirror_out() {
    let mut standby = StandbyFixture::new();
    let producer = producer(1);
    let staged = TransactionalCommit { producer, commit: standby.commit_request(7) };
    standby.harness.call(GroupRequest::TransactionalCommit(staged)).unwrap();
    assert!(!standby.mirror_offset(None, Some(9)));
    standby
        .harness
        .deliver(CoordinatorEvent::Marker(CoordinatorMarker { producer, committed: true }));
    assert_eq!(standby.stored_offset(), Some((7, OffsetAuthor::Client)));

    let mut standby = StandbyFixture::new();
    assert!(standby.mirror_offset(None, Some(9)));
    standby.harness.form_stable_group(1);
    assert!(!standby.mirror_offset(Some(9), None));
}

#[test]
fn nothing_new_is_stored_before_the_upgrade_is_finalized() {
    let mut standby = StandbyFixture::new();
    standby.harness.topics.1 = None;

    standby.commit_as_client(5);
    assert!(!standby.mirror_offset(Some(5), Some(5)) && !standby.write_note("", "a"));

    standby.set_role(MirrorRole::Mirror);
    assert_eq!(standby.stored_offset(), Some((5, OffsetAuthor::Unknown)));

    assert!(standby.mirror_offset(Some(5), Some(6)));
    assert_eq!(standby.stored_offset(), Some((6, OffsetAuthor::Mirror)));
}

#[test]
fn a_mirrored_offset_expires_only_well_after_the_promotion() {
    let mut standby = StandbyFixture::new();
    let retention = standby.harness.settings.groups.offsets_retention;
    assert!(standby.mirror_offset(None, Some(5)));
    standby.harness.advance(retention * 3);

    standby.set_role(MirrorRole::Writable);
    standby.harness.reload();
    standby.harness.advance(retention * 3 / 4);
    assert!(standby.stored_offset().is_some());

    standby.harness.advance(retention);
    assert_eq!(standby.stored_offset(), None);
}

#[test]
fn a_note_outlives_its_group_by_the_retention() {
    let mut standby = StandbyFixture::new();
    let retention = standby.harness.settings.groups.offsets_retention;
    assert!(standby.mirror_offset(None, Some(5)) && standby.write_note("", "a"));
    assert!(!standby.write_note("", "b") && standby.write_note("a", "c"));

    standby.harness.advance(retention * 2);
    standby.harness.call(GroupRequest::Delete("g".to_owned())).unwrap();
    standby.harness.advance(retention / 2);
    assert_eq!(standby.view().notes, [("t".to_owned(), 0, b"c".to_vec())]);

    standby.harness.advance(retention);
    assert_eq!(standby.view(), MirrorGroupView::default());
}
