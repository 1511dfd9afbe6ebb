//! The table of Kafka APIs, with their keys and versions.

use std::fmt;
use std::ops::RangeInclusive;

/// Invokes a macro with the table of all APIs: key, versions, first flexible version and message
/// types. This crate supports only the APIs listed here. A broker chooses which of them it serves
/// and advertises.
macro_rules! with_apis {
    ($callback:ident) => {
        $callback! {
            Produce = 0, 3..=13, flexible 9, ProduceRequest<'a>, ProduceResponse<'a>;
            Fetch = 1, 4..=18, flexible 12, FetchRequest<'a>, FetchResponse<'a>;
            ListOffsets = 2, 1..=11, flexible 6, ListOffsetsRequest<'a>, ListOffsetsResponse<'a>;
            Metadata = 3, 0..=13, flexible 9, MetadataRequest<'a>, MetadataResponse<'a>;
            OffsetCommit = 8, 2..=10, flexible 8, OffsetCommitRequest<'a>, OffsetCommitResponse<'a>;
            OffsetFetch = 9, 1..=10, flexible 6, OffsetFetchRequest<'a>, OffsetFetchResponse<'a>;
            FindCoordinator = 10, 0..=6, flexible 3, FindCoordinatorRequest<'a>, FindCoordinatorResponse<'a>;
            JoinGroup = 11, 0..=9, flexible 6, JoinGroupRequest<'a>, JoinGroupResponse<'a>;
            Heartbeat = 12, 0..=4, flexible 4, HeartbeatRequest<'a>, HeartbeatResponse;
            LeaveGroup = 13, 0..=5, flexible 4, LeaveGroupRequest<'a>, LeaveGroupResponse<'a>;
            SyncGroup = 14, 0..=5, flexible 4, SyncGroupRequest<'a>, SyncGroupResponse<'a>;
            DescribeGroups = 15, 0..=6, flexible 5, DescribeGroupsRequest<'a>, DescribeGroupsResponse<'a>;
            ListGroups = 16, 0..=5, flexible 3, ListGroupsRequest<'a>, ListGroupsResponse<'a>;
            SaslHandshake = 17, 0..=1, flexible NEVER, SaslHandshakeRequest<'a>, SaslHandshakeResponse<'a>;
            ApiVersions = 18, 0..=5, flexible 3, ApiVersionsRequest<'a>, ApiVersionsResponse<'a>;
            CreateTopics = 19, 2..=7, flexible 5, CreateTopicsRequest<'a>, CreateTopicsResponse<'a>;
            DeleteTopics = 20, 1..=6, flexible 4, DeleteTopicsRequest<'a>, DeleteTopicsResponse<'a>;
            DeleteRecords = 21, 0..=2, flexible 2, DeleteRecordsRequest<'a>, DeleteRecordsResponse<'a>;
            InitProducerId = 22, 0..=5, flexible 2, InitProducerIdRequest<'a>, InitProducerIdResponse;
            OffsetForLeaderEpoch = 23, 2..=4, flexible 4, OffsetForLeaderEpochRequest<'a>, OffsetForLeaderEpochResponse<'a>;
            AddPartitionsToTxn = 24, 0..=5, flexible 3, AddPartitionsToTxnRequest<'a>, AddPartitionsToTxnResponse<'a>;
            AddOffsetsToTxn = 25, 0..=4, flexible 3, AddOffsetsToTxnRequest<'a>, AddOffsetsToTxnResponse;
            EndTxn = 26, 0..=5, flexible 3, EndTxnRequest<'a>, EndTxnResponse;
            WriteTxnMarkers = 27, 1..=2, flexible 1, WriteTxnMarkersRequest<'a>, WriteTxnMarkersResponse<'a>;
            TxnOffsetCommit = 28, 0..=6, flexible 3, TxnOffsetCommitRequest<'a>, TxnOffsetCommitResponse<'a>;
            DescribeAcls = 29, 1..=3, flexible 2, DescribeAclsRequest<'a>, DescribeAclsResponse<'a>;
            CreateAcls = 30, 1..=3, flexible 2, CreateAclsRequest<'a>, CreateAclsResponse<'a>;
            DeleteAcls = 31, 1..=3, flexible 2, DeleteAclsRequest<'a>, DeleteAclsResponse<'a>;
            DescribeConfigs = 32, 1..=4, flexible 4, DescribeConfigsRequest<'a>, DescribeConfigsResponse<'a>;
            AlterConfigs = 33, 0..=2, flexible 2, AlterConfigsRequest<'a>, AlterConfigsResponse<'a>;
            AlterReplicaLogDirs = 34, 1..=2, flexible 2, AlterReplicaLogDirsRequest<'a>, AlterReplicaLogDirsResponse<'a>;
            DescribeLogDirs = 35, 1..=5, flexible 2, DescribeLogDirsRequest<'a>, DescribeLogDirsResponse<'a>;
            SaslAuthenticate = 36, 0..=2, flexible 2, SaslAuthenticateRequest<'a>, SaslAuthenticateResponse<'a>;
            CreatePartitions = 37, 0..=3, flexible 2, CreatePartitionsRequest<'a>, CreatePartitionsResponse<'a>;
            CreateDelegationToken = 38, 1..=3, flexible 2, CreateDelegationTokenRequest<'a>, CreateDelegationTokenResponse<'a>;
            RenewDelegationToken = 39, 1..=2, flexible 2, RenewDelegationTokenRequest<'a>, RenewDelegationTokenResponse;
            ExpireDelegationToken = 40, 1..=2, flexible 2, ExpireDelegationTokenRequest<'a>, ExpireDelegationTokenResponse;
            DescribeDelegationToken = 41, 1..=3, flexible 2, DescribeDelegationTokenRequest<'a>, DescribeDelegationTokenResponse<'a>;
            DeleteGroups = 42, 0..=3, flexible 2, DeleteGroupsRequest<'a>, DeleteGroupsResponse<'a>;
            ElectLeaders = 43, 0..=2, flexible 2, ElectLeadersRequest<'a>, ElectLeadersResponse<'a>;
            IncrementalAlterConfigs = 44, 0..=1, flexible 1, IncrementalAlterConfigsRequest<'a>, IncrementalAlterConfigsResponse<'a>;
            AlterPartitionReassignments = 45, 0..=1, flexible 0, AlterPartitionReassignmentsRequest<'a>, AlterPartitionReassignmentsResponse<'a>;
            ListPartitionReassignments = 46, 0..=0, flexible 0, ListPartitionReassignmentsRequest<'a>, ListPartitionReassignmentsResponse<'a>;
            OffsetDelete = 47, 0..=0, flexible NEVER, OffsetDeleteRequest<'a>, OffsetDeleteResponse<'a>;
            DescribeClientQuotas = 48, 0..=1, flexible 1, DescribeClientQuotasRequest<'a>, DescribeClientQuotasResponse<'a>;
            AlterClientQuotas = 49, 0..=1, flexible 1, AlterClientQuotasRequest<'a>, AlterClientQuotasResponse<'a>;
            DescribeUserScramCredentials = 50, 0..=0, flexible 0, DescribeUserScramCredentialsRequest<'a>, DescribeUserScramCredentialsResponse<'a>;
            AlterUserScramCredentials = 51, 0..=0, flexible 0, AlterUserScramCredentialsRequest<'a>, AlterUserScramCredentialsResponse<'a>;
            DescribeQuorum = 55, 0..=2, flexible 0, DescribeQuorumRequest<'a>, DescribeQuorumResponse<'a>;
            UpdateFeatures = 57, 0..=2, flexible 0, UpdateFeaturesRequest<'a>, UpdateFeaturesResponse<'a>;
            DescribeCluster = 60, 0..=2, flexible 0, DescribeClusterRequest, DescribeClusterResponse<'a>;
            DescribeProducers = 61, 0..=0, flexible 0, DescribeProducersRequest<'a>, DescribeProducersResponse<'a>;
            UnregisterBroker = 64, 0..=0, flexible 0, UnregisterBrokerRequest, UnregisterBrokerResponse<'a>;
            DescribeTransactions = 65, 0..=0, flexible 0, DescribeTransactionsRequest<'a>, DescribeTransactionsResponse<'a>;
            ListTransactions = 66, 0..=2, flexible 0, ListTransactionsRequest<'a>, ListTransactionsResponse<'a>;
            ConsumerGroupHeartbeat = 68, 0..=1, flexible 0, ConsumerGroupHeartbeatRequest<'a>, ConsumerGroupHeartbeatResponse<'a>;
            ConsumerGroupDescribe = 69, 0..=1, flexible 0, ConsumerGroupDescribeRequest<'a>, ConsumerGroupDescribeResponse<'a>;
            ListConfigResources = 74, 0..=1, flexible 0, ListConfigResourcesRequest<'a>, ListConfigResourcesResponse<'a>;
            DescribeTopicPartitions = 75, 0..=0, flexible 0, DescribeTopicPartitionsRequest<'a>, DescribeTopicPartitionsResponse<'a>;
            ShareGroupHeartbeat = 76, 1..=1, flexible 0, ShareGroupHeartbeatRequest<'a>, ShareGroupHeartbeatResponse<'a>;
            ShareGroupDescribe = 77, 1..=1, flexible 0, ShareGroupDescribeRequest<'a>, ShareGroupDescribeResponse<'a>;
            ShareFetch = 78, 1..=2, flexible 0, ShareFetchRequest<'a>, ShareFetchResponse<'a>;
            ShareAcknowledge = 79, 1..=2, flexible 0, ShareAcknowledgeRequest<'a>, ShareAcknowledgeResponse<'a>;
            StreamsGroupHeartbeat = 88, 0..=1, flexible 0, StreamsGroupHeartbeatRequest<'a>, StreamsGroupHeartbeatResponse<'a>;
            StreamsGroupDescribe = 89, 0..=1, flexible 0, StreamsGroupDescribeRequest<'a>, StreamsGroupDescribeResponse<'a>;
            DescribeShareGroupOffsets = 90, 0..=1, flexible 0, DescribeShareGroupOffsetsRequest<'a>, DescribeShareGroupOffsetsResponse<'a>;
            AlterShareGroupOffsets = 91, 0..=0, flexible 0, AlterShareGroupOffsetsRequest<'a>, AlterShareGroupOffsetsResponse<'a>;
            DeleteShareGroupOffsets = 92, 0..=0, flexible 0, DeleteShareGroupOffsetsRequest<'a>, DeleteShareGroupOffsetsResponse<'a>;
            StreamsGroupTopologyDescriptionUpdate = 93, 0..=0, flexible 0, StreamsGroupTopologyDescriptionUpdateRequest<'a>, StreamsGroupTopologyDescriptionUpdateResponse<'a>;
            MirrorAppend = 20_000, 0..=0, flexible 0, MirrorAppendRequest<'a>, MirrorAppendResponse<'a>;
            AlterMirror = 20_001, 0..=0, flexible 0, AlterMirrorRequest<'a>, AlterMirrorResponse<'a>;
            MirrorOffsets = 20_002, 0..=0, flexible 0, MirrorOffsetsRequest<'a>, MirrorOffsetsResponse<'a>;
            MirrorPair = 20_003, 0..=0, flexible 0, MirrorPairRequest<'a>, MirrorPairResponse<'a>;
            AlterTier = 20_004, 0..=0, flexible 0, AlterTierRequest<'a>, AlterTierResponse<'a>;
            DescribeTier = 20_005, 0..=0, flexible 0, DescribeTierRequest<'a>, DescribeTierResponse<'a>;
            CheckTier = 20_006, 0..=0, flexible 0, CheckTierRequest<'a>, CheckTierResponse<'a>;
        }
    };
}
#[cfg(test)]
pub(crate) use with_apis;

