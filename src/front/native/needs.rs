//! The ACLs that each native API requires. They are the same as for the equivalent request in
//! Kafka's protocol.

use corelog_cluster::AclOperation::{
    Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
};
use corelog_wire::native::Api;

use crate::access::Needs;

/// Returns the ACL operations that `api` requires.
pub(super) fn of/*>for_api*/(api: Api) -> Needs {
    match api {
        Api::Hello | Api::Metadata | Api::ListOffsets => Needs::on_topic(Describe),
        Api::CreateTopic => Needs::CREATE,
        Api::DeleteTopic => Needs::on_topic(Delete).or_cluster(Delete),
        Api::DescribeTopic => Needs::on_topic(DescribeConfigs),
        Api::InitProducer => Needs::on_cluster(IdempotentWrite),
        Api::Produce => Needs::on_transactional_id(Write).and_topic(Write),
        Api::Fetch | Api::Subscribe => Needs::on_topic(Read),
        Api::FindCoordinator => Needs::on_transactional_id(Describe).and_group(Describe),
        Api::GroupHeartbeat => Needs::on_group(Read).and_topic(Describe),
        Api::OffsetCommit => Needs::on_group(Read).and_topic(Read),
        Api::OffsetFetch => Needs::on_group(Describe).and_topic(Describe),
        Api::InitTransactions | Api::EndTransaction => Needs::on_transactional_id(Write),
        Api::TxnOffsetCommit => Needs::on_transactional_id(Write)
            .and_group(Read)
            .and_topic(Read),
        // These refer only to a subscription of their own connection.
        Api::Credit | Api::Unsubscribe => Needs::NOTHING,
    }
}
