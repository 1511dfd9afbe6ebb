//! Decides what a valid token buys. The first row that fits decides:
//!
//! | the node that is asked | the machine | it gets | needs the controller quorum |
//! |---|---|---|---|
//! | forms a new cluster | any | the authority's key | no |
//! | is no member otherwise | any | nothing yet | |
//! | has members that may run an earlier version, which knows no applicants | any | the key | no |
//! | lists the machine's data directory as a member's | that member is not running | the key | no |
//! | hears no majority of the voters | any other | a short certificate: it may be the voter that is missing | no |
//! | any other | any other | a short certificate | yes |
//!
//! With the short certificate a machine asks for its admission. Then it is listed, and shows its token again.
//!
//! Nothing proves that a data directory is the machine's own: any applicant can read the members' incarnations.

use corelog_base::NodeId;
use corelog_cluster::{LEVEL_OF_JOIN_TOKENS, LEVELS};
use corelog_peers::MemberInfo;

use crate::security::messages::Machine;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Grant {
    /// The metadata can't record it.
    Key,
    KeyOfMember(NodeId),
    CertificateWithoutQuorum,
    Certificate,
    Later(&'static str),
}

/// What a member grants. `runs` says whether a member is this node, or is connected with it.
pub(super) fn grant(
    level: u16,
    members: &[MemberInfo],
    runs: impl Fn(&MemberInfo) -> bool,
    machine: Option<&Machine>,
) -> Grant {
    // A new cluster has the lowest level until all its nodes have registered.
    if (LEVELS.start() + 1..LEVEL_OF_JOIN_TOKENS).contains(&level) {
        return Grant::Key;
    }
    let Some(machine) = machine else {
        return Grant::Later("the machine runs an older version of corelog");
    };
    let is_it =
        |member: &&MemberInfo| member.incarnation == machine.incarnation && member.incarnation != 0;
    let voters = members.iter().filter(|member| !member.is_learner);
    let has_majority = voters.clone().filter(|voter| runs(voter)).count() > voters.count() / 2;
    match members.iter().find(is_it) {
        Some(member) if runs(member) => Grant::Later("a node with this data directory is running"),
        Some(member) => Grant::KeyOfMember(NodeId(member.node)),
        None if machine.needs_key => Grant::Later("it knows no member with this data directory"),
        None if !has_majority => Grant::CertificateWithoutQuorum,
        None if level < LEVEL_OF_JOIN_TOKENS => Grant::Later("it is starting"),
        None => Grant::Certificate,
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
        let check = |level, running, machine: Option<(u64, bool)>| {
            let machine = machine.map(|(incarnation, needs_key)| Machine {
                secret: String::new(),
                incarnation,
                needs_key,
            });
            grant(
                level,
                &members,
                |member| member.node <= running,
                machine.as_ref(),
            )
        };
        assert_eq!(check(5, 3, None), Grant::Key);
        assert_eq!(
            check(6, 1, Some((13, false))),
            Grant::KeyOfMember(NodeId(3))
        );
        assert_eq!(check(6, 2, Some((99, false))), Grant::Certificate);
        assert_eq!(
            check(6, 1, Some((99, false))),
            Grant::CertificateWithoutQuorum
        );
        for (level, machine) in [
            (6, None),
            (6, Some((12, true))),
            (6, Some((99, true))),
            (2, Some((99, false))),
        ] {
            assert!(matches!(check(level, 2, machine), Grant::Later(_)));
        }
    }
}
