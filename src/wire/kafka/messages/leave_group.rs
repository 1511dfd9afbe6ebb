//! LeaveGroup.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request LeaveGroup => LeaveGroupResponse<'a>;

    /// Removes members from a group.
    LeaveGroupRequest<'a> {
        group_id: &'a str [0..],
        /// The member that leaves. Later versions use `members`.
        member_id: &'a str [0..=2],
        members: Array<'a, MemberIdentity<'a>> [3..],
    }

    MemberIdentity<'a> {
        /// The member's id. Empty if a static member is identified by its instance id.
        member_id: &'a str [3..],
        group_instance_id: Option<&'a str> [3..] nullable [3..],
        reason: Option<&'a str> [5..] nullable [5..],
    }
}

message! {
    response LeaveGroup;

    LeaveGroupResponse<'a> {
        throttle_time_ms: i32 [1..],
        error_code: ErrorCode [0..],
        members: Array<'a, LeaveGroupMemberResponse<'a>> [3..],
    }

    LeaveGroupMemberResponse<'a> {
        member_id: &'a str [3..],
        group_instance_id: Option<&'a str> [3..] nullable [3..],
        error_code: ErrorCode [3..],
    }
}
