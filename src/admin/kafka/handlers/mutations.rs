//! Applies the quota `controller_mutation_rate` to requests that create or delete partitions.

use corelog_front::kafka::excess;
use corelog_front::kafka::{Call, Fault};
use corelog_front::operation::{Excess, Mutation, Mutations};

/// Checks the parts of a request against the client's mutation quota, with [`Mutations::admit`].
/// The caller charges the outcomes to the returned value. A request that only validates is free.
pub(super) fn admit<'c, M: Mutation>(
    call: &'c Call,
    parts: &mut [Result<M, Fault>],
    validate_only: bool,
) -> Mutations<'c> {
    let excess = if validate_only {
        Excess::Free
    } else {
        excess(call.api.key, call.version)
    };
    Mutations::admit(&call.context.broker, call.session.account(), parts, excess)
}
