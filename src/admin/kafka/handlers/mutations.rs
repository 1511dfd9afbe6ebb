//! The quota of the requests that create and delete partitions.

use corelog_front::kafka::excess;
use corelog_front::kafka::{Call, Fault};
use corelog_front::operation::{Excess, Mutation, Mutations};

/// [`Mutations::admit`], of a call. A request that only validates passes `is_trial`.
pub(super) fn admit<'c, M: Mutation>(
    call: &'c Call,
    parts: &mut [Result<M, Fault>],
    is_trial: bool,
) -> Mutations<'c> {
    let excess = if is_trial {
        Excess::Free
    } else {
        excess(call.api.key, call.version)
    };
    Mutations::admit(&call.context.broker, call.session.account(), parts, excess)
}
