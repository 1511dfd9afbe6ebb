//! A group's configuration: its voters and learners. Each change is an entry of its log that lists all members.
//!
//! | bytes | field (little-endian) |
//! |---|---|
//! | 1 | version: 1 |
//! | 3 | number of voters, of those before, of learners |
//! | 4 | epoch of the target that it follows |
//! | 1 | 1 if it is final, else 0 |
//! | 3 | 0 |
//! | 12 each | id u64, node i32: in this order |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use corelog_base::{Member, NodeId};

use crate::api::StateLoss;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 12;
const MEMBER_BYTES: usize = 12;
/// Of each kind.
pub(crate) const MEMBERS_MAX: usize = 255;

/// A group's voters and learners.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Configuration {
    /// The preferred leader first.
    pub voters: Vec<Member>,
    /// While the voters change: those before. A majority of them must agree too. Some may be learners
    /// afterwards.
    pub before: Vec<Member>,
    /// They get the log, and decide nothing.
    pub learners: Vec<Member>,
    /// Of the target that it follows.
    pub epoch: u32,
    /// The same as before, once more. Whoever has this entry knows that the one before it is committed, and needs
    /// nobody else to lead. So others may go when it is committed.
    pub is_final: bool,
}

impl Configuration {
    /// Each once, the voters first.
    pub fn members(&self) -> Vec<Member> {
        let mut all: Vec<Member> = Vec::with_capacity(self.voters.len() + self.learners.len());
        for member in self.voters.iter().chain(&self.before).chain(&self.learners) {
            if !all.contains(member) {
                all.push(*member);
            }
        }
        all
    }

    /// As an entry of the log has it. None if that is not one.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }

    /// The voters are changing.
    pub fn is_joint(&self) -> bool {
        !self.before.is_empty()
    }

    /// Whether the replica on this node commits without any other.
    pub fn is_only_voter(&self, node: NodeId) -> bool {
        self.voters
            .iter()
            .chain(&self.before)
            .all(|voter| voter.node == node)
    }

    /// Whether the replicas for which this is true are a majority of the voters, and of those before.
    pub fn has_quorum(&self, is_one: impl Fn(&Member) -> bool) -> bool {
        let agree = |voters: &[Member]| {
            2 * voters.iter().filter(|voter| is_one(voter)).count() > voters.len()
        };
        agree(&self.voters) && (!self.is_joint() || agree(&self.before))
    }

    /// The election rule: whether the group gets a leader without an operator. `lost` says what each voter has lost, and
    /// gives None for one that doesn't answer.
    ///
    /// It takes a quorum of voters that have lost nothing, or else all voters; `lost_state.rs` says why.
    pub fn can_elect(&self, lost: impl Fn(&Member) -> Option<StateLoss>) -> bool {
        self.has_quorum(|voter| lost(voter) == Some(StateLoss::Nothing))
            || self.elects_unanimously(lost)
    }

    /// Whether all voters answer, and those with their state hold every committed entry between them. Only then do the
    /// votes of replicas that have lost something count.
    pub(crate) fn elects_unanimously(&self, lost: impl Fn(&Member) -> Option<StateLoss>) -> bool {
        let voters = || self.voters.iter().chain(&self.before);
        let has_state = |id| {
            voters().any(|voter| voter.id == id && lost(voter).is_some_and(|lost| !lost.is_state()))
        };
        voters().all(|voter| lost(voter).is_some()) && self.meets_every_quorum(has_state)
    }

    /// Whether each quorum has one of the replicas for which this is true, by their ids. Then these replicas together
    /// hold every committed entry.
    pub(crate) fn meets_every_quorum(&self, is_one: impl Fn(u64) -> bool) -> bool {
        let meets = |voters: &[Member]| {
            2 * voters.iter().filter(|voter| is_one(voter.id)).count() >= voters.len()
        };
        meets(&self.voters) && meets(&self.before)
    }

    /// The reverse of [`Configuration::read`].
    pub fn encode(&self) -> Bytes {
        let lists = [&self.voters, &self.before, &self.learners];
        let count: usize = lists.iter().map(|list| list.len()).sum();
        let mut bytes = BytesMut::with_capacity(HEADER_BYTES + MEMBER_BYTES * count);
        bytes.put_u8(VERSION);
        for list in lists {
            bytes.put_u8(u8::try_from(list.len()).expect("wishes are bounded"));
        }
        bytes.put_u32_le(self.epoch);
        bytes.put_u32_le(u32::from(self.is_final));
        for member in lists.into_iter().flatten() {
            bytes.put_u64_le(member.id);
            bytes.put_i32_le(member.node.0);
        }
        bytes.freeze()
    }