/// The value of "first flexible version" for an API that has no flexible version.
pub(crate) const NEVER: i16 = i16::MAX;

/// Defines [`ApiKey`] from the table of APIs.
macro_rules! define {
    ($($name:ident = $number:literal, $min:literal..=$max:literal, flexible $flexible:expr,
        $request:ident $(<$rl:lifetime>)?, $response:ident $(<$sl:lifetime>)?;)*) => {
        /// An API whose messages are known here, in Kafka's numbering. Those from 20,000 on are
        /// corelog's own.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(i16)]
        /// A Kafka API that this crate can encode and decode. Keys from 20,000 on are corelog's
        /// extensions.
        pub enum ApiKey {
            $($name = $number,)*
        }

        impl ApiKey {
            /// All APIs, sorted by key.
            pub const ALL: &'static [ApiKey] = &[$(ApiKey::$name,)*];

            /// Returns the API with this key, or `None` if it is not supported.
            pub fn from_number(number: i16) -> Option<ApiKey> {
                match number {
                    $($number => Some(ApiKey::$name),)*
                    _ => None,
                }
            }

            /// Returns the versions that this crate can encode and decode.
            pub fn versions(self) -> RangeInclusive<i16> {
                match self {
                    $(ApiKey::$name => $min..=$max,)*
                }
            }

            /// Returns the first flexible version, or [`NEVER`].
            const fn flexible_from(self) -> i16 {
                match self {
                    $(ApiKey::$name => $flexible,)*
                }
            }
        }
    };
}

with_apis!(define);

impl ApiKey {
    /// Returns the API key as it appears in a request header.
    pub fn number(self) -> i16 {
        self as i16
    }

    /// Returns whether this version uses compact lengths and tagged fields (KIP-482). The request
    /// header then has tagged fields too.
    #[inline]
    pub fn is_flexible(self, version: i16) -> bool {
        version >= self.flexible_from()
    }

    /// Returns whether the response header has tagged fields. It does in flexible versions, except
    /// for ApiVersions (KIP-511).
    pub fn has_response_tags(self, version: i16) -> bool {
        self != ApiKey::ApiVersions && self.is_flexible(version)
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}({})", self.number())
    }
}
