//! Serves queries on a blank node, and reports the peers that expect a member at its address.

use std::net::IpAddr;
use std::time::Duration;

use corelog_base::{Monotonic, NodeId};
use corelog_cluster::ClusterId;
use corelog_peers::{
    ContactAttempt, Introduction, PeerCredentials, REDIAL_INTERVAL_MAX, serve_without_cluster,
};
use corelog_rt::{Listener, Runtime, Stream, Task, TcpStream, timeout};
use tokio::sync::watch;

use crate::query::{PENDING_QUERIES_MAX, QUERY_TIMEOUT};

/// The time without a contact after which a blank or restored node concludes that no member of an
/// existing cluster is running.
pub const QUIET_PERIOD: Duration = REDIAL_INTERVAL_MAX.saturating_mul(2);
/// The initial quiet period when several nodes form a cluster: one redial interval, plus time for a
/// greeting. That is enough because a contact to any one of them stops the formation.
const MULTI_NODE_QUIET_PERIOD: Duration =
    REDIAL_INTERVAL_MAX.saturating_add(Duration::from_millis(500));

/// A contact from a node that expects a member of its cluster at this node's address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MemberContact {
    /// The peer's transport has dialed this address. That doesn't reveal a name under which to
    /// query it.
    Dialed { cluster: ClusterId, node: NodeId, from: IpAddr },
    /// The peer has announced itself, and can be queried under this name.
    Announced(String),
}

/// The time for which a blank node listens for members of an existing cluster before it forms a new
/// one.
pub(crate) struct QuietPeriod {
    ends_at: Monotonic,
    /// The message that explains the wait to the operator.
    reason: String,
    /// The node that `reason` names, and the time of its last dial.
    named_dialer: Option<(NodeId, Monotonic)>,
}

impl QuietPeriod {
    /// Starts the quiet period of a node that forms a cluster of `node_count` nodes.
    pub(crate) fn new(now: Monotonic, node_count: usize) -> Self {
        let quiet = match node_count {
            ..2 => QUIET_PERIOD,
            _ => MULTI_NODE_QUIET_PERIOD,
        };
        Self {
            ends_at: now + quiet,
            reason: "listens for members of an existing cluster before it forms a new one".into(),
            named_dialer: None,
        }
    }

    /// Restarts the period, because a member of an existing cluster has made contact.
    ///
    /// The reason names one member for as long as that one dials, because the log omits a reason
    /// that keeps changing.
    pub(crate) fn restart(&mut self, contact: &MemberContact, now: Monotonic) {
        self.ends_at = now + QUIET_PERIOD;
        if let MemberContact::Dialed { cluster, node, from } = contact
            && self
                .named_dialer
                .is_none_or(|(named, dialed_at)| named == *node || now >= dialed_at + QUIET_PERIOD)
        {
            self.named_dialer = Some((*node, now));
            self.reason = format!(
                "forms no new cluster, because node {node} of cluster {cluster} expects a member here and connects from \
                 {from}: name that node in --join. If that cluster was given up, stop its nodes"
            );
        }
    }

    /// Returns the reason why the node may not form a cluster yet, or `None` once the period is
    /// over.
    pub(crate) fn wait_reason(&self, now: Monotonic) -> Option<String> {
        (now < self.ends_at).then(|| self.reason.clone())
    }
}

/// Spawns a task that responds to queries with the latest `introduction`, and calls `on_contact`
/// for each dial or announcement.
pub(crate) fn spawn_responder(
    rt: &Runtime,
    listener: Listener,
    credentials: PeerCredentials,
    introduction: watch::Receiver<Introduction>,
    on_contact: impl Fn(MemberContact) + Clone + 'static,
) -> Task<()> {
    let serve_connection = async move |rt: &Runtime, stream: TcpStream| {
        let introduction = introduction.borrow().clone();
        let from = stream.peer_addr().ip();
        let on_request = |request| match request {
            ContactAttempt::Hello { cluster, node } => {
                on_contact(MemberContact::Dialed { cluster: ClusterId(cluster), node, from })
            }
            ContactAttempt::Announcement(name) => on_contact(MemberContact::Announced(name)),
        };

        let exchange = async {
            let stream = credentials.secure_incoming(rt, stream).await?;
            serve_without_cluster(&stream, &credentials, &introduction, on_request).await
        };
        // A peer repeats a failed query.
        let _ = timeout(rt, QUERY_TIMEOUT, exchange).await;
    };

    Task::spawn(rt, async |rt| {
        listener.serve(rt, PENDING_QUERIES_MAX as u64, serve_connection).await
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_listens_until_no_member_has_dialed_it_for_two_intervals() {
        let start = Monotonic(0);
        let mut period = QuietPeriod::new(start, 1);
        assert!(period.wait_reason(start + REDIAL_INTERVAL_MAX).is_some());
        assert_eq!(period.wait_reason(start + 2 * REDIAL_INTERVAL_MAX), None);

        let contact = MemberContact::Dialed {
            cluster: ClusterId([7; 16]),
            node: NodeId(2),
            from: [10, 0, 0, 2].into(),
        };
        period.restart(&contact, start + REDIAL_INTERVAL_MAX);
        let reason = period.wait_reason(start + 2 * REDIAL_INTERVAL_MAX).unwrap();
        assert!(reason.contains("10.0.0.2: name that node in --join"), "{reason}");
        assert_eq!(period.wait_reason(start + 3 * REDIAL_INTERVAL_MAX), None);
    }

    #[test]
    fn the_reason_names_one_member_for_as_long_as_it_dials() {
        let start = Monotonic(0);
        let mut period = QuietPeriod::new(start, 1);

        for (intervals, dialer, named) in [(0, 2, 2), (0, 3, 2), (1, 2, 2), (2, 3, 2), (3, 3, 3)] {
            let now = start + REDIAL_INTERVAL_MAX.saturating_mul(intervals);
            let contact = MemberContact::Dialed {
                cluster: ClusterId([7; 16]),
                node: NodeId(dialer),
                from: [10, 0, 0, 2].into(),
            };
            period.restart(&contact, now);

            let reason = period.wait_reason(now).unwrap();
            assert!(reason.contains(&format!("node {named} of cluster")), "{reason}");
        }
    }
}
