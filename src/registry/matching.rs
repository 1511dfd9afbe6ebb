//! Decides which version a client's schema stands for. One text may be in several versions, with
//! other contracts. A consumer undoes the rules of the version that a record names, so a producer
//! must get the one whose rules it has applied.
//!
//! | order | the version's contract is |
//! |---|---|
//! | 1 | the one that the client states, or none if it states none |
//! | 2 | the same, apart from `confluent:version` |
//! | 3 | the one that a new version would get. The response shows it to the client |

use crate::compatibility::{Candidate, Decision};
use crate::contract::ContractKey;
use crate::inheritance::{has_configured_contract, new_contract};
use crate::state::{Deleted, RegistryState, Version};

/// Why a version is searched.
#[derive(Clone, Copy)]
pub(crate) enum Search {
    LookUp(Deleted),
    /// A registration, which adds a version if there is none.
    Register(Requested),
}

/// The id and the version that a registration demands.
#[derive(Clone, Copy, Default)]
pub(crate) struct Requested {
    /// The id to import.
    pub(crate) id: Option<i32>,
    pub(crate) version: RequestedVersion,
}

/// The place that a schema must have in its subject.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum RequestedVersion {
    #[default]
    Any,
    /// The schema becomes the latest version, even if an earlier one has it.
    Latest,
    Number(i32),
}

/// A condition on the contract of a version.
#[derive(Clone, Copy)]
enum ContractFilter {
    Same(ContractKey),
    /// Only the version's own number may be stated as `confluent:version`.
    Equivalent(ContractKey),
}

impl Search {
    /// Finds the version that a candidate stands for.
    pub(crate) fn find<'s>(
        self,
        state: &'s RegistryState,
        candidate: &Candidate<'_>,
    ) -> Decision<Option<&'s Version>> {
        let (deleted, requested) = match self {
            Self::LookUp(deleted) => (deleted, Requested::default()),
            Self::Register(requested) => (Deleted::Hidden, requested),
        };
        let versions = || state.versions(candidate.subject, deleted);
        let number = match requested.version {
            RequestedVersion::Any => None,
            RequestedVersion::Latest => versions().next_back().map(|latest| latest.number),
            RequestedVersion::Number(number) => Some(number),
        };

        for filter in self.contract_filters(state, candidate) {
            let is_eligible = |version: &Version| {
                filter.admits(version)
                    && requested.id.is_none_or(|id| id == version.id)
                    && number.is_none_or(|number| number == version.number)
            };
            if versions().any(is_eligible)
                && let Some(found) = candidate.find_equal(state, deleted, is_eligible)?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the conditions on the contract, in the order in which they are tried.
    fn contract_filters(
        self,
        state: &RegistryState,
        candidate: &Candidate<'_>,
    ) -> Vec<ContractFilter> {
        let (subject, stated) = (candidate.subject, candidate.resolved.schema.contract_key);
        if matches!(self, Self::Register(Requested { id: Some(_), .. })) {
            return vec![ContractFilter::Same(stated)];
        }

        let mut filters = vec![ContractFilter::Same(stated), ContractFilter::Equivalent(stated)];
        match new_contract(state, subject, candidate.content()) {
            Ok(contract) => {
                // A default or an override also reaches producers whose text is known.
                if matches!(self, Self::Register(_)) && has_configured_contract(state, subject) {
                    filters.clear();
                }
                let key = ContractKey { version: stated.version, ..contract.into_key() };
                filters.push(ContractFilter::Equivalent(key));
            }
            // A malformed contract or setting must not stop the producers of the latest version.
            Err(_) if !candidate.content().has_contract() => {
                let latest = state.versions(subject, Deleted::Hidden).next_back();
                filters.extend(latest.map(|v| ContractFilter::Same(v.schema.contract_key)));
            }
            Err(_) => {}
        }
        filters
    }
}

impl ContractFilter {
    fn admits(self, version: &Version) -> bool {
        let stored = version.schema.contract_key;
        match self {
            Self::Same(key) => key == stored,
            Self::Equivalent(key) => {
                let number = stored.version.unwrap_or(version.number);
                key.digest == stored.digest && key.version.is_none_or(|stated| stated == number)
            }
        }
    }
}
