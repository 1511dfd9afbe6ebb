//! Applies the quota `controller_mutation_rate` to requests that create or delete partitions.

use corelog_front::kafka::over_quota_policy;
use corelog_front::kafka::{ApiError, KafkaCall};
use corelog_front::operation::{MutationCharge, OverQuotaPolicy, PartitionMutation};

/// Checks the parts of a request against the client's mutation quota, with
/// [`MutationCharge::admit`]. The caller charges the outcomes to the returned value. A request that
/// only validates is free.
pub(super) fn admit<'c, M: PartitionMutation>(
    call: &'c KafkaCall,
    parts: &mut [Result<M, ApiError>],
    validate_only: bool,
) -> MutationCharge<'c> {
    let excess = if validate_only {
        OverQuotaPolicy::Exempt
    } else {
        over_quota_policy(call.api.key, call.version)
    };
    MutationCharge::admit(&call.context.broker, call.session.account(), parts, excess)
}
