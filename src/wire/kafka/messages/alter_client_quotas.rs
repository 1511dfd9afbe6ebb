//! AlterClientQuotas (KIP-546).

use super::ClientQuotaEntity;
use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request AlterClientQuotas => AlterClientQuotasResponse<'a>;

    /// Sets or removes the quotas of users and clients.
    AlterClientQuotasRequest<'a> {
        entries: Array<'a, AlterClientQuotasEntry<'a>> [0..],
        validate_only: bool [0..],
    }

    AlterClientQuotasEntry<'a> {
        entity: Array<'a, ClientQuotaEntity<'a>> [0..],
        ops: Array<'a, ClientQuotaOp<'a>> [0..],
    }

    /// A change to one quota of an entity.
    ClientQuotaOp<'a> {
        key: &'a str [0..],
        /// The new value. It is ignored if `remove` is set.
        value: f64 [0..],
        remove: bool [0..],
    }
}

message! {
    response AlterClientQuotas;

    AlterClientQuotasResponse<'a> {
        throttle_time_ms: i32 [0..],
        entries: Array<'a, AlterClientQuotasResult<'a>> [0..],
    }

    AlterClientQuotasResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        entity: Array<'a, ClientQuotaEntity<'a>> [0..],
    }
}
