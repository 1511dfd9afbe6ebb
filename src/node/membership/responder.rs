//! Serves queries on a blank node, and reports the peers that expect a member at its address.

use std::net::IpAddr;
use std::time::Duration;

use corelog_base::{Monotonic, NodeId};
use corelog_cluster::ClusterId;
use corelog_peers::{Credentials, Introduction, Knock, REDIAL_MAX, respond};
use corelog_rt::{Listener, Runtime, Stream, Task, TcpStream, timeout};
use tokio::sync::watch;

use crate::membership::query::{ANSWER_MAX, ASKERS_MAX};

/// The time without a contact after which a blank node concludes that no member of an existing
/// cluster is running.
const QUIET_MIN/*>QUIET_PERIOD*/: Duration = REDIAL_MAX.saturating_mul(2);
/// The initial quiet period when several nodes form a cluster: one redial interval, plus time for a
/// greeting. That is enough because a contact to any one of them stops the formation.
const QUIET_AMONG_SEVERAL_MIN/*>MULTI_NODE_QUIET_PERIOD*/: Duration = REDIAL_MAX.saturating_add(Duration::from_millis(500));

/// A contact from a node that expects a member of its cluster at this node's address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Contact/*>MemberContact*/ {
    /// The peer's transport has dialed this address. That doesn't reveal a name under which to
    /// query it.
    Dialing/*>Dialed*/ {
        cluster: ClusterId,
        node: NodeId,
        from: IpAddr,
    },
    /// The peer has announced itself, and can be queried under this name.
    Named/*>Announced*/(String),
}

/// The time for which a blank node listens for members of an existing cluster before it forms a new
/// one.
pub(crate) struct QuietPeriod {
    until/*>ends_at*/: Monotonic,
    /// The message that explains the wait to the operator.
    why/*>reason*/: String,
}

impl QuietPeriod {
    /// Starts the quiet period of a node that forms a cluster of `node_count` nodes.
    pub(crate) fn new(now: Monotonic, node_count: usize) -> Self {
        let quiet = match node_count {
            ..2 => QUIET_MIN,
            _ => QUIET_AMONG_SEVERAL_MIN,
        };
        Self {
            until: now + quiet,
            why: "listens for members of an existing cluster before it forms a new one".into(),
        }
    }

    /// Restarts the period, because a member of an existing cluster has made contact.
    pub(crate) fn hear/*>restart*/(&mut self, contact: &Contact, now: Monotonic) {
        self.until = now + QUIET_MIN;
        if let Contact::Dialing {
            cluster,
            node,
            from,
        } = contact
        {
            self.why = format!(
                "forms no new cluster, because node {node} of cluster {cluster} expects a member here and dials it from \
                 {from}: name that node in --join. If that cluster was given up, stop its nodes"
            );
        }
    }

    /// Returns the reason why the node may not form a cluster yet, or `None` once the period is
    /// over.
    pub(crate) fn waits/*>wait_reason*/(&self, now: Monotonic) -> Option<String> {
        (now < self.until).then(|| self.why.clone())
    }
}

/// Spawns a task that responds to queries with the latest `introduction`, and calls `on_contact`
/// for each dial or announcement.
pub(crate) fn answer_all/*>spawn_responder*/(
    rt: &Runtime,
    listener: Listener,
    credentials: Credentials,
    introduction: watch::Receiver<Introduction>,
    on_contact: impl Fn(Contact) + Clone + 'static,
) -> Task<()> {
    let serve_connection = async move |rt: &Runtime, stream: TcpStream| {
        let introduction = introduction.borrow().clone();
        let from = stream.peer_addr().ip();
        let on_request = |request| match request {
            Knock::Hello { cluster, node } => on_contact(Contact::Dialing {
                cluster: ClusterId(cluster),
                node,
                from,
            }),
            Knock::Call(name) => on_contact(Contact::Named(name)),
        };
        let exchange = async {
            let stream = credentials.accept(rt, stream).await?;
            respond(&stream, &credentials, &introduction, on_request).await
        };
        // A peer repeats a failed query.
        let _ = timeout(rt, ANSWER_MAX, exchange).await;
    };
    Task::spawn(rt, async |rt| {
        listener.serve(rt, ASKERS_MAX as u64, serve_connection).await
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_listens_until_no_member_has_dialed_it_for_two_intervals() {
        let start = Monotonic(0);
        let mut period = QuietPeriod::new(start, 1);
        assert!(period.waits(start + REDIAL_MAX).is_some());
        assert_eq!(period.waits(start + 2 * REDIAL_MAX), None);
        let contact = Contact::Dialing {
            cluster: ClusterId([7; 16]),
            node: NodeId(2),
            from: [10, 0, 0, 2].into(),
        };
        period.hear(&contact, start + REDIAL_MAX);
        let reason = period.waits(start + 2 * REDIAL_MAX).unwrap();
        assert!(reason.contains("10.0.0.2: name that node in --join"), "{reason}");
        assert_eq!(period.waits(start + 3 * REDIAL_MAX), None);
    }
}
