//! The APIs of the native protocol, and the negotiation of their versions.

/// An API of the native protocol, by its number in the frame header.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u16)]
pub enum Api {
    /// Exchanges identities and version ranges. Version 2 is the SASL login.
    Hello = 1,
    /// Describes topics and their leaders. Version 2 adds the addresses of all nodes, and can push
    /// changes.
    Metadata = 2,
    CreateTopic = 3,
    DeleteTopic = 4,
    /// Allocates a producer id for an idempotent producer.
    InitProducer = 5,
    Produce = 6,
    Fetch = 7,
    /// Starts a stream of pushed batches. Each response frame but the last has
    /// [`super::FLAG_MORE`].
    Subscribe = 8,
    /// Lets a subscription send more bytes. It has no response.
    Credit = 9,
    /// Ends a subscription, whose last frame then lacks [`super::FLAG_MORE`]. It has no response of
    /// its own.
    Unsubscribe = 10,
    ListOffsets = 11,
    /// Returns a topic's settings.
    DescribeTopic = 12,
    FindCoordinator = 13,
    GroupHeartbeat = 14,
    OffsetCommit = 15,
    OffsetFetch = 16,
    InitTransactions = 17,
    TxnOffsetCommit = 18,
    EndTransaction = 19,
}

impl Api {
    pub const ALL: [Api; 19] = [
        Api::Hello,
        Api::Metadata,
        Api::CreateTopic,
        Api::DeleteTopic,
        Api::InitProducer,
        Api::Produce,
        Api::Fetch,
        Api::Subscribe,
        Api::Credit,
        Api::Unsubscribe,
        Api::ListOffsets,
        Api::DescribeTopic,
        Api::FindCoordinator,
        Api::GroupHeartbeat,
        Api::OffsetCommit,
        Api::OffsetFetch,
        Api::InitTransactions,
        Api::TxnOffsetCommit,
        Api::EndTransaction,
    ];

    /// Returns the API's number in a frame header.
    pub const fn number(self) -> u16 {
        self as u16
    }

    pub fn from_number(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|api| api.number() == number)
    }

    /// Returns the versions of this API that this build supports.
    pub const fn range(self) -> ApiRange {
        let (min, max) = match self {
            Api::Hello | Api::Metadata | Api::Subscribe => (1, 2),
            Api::Fetch | Api::ListOffsets => (2, 2),
            Api::Produce => (2, 3),
            _ => (1, 1),
        };
        ApiRange { api: self.number(), min, max }
    }
}

/// The versions of an API that one side supports, both inclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ApiRange {
    /// The API's number, which may be unknown to this build.
    pub api: u16,
    pub min: u16,
    pub max: u16,
}

/// Returns the highest version that both sides support, if there is one.
pub fn negotiate_version(local: ApiRange, peer: ApiRange) -> Option<u16> {
    debug_assert_eq!(local.api, peer.api);
    let version = local.max.min(peer.max);
    (version >= local.min && version >= peer.min).then_some(version)
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;

    fn check(local: RangeInclusive<u16>, peer: RangeInclusive<u16>, expected: Option<u16>) {
        let range = |versions: &RangeInclusive<u16>| ApiRange {
            api: 6,
            min: *versions.start(),
            max: *versions.end(),
        };
        assert_eq!(negotiate_version(range(&local), range(&peer)), expected);
        assert_eq!(negotiate_version(range(&peer), range(&local)), expected);
    }

    #[test]
    fn the_lower_maximum_counts_if_both_have_it() {
        check(1..=2, 1..=2, Some(2));
        check(1..=2, 1..=3, Some(2));
        check(1..=2, 1..=1, Some(1));
        check(1..=2, 2..=3, Some(2));
        check(1..=2, 3..=4, None);
    }

    #[test]
    fn numbers_are_frozen() {
        for (number, api) in (1..).zip(Api::ALL) {
            assert_eq!(api.number(), number);
            assert_eq!(Api::from_number(number), Some(api));
        }
        assert_eq!(Api::from_number(0), None);
        assert_eq!(Api::from_number(20), None);
    }
}
