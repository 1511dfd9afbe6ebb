//! Decides what a machine receives for a valid join token. The first matching row applies:
//!
//! | the node that receives the token | it grants | needs quorum |
//! |---|---|---|
//! | is forming a new cluster | the authority's key | no |
//! | is otherwise not a member | nothing yet | |
//! | lists the machine's data directory as that of a stopped member | the key | no |
//! | is not connected to a majority of the voters | a short-lived certificate | no |
//! | any other | a short-lived certificate | yes |
//!
//! A machine requests admission with the short-lived certificate. Once it is listed as a member, it
//! presents its token again.
//!
//! Any applicant can read the members' incarnations, so naming one proves nothing. The machine must
//! also be at that member's address, or in a new cluster at an address in `--join`: see
//! `address_proof.rs`. Until it has shown that, it gets only the short-lived certificate.

use corelog_base::NodeId;
use corelog_peers::MemberInfo;

use crate::messages::JoiningMachine;

/// The credentials that a machine receives for a valid join token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum JoinGrant {
    /// The authority's key, for a machine that forms a new cluster with this node.
    KeyForInitialMember,
    /// The authority's key, for a machine that claims the data directory of this stopped member.
    KeyForMember(NodeId),
    /// A short-lived certificate, recorded only locally. There is no quorum, and the machine may be
    /// the missing voter.
    CertificateWithoutQuorum,
    /// A short-lived certificate, once the metadata has recorded the use.
    Certificate,
    /// Nothing yet, for this reason.
    RetryLater(&'static str),
}

/// Decides what a member grants for a valid token. `is_running` returns whether a member is this
/// node or is connected to it.
pub(super) fn decide_grant(
    members: &[MemberInfo],
    is_running: impl Fn(&MemberInfo) -> bool,
    machine: &JoiningMachine,
) -> JoinGrant {
    let has_same_data_dir =
        |member: &&MemberInfo| member.incarnation == machine.incarnation && member.incarnation != 0;
    let voters = members.iter().filter(|member| !member.is_learner);
    let has_majority =
        voters.clone().filter(|voter| is_running(voter)).count() > voters.count() / 2;

    match members.iter().find(has_same_data_dir) {
        Some(member) if is_running(member) => {
            JoinGrant::RetryLater("a node with this data directory is running")
        }
        Some(member) => JoinGrant::KeyForMember(NodeId(member.node)),
        None if machine.needs_key => {
            JoinGrant::RetryLater("it lists no member with this data directory")
        }
        None if !has_majority => JoinGrant::CertificateWithoutQuorum,
        None => JoinGrant::Certificate,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_is_not_running_gets_the_key() {
        let members = [(1, 11), (2, 12), (3, 13)].map(|(node, incarnation)| MemberInfo {
            node,
            incarnation,
            name: String::new(),
            replica: 0,
            is_learner: false,
            is_new: false,
        });
        let check = |running, incarnation, needs_key| {
            let machine = JoiningMachine { secret: String::new(), incarnation, needs_key };
            decide_grant(&members, |member| member.node <= running, &machine)
        };

        assert_eq!(check(1, 13, false), JoinGrant::KeyForMember(NodeId(3)));
        assert_eq!(check(2, 99, false), JoinGrant::Certificate);
        assert_eq!(check(1, 99, false), JoinGrant::CertificateWithoutQuorum);

        for incarnation in [12, 99] {
            assert!(matches!(check(2, incarnation, true), JoinGrant::RetryLater(_)));
        }
    }
}
