//! JoinGroup.

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request JoinGroup => JoinGroupResponse<'a>;

    /// Joins a classic group, or rejoins it in a rebalance.
    JoinGroupRequest<'a> {
        group_id: &'a str [0..],
        session_timeout_ms: i32 [0..],
        /// The time that members have to rejoin. It is -1 in version 0, where the session timeout
        /// applies.
        rebalance_timeout_ms: i32 [1..] = -1,
        /// The member's id. Empty in its first request.
        member_id: &'a str [0..],
        /// The id of a static member, or null.
        group_instance_id: Option<&'a str> [5..] nullable [5..],
        /// The class of protocols, such as `consumer` or `connect`. Only the members interpret it.
        protocol_type: &'a str [0..],
        /// The supported protocols, in order of preference.
        protocols: Array<'a, JoinGroupRequestProtocol<'a>> [0..],
        reason: Option<&'a str> [8..] nullable [8..],
    }

    JoinGroupRequestProtocol<'a> {
        name: &'a str [0..],
        metadata: &'a [u8] [0..],
    }
}

message! {
    response JoinGroup;

    JoinGroupResponse<'a> {
        throttle_time_ms: i32 [2..],
        error_code: ErrorCode [0..],
        generation_id: i32 [0..] = -1,
        protocol_type: Option<&'a str> [7..] nullable [7..],
        /// The chosen protocol. If there is none, it is null, or empty before version 7.
        protocol_name: Option<&'a str> [0..] nullable [7..] = Some(""),
        leader: &'a str [0..],
        /// Whether the leader must keep the existing assignment (KIP-814).
        skip_assignment: bool [9..],
        member_id: &'a str [0..],
        /// The group's members. Empty except in the response to the leader.
        members: Array<'a, JoinGroupResponseMember<'a>> [0..],
    }

    JoinGroupResponseMember<'a> {
        member_id: &'a str [0..],
        group_instance_id: Option<&'a str> [5..] nullable [5..],
        metadata: &'a [u8] [0..],
    }
}
