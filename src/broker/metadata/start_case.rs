//! The decision table for how a replica starts.

use corelog_consensus::StateLoss;

/// The state in which the startup scan has found a replica's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Found/*>ScannedLog*/ {
    Nothing/*>Missing*/,
    Sound/*>Valid*/,
    /// The log is valid, but records that an earlier start has found the replica's state lost.
    Recovering,
    Corrupt,
}

/// The worst loss that the data directory has suffered while it held a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Directory/*>DirectoryState*/ {
    Intact,
    /// The power has failed, and this replica acknowledges before it flushes.
    Unflushed,
    /// The journals have lost frames that may have named groups.
    LostNames,
    /// Both unflushed records and the names of groups may be lost.
    UnflushedAndLostNames,
    /// The directory was replaced or restored, so it may lack the node's latest votes and
    /// acknowledgements.
    LostState,
}

/// The inputs of the table that decides how a replica starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Facts/*>StartFacts*/ {
    pub(crate) found/*>log*/: Found,
    pub(crate) directory: Directory,
    /// Whether the partition has no other replica.
    pub(crate) is_only/*>is_only_replica*/: bool,
}

/// How a replica starts, depending on what it may have lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Case/*>StartCase*/ {
    /// The replica has never voted or acknowledged anything.
    New,
    /// The replica has all that it has acknowledged, or at least all that any replica has.
    Intact,
    /// The replica has its votes, and may lack its last records. Its vote counts only if all voters
    /// agree.
    Unflushed,
    /// The replica may have lost its votes. It waits for a leader, or for
    /// `corelog cluster recover`.
    LostState,
    /// The log is corrupt, and the replica waits for a leader's snapshot. An only replica is read
    /// only.
    Corrupt,
}

/// A start case, and the values of each field of [`Facts`] to which it applies.
type Row/*>DecisionRow*/ = (
    Case,
    &'static [Found],
    &'static [Directory],
    &'static [bool],
);

/// Matches every state of the directory in the decision table.
const ANY: &[Directory] = &[
    Directory::Intact,
    Directory::Unflushed,
    Directory::LostNames,
    Directory::UnflushedAndLostNames,
    Directory::LostState,
];
/// Matches a replica in the decision table, whether or not it is the only one.
const EITHER: &[bool] = &[false, true];

/// Maps the facts of a replica's start to exactly one case. The columns are the case, the log, the
/// directory, and whether the replica is the only one.
#[rustfmt::skip]
const TABLE/*>DECISION_TABLE*/: [Row; 9] = {
    use Directory::{Intact, LostNames, LostState, Unflushed, UnflushedAndLostNames as Both};
    use Found::{Corrupt, Nothing, Recovering, Sound};
    [
        // A group's record is flushed before its first vote, with any durability.
        (Case::New,       &[Nothing],        &[Intact, Unflushed], EITHER),
        // The scan calls a log corrupt if lost frames may have held a part of it.
        (Case::Intact,    &[Sound],          &[Intact, LostNames], EITHER),
        (Case::Intact,    &[Sound],          &[Unflushed, Both],   &[true]),
        (Case::Unflushed, &[Sound],          &[Unflushed, Both],   &[false]),
        // This holds for an only replica too: an empty or old log must not assign offsets again.
        (Case::LostState, &[Nothing, Sound], &[LostState],         EITHER),
        (Case::LostState, &[Recovering],     ANY,                  EITHER),
        (Case::LostState, &[Nothing],        &[LostNames, Both],   &[false]),
        (Case::Corrupt,   &[Nothing],        &[LostNames, Both],   &[true]),
        (Case::Corrupt,   &[Corrupt],        ANY,                  EITHER),
    ]
};

impl Directory {
    /// Whether replicas may have voted or acknowledged without leaving a trace in this directory.
    pub(crate) fn has_lost_promises/*>may_have_lost_votes*/(self) -> bool {
        !matches!(self, Self::Intact | Self::Unflushed)
    }
}

impl Facts {
    /// Looks up how the replica starts in the decision table.
    pub(crate) fn case/*>start_case*/(self) -> Case {
        self.cases().next().expect("the table is complete")
    }

    /// Returns the cases of all table rows that match. A test shows that there is exactly one.
    fn cases/*>matching_cases*/(self) -> impl Iterator<Item = Case> {
        let is_match = move |(_, logs, directories, is_only): &Row| {
            logs.contains(&self.found)
                && directories.contains(&self.directory)
                && is_only.contains(&self.is_only)
        };
        TABLE.into_iter().filter(is_match).map(|(case, ..)| case)
    }
}

impl Case {
    /// Returns what consensus must assume that the replica has lost.
    pub(crate) fn forgot/*>state_loss*/(self) -> StateLoss {
        match self {
            Self::New | Self::Intact => StateLoss::Nothing,
            Self::Unflushed => StateLoss::Records,
            Self::LostState => StateLoss::Votes,
            Self::Corrupt => StateLoss::Everything,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all/*>all_facts*/() -> impl Iterator<Item = Facts> {
        let logs = [
            Found::Nothing,
            Found::Sound,
            Found::Recovering,
            Found::Corrupt,
        ];
        let pairs = logs
            .into_iter()
            .flat_map(|log| ANY.iter().map(move |directory| (log, *directory)));
        pairs.flat_map(|(log, directory)| {
            [false, true].map(|is_only| Facts {
                found: log,
                directory,
                is_only,
            })
        })
    }

    #[test]
    fn all_facts_meet_exactly_one_case() {
        assert_eq!(all().count(), 40);
        for facts in all() {
            assert_eq!(facts.cases().count(), 1, "{facts:?}");
        }
    }

    #[test]
    fn no_replica_of_a_lost_directory_counts_as_having_its_state() {
        for facts in all().filter(|facts| facts.directory == Directory::LostState) {
            assert!(facts.case().forgot().is_state(), "{facts:?}");
        }
    }
}
