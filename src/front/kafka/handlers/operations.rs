//! Bit sets of the operations that a client may do on a resource (KIP-430). Bit n stands for the operation numbered n.

use corelog_cluster::AclOperation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
    IdempotentWrite, Read, Write,
};
use corelog_cluster::{CLUSTER_RESOURCE, Image, ResourceType};
use corelog_wire::kafka::ErrorCode;

use super::super::call::Call;
use crate::access::Want;

const NOT_ASKED: i32 = i32::MIN;

const TOPIC: &[AclOperation] = &[
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    DescribeConfigs,
    AlterConfigs,
];
const CLUSTER: &[AclOperation] = &[
    Create,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
];
const GROUP: &[AclOperation] = &[Read, Delete, Describe, DescribeConfigs, AlterConfigs];

/// A topic without a name was asked for by an id that is unknown or forbidden.
pub fn of_topic(call: &Call, image: &Image, name: Option<&str>) -> i32 {
    if name.is_none() && call.context.access.is_enforced() {
        return NOT_ASKED;
    }
    let name = name.unwrap_or_default();
    allowed(call, image, ResourceType::Topic, name, TOPIC).unwrap_or(NOT_ASKED)
}

pub fn of_group(call: &Call, asked: bool, name: &str) -> i32 {
    let look = |image: &Image| allowed(call, image, ResourceType::Group, name, GROUP);
    let found = asked.then(|| call.context.broker.image(look));
    found.flatten().unwrap_or(NOT_ASKED)
}

/// Kafka tells nothing of a group whose members have a topic that the client may not describe.
pub fn of_described<T>(call: &Call, asked: bool, name: &str, found: &Result<T, ErrorCode>) -> i32 {
    let is_hidden = found.as_ref().err() == Some(&ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    of_group(call, asked && !is_hidden, name)
}

pub fn of_cluster(call: &Call, asked: bool) -> i32 {
    let kind = ResourceType::Cluster;
    let look = |image: &Image| allowed(call, image, kind, CLUSTER_RESOURCE, CLUSTER);
    if asked {
        call.context.broker.image(look).unwrap_or(0)
    } else {
        NOT_ASKED
    }
}

/// None if the client may not describe the resource.
fn allowed(
    call: &Call,
    image: &Image,
    resource_type: ResourceType,
    name: &str,
    operations: &[AclOperation],
) -> Option<i32> {
    let rights = call.rights();
    let is_allowed = |&operation: &AclOperation| {
        let want = Want {
            operation,
            resource_type,
            name,
        };
        !rights.access.is_enforced() || rights.allows(image, want)
    };
    let all = operations.iter().copied().filter(is_allowed);
    is_allowed(&Describe).then(|| all.fold(0, |bits, operation| bits | 1 << operation.number()))
}
