//! DescribeAcls, CreateAcls and DeleteAcls (KIP-140, KIP-290).

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request DescribeAcls => DescribeAclsResponse<'a>;

    /// Lists the ACLs that match a filter.
    DescribeAclsRequest<'a> {
        resource_type_filter: i8 [0..],
        resource_name_filter: Option<&'a str> [0..] nullable [0..],
        /// The pattern type to match. The default, 3, is a literal name.
        pattern_type_filter: i8 [1..] = 3,
        principal_filter: Option<&'a str> [0..] nullable [0..],
        host_filter: Option<&'a str> [0..] nullable [0..],
        operation: i8 [0..],
        permission_type: i8 [0..],
    }
}

message! {
    response DescribeAcls;

    DescribeAclsResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        resources: Array<'a, DescribeAclsResource<'a>> [0..],
    }

    DescribeAclsResource<'a> {
        resource_type: i8 [0..],
        resource_name: &'a str [0..],
        pattern_type: i8 [1..] = 3,
        acls: Array<'a, AclDescription<'a>> [0..],
    }

    AclDescription<'a> {
        principal: &'a str [0..],
        host: &'a str [0..],
        operation: i8 [0..],
        permission_type: i8 [0..],
    }
}

message! {
    request CreateAcls => CreateAclsResponse<'a>;

    /// Adds ACLs.
    CreateAclsRequest<'a> {
        creations: Array<'a, AclCreation<'a>> [0..],
    }

    AclCreation<'a> {
        resource_type: i8 [0..],
        resource_name: &'a str [0..],
        resource_pattern_type: i8 [1..] = 3,
        principal: &'a str [0..],
        host: &'a str [0..],
        operation: i8 [0..],
        permission_type: i8 [0..],
    }
}

message! {
    response CreateAcls;

    CreateAclsResponse<'a> {
        throttle_time_ms: i32 [0..],
        results: Array<'a, AclCreationResult<'a>> [0..],
    }

    AclCreationResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
    }
}

message! {
    request DeleteAcls => DeleteAclsResponse<'a>;

    /// Deletes the ACLs that match any of the filters.
    DeleteAclsRequest<'a> {
        filters: Array<'a, DeleteAclsFilter<'a>> [0..],
    }

    DeleteAclsFilter<'a> {
        resource_type_filter: i8 [0..],
        resource_name_filter: Option<&'a str> [0..] nullable [0..],
        pattern_type_filter: i8 [1..] = 3,
        principal_filter: Option<&'a str> [0..] nullable [0..],
        host_filter: Option<&'a str> [0..] nullable [0..],
        operation: i8 [0..],
        permission_type: i8 [0..],
    }
}

message! {
    response DeleteAcls;

    DeleteAclsResponse<'a> {
        throttle_time_ms: i32 [0..],
        filter_results: Array<'a, DeleteAclsFilterResult<'a>> [0..],
    }

    DeleteAclsFilterResult<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        matching_acls: Array<'a, DeleteAclsMatchingAcl<'a>> [0..],
    }

    DeleteAclsMatchingAcl<'a> {
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        resource_type: i8 [0..],
        resource_name: &'a str [0..],
        pattern_type: i8 [1..] = 3,
        principal: &'a str [0..],
        host: &'a str [0..],
        operation: i8 [0..],
        permission_type: i8 [0..],
    }
}
