//! Leader transfer: hands a healthy leadership to another replica, because this node stops or that
//! replica is preferred.

use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use corelog_consensus::ConsensusInput;

use super::cx::{ReplicationContext, ReplicationDriver};
use crate::replica::Replica;
use crate::view::View;

/// How long a planned stop spends on transferring leaderships slice by slice.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(20);
/// The fewest partitions whose leadership is transferred together. A partition pauses only while
/// its own slice is transferred.
const SLICE_PARTITIONS_MIN: usize = 16;
/// The most slices into which a planned stop divides its leader transfers. With very many
/// partitions, the slices grow instead.
const SLICES_MAX: usize = 100;
/// How long a leader transfer waits for batches in flight to commit, before it proceeds anyway.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a planned stop waits for new leaders of the partitions that no node took over in their
/// slice.
const REMAINDER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a leader transfer waits for another node to take over.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);
/// The time between two checks for a new leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Transfers all leaderships of this core to other nodes before a planned stop, so that clients
/// notice no election.
pub(crate) async fn hand_over(core: &impl ReplicationDriver) {
    let rt = core.rt();
    let deadline = rt.now() + HAND_OVER_TIMEOUT;
    let led_groups = core.step_replication(|cx| transferable_groups(&cx.view));
    let slice_size = SLICE_PARTITIONS_MIN.max(led_groups.len().div_ceil(SLICES_MAX));

    let mut has_any_moved = false;
    for groups in led_groups.chunks(slice_size) {
        let transfers = groups.iter().map(|group| (*group, None)).collect();
        // If no partition of a slice moves, assume that no other node is available.
        let has_slice_moved = run(core, transfers).await;
        has_any_moved |= has_slice_moved;
        if !has_slice_moved || rt.now() >= deadline {
            break;
        }
    }

    // Give up the remaining leaderships all at once, because the listeners may close soon.
    core.step_replication(|cx| cx.effects.consensus_inputs.push(ConsensusInput::ResignAll));

    let deadline = rt.now() + REMAINDER_TIMEOUT;
    while has_any_moved && rt.now() < deadline && count_moved(core, &led_groups) < led_groups.len()
    {
        rt.sleep(LEADER_POLL_INTERVAL).await;
    }
}

/// Transfers the leadership of each group to the replica with the given id, or to any replica for
/// `None`. Requests wait meanwhile. Returns whether any group has another leader now.
pub(crate) async fn run(
    core: &impl ReplicationDriver,
    transfers: Vec<(GroupId, Option<u64>)>,
) -> bool {
    let groups: Vec<GroupId> = transfers.iter().map(|(group, _)| *group).collect();
    let rt = core.rt();
    let started_at = rt.now();

    core.step_replicas(&groups, |replica, _| replica.begin_transfer());
    while rt.now().since(started_at) < TRANSFER_TIMEOUT && count_moved(core, &groups) < groups.len()
    {
        core.step_replication(|cx| request_transfers(cx, &transfers, started_at));
        rt.sleep(LEADER_POLL_INTERVAL).await;
    }
    core.step_replicas(&groups, Replica::end_transfer);
    core.step_replication(|cx| announce_kept_leaderships(cx, &groups));

    count_moved(core, &groups) > 0
}

/// Returns the partitions that this core leads and that have a voter on another node.
fn transferable_groups(view: &View<'_>) -> Vec<GroupId> {
    let mut groups = Vec::new();
    for replica in view.replicas.values() {
        if replica.assignment.is_sole_replica() {
            continue;
        }

        let group = replica.assignment.group;
        if let Some(configuration) = view.consensus.configuration(group)
            && configuration.voters.iter().any(|voter| voter.node != view.node)
            && view.leads(group)
        {
            groups.push(group);
        }
    }
    groups
}

/// Announces again each of `groups` that this node still leads after its transfer.
///
/// The successor may be a candidate that can't flush its vote. It then follows nobody, and would
/// tell its clients that the partition has no leader.
fn announce_kept_leaderships(cx: &mut ReplicationContext<'_>, groups: &[GroupId]) {
    let view = cx.view;
    let kept = groups.iter().filter(|group| view.leads(**group));
    cx.effects.leader_changes.extend(kept.map(|group| (*group, view.leadership(*group))));
}

/// Returns how many of `groups` another node leads.
fn count_moved(core: &impl ReplicationDriver, groups: &[GroupId]) -> usize {
    core.step_replication(|cx| {
        groups
            .iter()
            .filter_map(|group| cx.view.leadership(*group).leader)
            .filter(|leader| *leader != cx.view.node)
            .count()
    })
}

/// Requests from consensus the transfer of each group that this core still leads and that has no
/// batch in flight. A follower takes over only if it has nearly caught up, so the caller repeats
/// this.
fn request_transfers(
    cx: &mut ReplicationContext<'_>,
    transfers: &[(GroupId, Option<u64>)],
    started_at: Monotonic,
) {
    let view = cx.view;
    let has_drain_timed_out = view.now().since(started_at) > DRAIN_TIMEOUT;

    for &(group, successor) in transfers {
        let replica = view.replicas.get(&group);
        let may_transfer =
            has_drain_timed_out || replica.is_none_or(|replica| replica.is_drained());
        if !may_transfer || !view.leads(group) {
            continue;
        }

        cx.effects.consensus_inputs.push(match successor {
            Some(to) => ConsensusInput::TransferLeadership { group, to },
            None => ConsensusInput::Resign { group },
        });
    }
}
