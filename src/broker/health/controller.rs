//! Whether the metadata has a leader or can elect one. A voter that can be reached may still take no part.

use corelog_base::{GroupId, NodeId};

use super::Answers;
use super::cluster::listed;
use crate::status::findings::FindingKind;
use crate::view::View;

const QUORUM_LOST: FindingKind = FindingKind::problem("controller_quorum_lost");
const NO_CONTROLLER: FindingKind = FindingKind::problem("no_controller");

const RECOVER: &str = "stop all nodes and run 'corelog log recover' on the one that has most";

/// Why no topic or setting can change, and what ends that.
pub(super) fn trouble(
    view: &View<'_>,
    answers: &Answers<'_>,
    silent: &[NodeId],
) -> Option<(FindingKind, String)> {
    let group = GroupId::METADATA;
    let voters: Vec<NodeId> = view.image.voters().iter().map(|voter| voter.node).collect();
    let mut away = Vec::new();
    let mut mute = Vec::new();
    let mut stateless = Vec::new();
    for &node in &voters {
        if !view.can_reach(node) {
            away.push(node);
        } else if silent.contains(&node) {
            mute.push(node);
        } else if answers.is_called_unfit(group, node) {
            stateless.push(node);
        }
    }
    // The leader may be behind a cut link, or run a version without reports.
    let heard = view.leadership(group);
    let is_led =
        answers.led(group).is_some() || heard.leader.is_some() && !answers.is_denied(group, heard);
    let absent = away.len() + mute.len();
    if voters.is_empty() || is_led && 2 * away.len() < voters.len() {
        return None;
    }
    let sound = voters.len() - absent - stateless.len();
    // If all voters agree, half of them with their state are enough.
    if 2 * sound > voters.len() || absent == 0 && 2 * sound == voters.len() {
        let why = format!(
            "the controller quorum has no leader, so no topic or setting can change. Enough of its nodes {} answer for an \
             election: look again in a few seconds. If this lasts although all nodes run and reach each other, {RECOVER}",
            listed(&voters)
        );
        return Some((NO_CONTROLLER, why));
    }
    let reasons = [
        (format!("node {} cannot reach", view.node), away),
        ("no answer comes from".to_owned(), mute),
        ("the metadata has lost its state on".to_owned(), stateless),
    ];
    let reasons = reasons.iter().filter(|(_, nodes)| !nodes.is_empty());
    let reasons = Vec::from_iter(reasons.map(|(why, nodes)| format!("{why} {}", listed(nodes))));
    let why = format!(
        "the controller quorum is lost: of its nodes {}, {}. No topic or setting can change until a majority is back with \
         its latest data directories. If those are gone for good, {RECOVER}",
        listed(&voters),
        reasons.join(", and ")
    );
    Some((QUORUM_LOST, why))
}

/// The controller answers this node, and doesn't send it the metadata. A controller writes an entry when its term starts.
pub(super) fn unheard(view: &View<'_>, answers: &Answers<'_>) -> Option<String> {
    let led = answers.led(GroupId::METADATA)?;
    let (term, _) = view.consensus.last(GroupId::METADATA)?;
    (u64::try_from(led.epoch.0) != Ok(term.0)).then(|| format!(
"node {} has no metadata of the present controller. If this lasts although all nodes reach each other, the \
             controller quorum was restored from backups that don't know it: keep all data directories, {RECOVER}", view.node))
}
