//! The hints about nodes that are down. They need no figures, no history and no quorum.

use super::cluster::{Node, Status};
use crate::troubles::Hint;
use crate::words::counted;

/// One hint per node that is down. If the quorum is lost, its voters share one: only they can bring it back.
pub(crate) fn outages(status: &Status) -> Vec<Hint> {
    let down = status.nodes.iter().filter(|node| !node.is_reachable);
    let mut down: Vec<&Node> = down.collect();
    let voters = status.nodes.iter().filter(|node| node.is_voter).count();
    let left = voters - down.iter().filter(|node| node.is_voter).count();
    let lost = (voters > 0 && left * 2 <= voters).then(|| {
        let missing: Vec<&Node> = down.extract_if(.., |node| node.is_voter).collect();
        quorum_lost(status, &missing, voters / 2 + 1 - left)
    });
    let hint = |node: &&Node| {
        let effect = match (status.offline, status.under_replicated) {
            (0, 0) => "no partition misses it".to_owned(),
            (0, count) => format!(
                "{} under-replicated and none is offline, so don't stop another node",
                are(count)
            ),
            (count, _) => format!("{} offline", are(count)),
        };
        let Node { id, address, .. } = node;
        let message = format!("node {id} at {address} is down or cut off; {effect}");
        Hint {
            node: Some(node.id),
            since_ms: node.since_ms,
            ..Hint::new(Hint::NODE_DOWN, message)
        }
    };
    lost.into_iter().chain(down.iter().map(hint)).collect()
}

/// `needed` voters must come back.
fn quorum_lost(status: &Status, down: &[&Node], needed: usize) -> Hint {
    let ids: Vec<String> = down.iter().map(|node| node.id.to_string()).collect();
    let (who, remedy) = match ids.as_slice() {
        [first @ .., last] if !first.is_empty() => (
            format!("nodes {} and {last} are", first.join(", ")),
            match needed {
                1 => "one of these nodes is back".to_owned(),
                _ => format!("{needed} of these nodes are back"),
            },
        ),
        _ => (format!("node {} is", ids.concat()), "it is back".to_owned()),
    };
    let effect = match status.offline {
        0 => String::new(),
        count => format!("{} offline and ", are(count)),
    };
    let message = format!(
        "the quorum is lost: {who} down or cut off from node {}; {effect}no topic can be changed until \
         {remedy}",
        status.answered_by
    );
    Hint {
        since_ms: down.iter().filter_map(|node| node.since_ms).max(),
        ..Hint::new(Hint::QUORUM_LOST, message)
    }
}

fn are(partitions: u32) -> String {
    let verb = if partitions == 1 { "is" } else { "are" };
    format!("{} {verb}", counted(partitions.into(), "partition"))
}