    /// # Errors
    /// These are no members that could agree.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let wrong = || "an entry with members cannot be read".to_owned();
        let (header, mut rest) = bytes.split_at_checked(HEADER_BYTES).ok_or_else(wrong)?;
        let [version, voters, before, learners, numbers @ ..] = header else {
            return Err(wrong());
        };
        let (epoch, mut is_final) = numbers.split_at(4);
        let is_final = is_final.get_u32_le();
        let counts = [*voters, *before, *learners].map(usize::from);
        let all = counts.iter().sum::<usize>() * MEMBER_BYTES;
        if *version != VERSION || rest.len() != all || *voters == 0 || is_final > 1 {
            return Err(wrong());
        }
        let mut take = |count| -> Vec<Member> {
            let member = |_| Member {
                id: rest.get_u64_le(),
                node: NodeId(rest.get_i32_le()),
            };
            (0..count).map(member).collect()
        };
        let configuration = Self {
            voters: take(counts[0]),
            before: take(counts[1]),
            learners: take(counts[2]),
            epoch: u32::from_le_bytes(epoch.try_into().map_err(|_| wrong())?),
            is_final: is_final == 1,
        };
        configuration.check()?;
        Ok(configuration)
    }

    /// # Errors
    /// An id that is 0, or that two have, or that stands twice in a list.
    pub(crate) fn check(&self) -> Result<(), String> {
        let has_twin = |list: &[Member]| {
            let twin =
                |(at, member): (usize, &Member)| list[..at].iter().any(|m| m.id == member.id);
            list.iter().enumerate().any(twin)
        };
        let all = self.members();
        let lists = [&self.voters, &self.before, &self.learners, &all];
        let learns_and_votes = self.learners.iter().any(|m| self.voters.contains(m));
        if self.voters.is_empty()
            || learns_and_votes
            || all.iter().any(|member| member.id == 0)
            || lists.into_iter().any(|list| has_twin(list))
        {
            return Err(format!("these members cannot agree: {self:?}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> Vec<Member> {
        let member = |id: &u64| Member {
            node: NodeId(*id as i32 * 10),
            id: *id,
        };
        ids.iter().map(member).collect()
    }

    #[test]
    fn what_is_written_is_read_and_anything_else_refused() {
        let configuration = Configuration {
            voters: members(&[3, 1, 4]),
            before: members(&[1, 2, 3]),
            learners: members(&[2, 9]),
            epoch: 7,
            is_final: true,
        };
        let bytes = configuration.encode();
        assert_eq!(bytes[..12], [1, 3, 3, 2, 7, 0, 0, 0, 1, 0, 0, 0]);
        assert_eq!(bytes[12..24], [3, 0, 0, 0, 0, 0, 0, 0, 30, 0, 0, 0]);
        assert_eq!(Configuration::decode(&bytes), Ok(configuration.clone()));
        assert_eq!(configuration.members(), members(&[3, 1, 4, 2, 9]));
        for end in 0..bytes.len() {
            assert!(Configuration::decode(&bytes[..end]).is_err());
        }
        let wrong = |voters: &[u64], learners: &[u64]| Configuration {
            voters: members(voters),
            learners: members(learners),
            ..Configuration::default()
        };
        for (voters, learners) in [
            (&[][..], &[1][..]),
            (&[0], &[]),
            (&[1, 1], &[]),
            (&[1, 2], &[2]),
        ] {
            let configuration = wrong(voters, learners);
            assert!(
                Configuration::decode(&configuration.encode()).is_err(),
                "{configuration:?}"
            );
        }
    }

    /// One letter per replica from id 1 on: `s`ound, `u`nflushed records lost, state `l`ost, or `-` for away.
    #[test]
    fn an_election_takes_a_sound_quorum_or_all_voters() {
        let check = |voters: &[u64], before: &[u64], states: &str, expected: bool| {
            let configuration = Configuration {
                voters: members(voters),
                before: members(before),
                ..Configuration::default()
            };
            let lost = |voter: &Member| match states.as_bytes()[voter.id as usize - 1] {
                b's' => Some(StateLoss::Nothing),
                b'u' => Some(StateLoss::Records),
                b'l' => Some(StateLoss::Votes),
                _ => None,
            };
            assert_eq!(configuration.can_elect(lost), expected, "{states}");
        };
        let ids = [1, 2, 3, 4, 5];
        for states in ["s", "sl", "ul", "ss-", "ssl", "uuu", "uul", "ssll", "sssll"] {
            check(&ids[..states.len()], &[], states, true);
        }
        for states in [
            "l", "s-", "ll", "su-", "sl-", "sll", "slll", "ssl-", "sslll",
        ] {
            check(&ids[..states.len()], &[], states, false);
        }
        check(&[3, 4, 5], &[1, 2, 3], "-sss-", true);
        check(&[3, 4, 5], &[1, 2, 3], "--sss", false);
        check(&[3, 4, 5], &[1, 2, 3], "llsss", false);
    }
}
