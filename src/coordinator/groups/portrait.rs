//! Dumps a coordinator's groups as text, so that tests can compare two coordinators.

use std::collections::{BTreeMap, BTreeSet};

use super::classic::State;
use super::group::{Group, Members};
use super::replay_test::PRODUCERS;
use super::testing::*;
use super::*;
use crate::Marker;

/// The state of each group as lines of text, by group id.
pub(super) type Portrait/*>StateDump*/ = BTreeMap<String, Vec<String>>;

/// Asserts that two dumps are equal, and shows the lines around their first difference.
pub(super) fn compare/*>assert_same_state*/(live: &Portrait, restored: &Portrait) {
    for id in live.keys().chain(restored.keys()) {
        let lines = |dump: &Portrait| dump.get(id).map(|lines| lines.join("\n"));
        let live = lines(live);
        let restored = lines(restored);
        let live = live.unwrap_or_default();
        let restored = restored.unwrap_or_default();
        let live: Vec<_> = live.lines().collect();
        let restored: Vec<_> = restored.lines().collect();
        let same = live.iter().zip(&restored).take_while(|(a, b)| a == b);
        let from = same.count().saturating_sub(8);
        let excerpt = |lines: &[&str]| {
            let lines = lines.iter().skip(from).take(16);
            lines.copied().collect::<Vec<_>>().join("\n")
        };
        let live_excerpt = excerpt(&live);
        let restored_excerpt = excerpt(&restored);
        assert!(live == restored, "{id} was\n{live_excerpt}\nand is\n{restored_excerpt}");
    }
}

/// Returns whether a classic group's members may differ from its record, because it is rebalancing
/// or was never stored.
pub(super) fn is_restless/*>has_unstored_members*/(group: &Group) -> bool {
    match &group.members {
        Members::Classic(classic) => {
            let is_at_rest = matches!(classic.state(), State::Empty | State::Stable);
            !is_at_rest || !classic.was_stored()
        }
        _ => false,
    }
}

/// Dumps every group's responses to clients, and the state that decides later responses. Of the
/// groups in `offsets_only`, the members are omitted.
pub(super) fn portrait/*>dump_state*/(harness: &mut Bench, offsets_only: &BTreeSet<String>) -> Portrait {
    let mut dump = BTreeMap::new();
    let Ok(Reply::Listed(listed)) = harness.tell(Request::List(List::default())) else {
        panic!("groups are always listed");
    };
    for listed in listed {
        let id = listed.group.clone();
        let mut lines = Vec::new();
        for require_stable in [false, true] {
            let reply = harness.tell(Request::Fetch(Fetch {
                group: id.clone(),
                membership: None,
                topics: None,
                require_stable,
            }));
            lines.push(format!("{reply:?}"));
        }
        let group = &harness.groups.groups[&id];
        let mut offsets = group.offsets.clone();
        lines.extend(offsets.each().map(|(topic, line)| format!("{topic} {line}")));
        // Commit all transactions in a copy, to expose the pending offsets.
        (0..PRODUCERS).for_each(|id| {
            offsets.decide(&Marker {
                producer: producer(id),
                committed: true,
            });
        });
        lines.extend(offsets.each().map(|(topic, line)| format!("{topic} {line}")));
        if offsets_only.contains(&id) {
            if offsets.each().next().is_some() {
                dump.insert(id, lines);
            }
            continue;
        }
        lines.push(match &group.members {
            Members::Classic(classic) => format!("{:?}", classic.record()),
            Members::Consumer(consumer) => consumer.portrait(),
            Members::Streams(streams) => streams.portrait(),
            Members::Share(_) => unreachable!("these tests have no share groups"),
        });
        lines.push(format!("{listed:?}"));
        for request in [
            Request::Describe(id.clone()),
            Request::DescribeConsumer(id.clone()),
            Request::DescribeStreams(id.clone()),
        ] {
            lines.push(format!("{:?}", harness.tell(request)));
        }
        dump.insert(id, lines);
    }
    dump
}
