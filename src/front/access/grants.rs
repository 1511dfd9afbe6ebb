//! Caches the actions that one connection was allowed, so that they are neither authorized nor
//! audited again.

use std::collections::BTreeMap;

use corelog_cluster::{AclOperation, ResourceType};

use super::needs::Want;
use crate::audit::Fate;

/// The size limit of one connection's cache: about 3,000 resources with typical names. Further
/// resources are authorized in each request.
const BYTES_MAX/*>CACHE_BYTES_MAX*/: usize = 256 << 10;
/// The memory that a cache entry uses in addition to the resource's name.
const ENTRY_BYTES/*>ENTRY_OVERHEAD_BYTES*/: usize = 56;
/// The longest resource name that is kept to detect repeated audit lines within a request.
const AUDITED_NAME_BYTES_MAX: usize = BYTES_MAX / 8;
/// The bits that each resource type has in a bit set of actions, one per operation.
const BITS_PER_RESOURCE_TYPE: i8 = 16;

/// A cache of the actions that the ACLs have allowed one connection.
///
/// Refusals are not cached, because a client without any ACL could fill the memory with them.
#[derive(Default)]
pub(crate) struct Grants/*>GrantCache*/ {
    /// The revision of the ACLs for which the cached grants are valid.
    revision/*>acl_revision*/: u64,
    /// The allowed actions by resource name, with one bit per pair of resource type and operation.
    names/*>allowed_by_name*/: BTreeMap<Box<str>, u128>,
    /// The estimated memory of the cached grants.
    bytes/*>used_bytes*/: usize,
    /// The last action that the current request has written to the audit log.
    told/*>last_audited*/: Option<(AclOperation, ResourceType, Box<str>)>,
    /// Whether the audit log has dropped the line for the last audited action.
    is_untold/*>is_last_line_dropped*/: bool,
}

impl Grants {
    /// Returns whether the action is cached as allowed under this revision of the ACLs.
    pub(crate) fn has/*>contains*/(&self, revision: u64, action: Want<'_>) -> bool {
        let bits = self.names.get(action.name);
        self.revision == revision && bits.is_some_and(|bits| bits & bit(action) != 0)
    }

    /// Records whether the audit log has accepted the line for the last audited action.
    pub(crate) fn note_line/*>record_audit_outcome*/(&mut self, outcome: Fate) {
        self.is_untold = outcome == Fate::Dropped;
    }

    /// Caches an allowed action if there is space. A new ACL revision clears the cache first.
    ///
    /// A grant whose audit line was dropped is not cached, so the next request writes the line
    /// again.
    pub(crate) fn add/*>insert*/(&mut self, revision: u64, action: Want<'_>) {
        if self.is_untold {
            return;
        }
        if self.revision != revision {
                        self.revision = revision;
                        self.bytes = 0;
            self.names.clear();
        }
        let bytes = self.bytes + ENTRY_BYTES + action.name.len();
        match self.names.get_mut(action.name) {
            Some(bits) => *bits |= bit(action),
            None if bytes > BYTES_MAX => {}
            None => {
                self.bytes = bytes;
                self.names.insert(action.name.into(), bit(action));
            }
        }
    }

    /// Forgets the last audited action, so that a new request gets an audit line of its own.
    pub(crate) fn begin_request(&mut self) {
        self.told = None;
    }

    /// Remembers the action as audited, and returns false if the request has just audited the same
    /// one. So a request that names many partitions of a topic gets one audit line.
    pub(crate) fn is_news/*>should_audit*/(&mut self, action: Want<'_>) -> bool {
        let previous = self.told.as_ref();
        let previous = previous.map(|(operation, kind, name)| (*operation, *kind, &**name));
        if previous == Some((action.operation, action.resource_type, action.name)) {
            return false;
        }
        let is_short = action.name.len() <= AUDITED_NAME_BYTES_MAX;
        self.told = is_short.then(|| (action.operation, action.resource_type, action.name.into()));
        true
    }
}

/// Returns the bit for the action's resource type and operation. All pairs fit 128 bits, because
/// Kafka numbers resource types below 8 and operations below 16.
fn bit/*>action_bit*/(action: Want<'_>) -> u128 {
    1 << (action.resource_type.number() * BITS_PER_RESOURCE_TYPE + action.operation.number())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read/*>read_topic*/(name: &str) -> Want<'_> {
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
                let action = Want {
                    operation,
                    resource_type,
                    name: "t",
                };
                assert_eq!(grants.has(3, action), action == read("t"), "{action:?}");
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
