//! What one connection was allowed, so that it is neither judged nor written to the audit log again.

use std::collections::BTreeMap;

use corelog_cluster::{AclOperation, ResourceType};

use super::needs::Want;
use crate::audit::Fate;

/// Of one connection: about 3,000 resources with usual names. Further ones are judged in each request.
const BYTES_MAX: usize = 256 << 10;
/// What a name takes beside its text.
const ENTRY_BYTES: usize = 56;

/// Refusals are not kept: a client without any ACL could fill the memory with them.
#[derive(Default)]
pub(crate) struct Grants {
    /// Of the ACLs by which `names` were allowed.
    revision: u64,
    /// One bit for each type and operation that is allowed under a name.
    names: BTreeMap<Box<str>, u128>,
    bytes: usize,
    /// What the present request has written to the audit log last.
    told: Option<(AclOperation, ResourceType, Box<str>)>,
    /// The audit log has dropped that line.
    is_untold: bool,
}

impl Grants {
    pub(crate) fn has(&self, revision: u64, want: Want<'_>) -> bool {
        let bits = self.names.get(want.name);
        self.revision == revision && bits.is_some_and(|bits| bits & bit(want) != 0)
    }

    pub(crate) fn note_line(&mut self, fate: Fate) {
        self.is_untold = fate == Fate::Dropped;
    }

    /// A grant whose line was dropped is not kept, so the next request writes the line again.
    pub(crate) fn add(&mut self, revision: u64, want: Want<'_>) {
        if self.is_untold {
            return;
        }
        if self.revision != revision {
            (self.revision, self.bytes) = (revision, 0);
            self.names.clear();
        }
        let bytes = self.bytes + ENTRY_BYTES + want.name.len();
        match self.names.get_mut(want.name) {
            Some(bits) => *bits |= bit(want),
            None if bytes > BYTES_MAX => {}
            None => {
                self.bytes = bytes;
                self.names.insert(want.name.into(), bit(want));
            }
        }
    }

    pub(crate) fn begin_request(&mut self) {
        self.told = None;
    }

    /// False if the request has just told the same. A request that names many partitions of a topic gets one line.
    pub(crate) fn is_news(&mut self, want: Want<'_>) -> bool {
        let told = self.told.as_ref();
        let told = told.map(|(operation, kind, name)| (*operation, *kind, &**name));
        if told == Some((want.operation, want.resource_type, want.name)) {
            return false;
        }
        let is_short = want.name.len() <= BYTES_MAX / 8;
        self.told = is_short.then(|| (want.operation, want.resource_type, want.name.into()));
        true
    }
}

/// Kafka's numbers of types are below 8, and those of operations below 16.
fn bit(want: Want<'_>) -> u128 {
    1 << (want.resource_type.number() * 16 + want.operation.number())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str) -> Want<'_> {
        Want {
            operation: AclOperation::Read,
            resource_type: ResourceType::Topic,
            name,
        }
    }

    #[test]
    fn a_grant_holds_for_its_type_operation_name_and_revision_only() {
        let mut grants = Grants::default();
        grants.add(3, read("t"));
        for &resource_type in ResourceType::ALL {
            for &operation in AclOperation::ALL {
                let want = Want {
                    operation,
                    resource_type,
                    name: "t",
                };
                assert_eq!(grants.has(3, want), want == read("t"), "{want:?}");
            }
        }
        assert!(!grants.has(3, read("u")) && !grants.has(4, read("t")));
        grants.add(4, read("u"));
        assert!(grants.has(4, read("u")) && !grants.has(4, read("t")));
    }

    #[test]
    fn memory_is_bounded_and_early_grants_stay() {
        let mut grants = Grants::default();
        for number in 0..10_000 {
            grants.add(1, read(&format!("topic-{number}")));
        }
        assert!(grants.bytes <= BYTES_MAX && grants.names.len() > 3_000);
        assert!(grants.has(1, read("topic-0")) && !grants.has(1, read("topic-9999")));
    }
}
