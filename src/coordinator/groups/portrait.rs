//! All that a coordinator knows of its groups, to compare two of them in tests.

use std::collections::{BTreeMap, BTreeSet};

use super::classic::State;
use super::group::{Group, Members};
use super::replay_test::PRODUCERS;
use super::testing::*;
use super::*;
use crate::Marker;

/// What is known of each group.
pub(super) type Portrait = BTreeMap<String, Vec<String>>;

/// Shows where they part, with the lines before.
pub(super) fn compare(living: &Portrait, found: &Portrait) {
    for id in living.keys().chain(found.keys()) {
        let lines = |all: &Portrait| all.get(id).map(|lines| lines.join("\n"));
        let living = lines(living);
        let found = lines(found);
        let living = living.unwrap_or_default();
        let found = found.unwrap_or_default();
        let (living, found): (Vec<_>, Vec<_>) = (living.lines().collect(), found.lines().collect());
        let same = living.iter().zip(&found).take_while(|(a, b)| a == b);
        let from = same.count().saturating_sub(8);
        let part = |lines: &[&str]| {
            let lines = lines.iter().skip(from).take(16);
            lines.copied().collect::<Vec<_>>().join("\n")
        };
        let was = part(&living);
        let is = part(&found);
        assert!(living == found, "{id} was\n{was}\nand is\n{is}");
    }
}

/// Its members are not where they were when the group was stored.
pub(super) fn is_restless(group: &Group) -> bool {
    match &group.members {
        Members::Classic(classic) => {
            let rests = matches!(classic.state(), State::Empty | State::Stable);
            !rests || !classic.was_stored()
        }
        _ => false,
    }
}

/// What clients are told of every group, and what decides about what they will be told.
pub(super) fn portrait(bench: &mut Bench, restless: &BTreeSet<String>) -> Portrait {
    let mut all = BTreeMap::new();
    let Ok(Reply::Listed(listed)) = bench.tell(Request::List(List::default())) else {
        panic!("groups are always listed");
    };
    for listed in listed {
        let id = listed.group.clone();
        let mut lines = Vec::new();
        for require_stable in [false, true] {
            let told = bench.tell(Request::Fetch(Fetch {
                group: id.clone(),
                membership: None,
                topics: None,
                require_stable,
            }));
            lines.push(format!("{told:?}"));
        }
        let group = &bench.groups.groups[&id];
        let mut offsets = group.offsets.clone();
        lines.extend(offsets.each().map(|(topic, of)| format!("{topic} {of}")));
        // As if all transactions were committed.
        (0..PRODUCERS).for_each(|id| {
            offsets.decide(&Marker {
                producer: producer(id),
                committed: true,
            });
        });
        lines.extend(offsets.each().map(|(topic, of)| format!("{topic} {of}")));
        if restless.contains(&id) {
            if offsets.each().next().is_some() {
                all.insert(id, lines);
            }
            continue;
        }
        lines.push(match &group.members {
            Members::Classic(classic) => format!("{:?}", classic.record()),
            Members::Consumer(consumer) => consumer.portrait(),
            Members::Streams(streams) => streams.portrait(),
            Members::Share(_) => unreachable!("nobody shares here"),
        });
        lines.push(format!("{listed:?}"));
        for request in [
            Request::Describe(id.clone()),
            Request::DescribeConsumer(id.clone()),
            Request::DescribeStreams(id.clone()),
        ] {
            lines.push(format!("{:?}", bench.tell(request)));
        }
        all.insert(id, lines);
    }
    all
}
