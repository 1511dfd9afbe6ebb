//! Determines which partitions are available to a member.

use std::collections::BTreeMap;

use corelog_base::TopicId;

use super::Assignment;
use super::member::Standing;

/// Returns the partitions in `wanted` that no member owns, or that this member itself was revoking.
pub(super) fn free/*>available_partitions*/(
    wanted: &Assignment,
    current: &Standing,
    owners: &BTreeMap<(TopicId, i32), String>,
) -> Assignment {
    let is_free = |partition: &(TopicId, i32)| {
        !owners.contains_key(partition) || current.revoking.contains(partition.0, partition.1)
    };
    wanted.each().filter(is_free).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::standing::{Phase, Target};

    const T: TopicId = TopicId([1; 16]);

    fn some/*>assignment*/(partitions: &[i32]) -> Assignment {
        partitions.iter().map(|p| (T, *p)).collect()
    }

    #[test]
    fn lets_go_before_it_gets/*>a_member_revokes_before_it_gets_partitions*/() {
        let current = Standing {
            epoch: 1,
            assigned: some(&[0, 1]),
            ..Standing::default()
        };
        let owned_by_member = |p: i32| ((T, p), "me".to_owned());
        let owners: BTreeMap<_, _> = [owned_by_member(0), owned_by_member(1), ((T, 2), "other".to_owned())].into();
        let target = some(&[1, 2, 3]);
        let reconcile = |current: &Standing, owned: Option<&Assignment>, owners| {
            current.next(&Target {
                epoch: 2,
                assigned: &target,
                owned,
                free: &|wanted| free(wanted, current, owners),
            })
        };
        let first = reconcile(&current, None, &owners);
        assert_eq!((first.phase, first.epoch), (Phase::Unrevoked, 1));
        assert_eq!(
            (&first.assigned, &first.revoking),
            (&some(&[1]), &some(&[0]))
        );
        assert_eq!(reconcile(&first, None, &owners), first);
        assert_eq!(reconcile(&first, Some(&some(&[0, 1])), &owners), first);
        let second = reconcile(&first, Some(&some(&[1])), &owners);
        assert_eq!(
            (second.phase, second.epoch, second.previous),
            (Phase::Unreleased, 2, 1)
        );
        assert_eq!(second.assigned, some(&[1, 3]));
        let owners: BTreeMap<_, _> = [owned_by_member(1), owned_by_member(3)].into();
        let third = reconcile(&second, None, &owners);
        assert_eq!(
            (third.phase, third.assigned),
            (Phase::Stable, some(&[1, 2, 3]))
        );
    }
}
