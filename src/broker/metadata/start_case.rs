//! One table from the facts at a replica's start to its case.

use corelog_consensus::StateLoss;

/// What the scan has found of the replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Found {
    Nothing,
    Sound,
    /// Sound, and its record says that an earlier start has found its state lost.
    Recovering,
    Corrupt,
}

/// The worst that has happened to the data directory while it had this replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Directory {
    Intact,
    /// The power has failed, and this replica acknowledges before it flushes.
    Unflushed,
    /// The journals have lost frames that may have named groups.
    LostNames,
    /// Both of these.
    UnflushedAndLostNames,
    /// It is not the directory that made the node's last promises.
    LostState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Facts {
    pub(crate) found: Found,
    pub(crate) directory: Directory,
    /// The partition has no other replica.
    pub(crate) is_only: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Case {
    /// It has promised nothing yet.
    New,
    /// It has all that it has promised, or all that anybody has.
    Intact,
    /// It has its votes, and may lack the last records. Its vote counts if all voters agree.
    Unflushed,
    /// It waits for a leader, or for `corelog cluster recover`.
    LostState,
    /// It waits for a leader's snapshot. An only replica is read only.
    Corrupt,
}

type Row = (
    Case,
    &'static [Found],
    &'static [Directory],
    &'static [bool],
);

const ANY: &[Directory] = &[
    Directory::Intact,
    Directory::Unflushed,
    Directory::LostNames,
    Directory::UnflushedAndLostNames,
    Directory::LostState,
];
const EITHER: &[bool] = &[false, true];

/// Case, what was found, the directory, whether it is the only replica.
#[rustfmt::skip]
const TABLE: [Row; 9] = {
    use Directory::{Intact, LostNames, LostState, Unflushed, UnflushedAndLostNames as Both};
    use Found::{Corrupt, Nothing, Recovering, Sound};
    [
        // A group's record is flushed before its first vote, with any durability.
        (Case::New,       &[Nothing],        &[Intact, Unflushed], EITHER),
        // The scan calls a log corrupt if lost frames may have held a part of it.
        (Case::Intact,    &[Sound],          &[Intact, LostNames], EITHER),
        (Case::Intact,    &[Sound],          &[Unflushed, Both],   &[true]),
        (Case::Unflushed, &[Sound],          &[Unflushed, Both],   &[false]),
        // However few replicas there are: an empty or old log must not give out offsets again.
        (Case::LostState, &[Nothing, Sound], &[LostState],         EITHER),
        (Case::LostState, &[Recovering],     ANY,                  EITHER),
        (Case::LostState, &[Nothing],        &[LostNames, Both],   &[false]),
        (Case::Corrupt,   &[Nothing],        &[LostNames, Both],   &[true]),
        (Case::Corrupt,   &[Corrupt],        ANY,                  EITHER),
    ]
};

impl Directory {
    /// Replicas may have made promises of which it has no trace.
    pub(crate) fn has_lost_promises(self) -> bool {
        !matches!(self, Self::Intact | Self::Unflushed)
    }
}

impl Facts {
    pub(crate) fn case(self) -> Case {
        self.cases().next().expect("the table is complete")
    }

    fn cases(self) -> impl Iterator<Item = Case> {
        let meets = move |(_, found, directory, is_only): &Row| {
            found.contains(&self.found)
                && directory.contains(&self.directory)
                && is_only.contains(&self.is_only)
        };
        TABLE.into_iter().filter(meets).map(|(case, ..)| case)
    }
}

impl Case {
    pub(crate) fn forgot(self) -> StateLoss {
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

    fn all() -> impl Iterator<Item = Facts> {
        let found = [
            Found::Nothing,
            Found::Sound,
            Found::Recovering,
            Found::Corrupt,
        ];
        let pairs = found
            .into_iter()
            .flat_map(|f| ANY.iter().map(move |d| (f, *d)));
        pairs.flat_map(|(found, directory)| {
            [false, true].map(|is_only| Facts {
                found,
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
