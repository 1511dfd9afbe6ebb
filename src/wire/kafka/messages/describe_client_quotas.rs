//! DescribeClientQuotas (KIP-546).

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request DescribeClientQuotas => DescribeClientQuotasResponse<'a>;

    /// Lists the quotas of the entities that match a filter.
    DescribeClientQuotasRequest<'a> {
        components: Array<'a, ClientQuotaComponent<'a>> [0..],
        /// Whether to exclude entities that have other types than those in `components`.
        strict: bool [0..],
    }

    /// The filter for one entity type.
    ClientQuotaComponent<'a> {
        entity_type: &'a str [0..],
        /// The kind of match: 0 the exact name, 1 the default entity, 2 any named entity.
        match_type: i8 [0..],
        /// The name for an exact match.
        _match: Option<&'a str> [0..] nullable [0..],
    }
}

message! {
    response DescribeClientQuotas;

    DescribeClientQuotasResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        entries: Option<Array<'a, ClientQuotaEntry<'a>>> [0..] nullable [0..],
    }

    ClientQuotaEntry<'a> {
        entity: Array<'a, ClientQuotaEntity<'a>> [0..],
        values: Array<'a, ClientQuotaValue<'a>> [0..],
    }

    ClientQuotaEntity<'a> {
        entity_type: &'a str [0..],
        /// The entity's name, or null for the default entity of the type.
        entity_name: Option<&'a str> [0..] nullable [0..],
    }

    ClientQuotaValue<'a> {
        key: &'a str [0..],
        value: f64 [0..],
    }
}
