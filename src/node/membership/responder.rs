//! A node without a cluster answers questions, and notes who takes it for a member.

use std::net::IpAddr;
use std::time::Duration;

use corelog_base::{Monotonic, NodeId};
use corelog_cluster::ClusterId;
use corelog_peers::{Credentials, Introduction, Knock, REDIAL_MAX, respond};
use corelog_rt::{Listener, Runtime, Stream, Task, TcpStream, timeout};
use tokio::sync::watch;

use crate::membership::query::{ANSWER_MAX, ASKERS_MAX};

/// If no member has dialed this node for so long, none is running.
const QUIET_MIN: Duration = REDIAL_MAX.saturating_mul(2);
/// Several nodes form no cluster if any one of them is dialed. So each needs only one interval, and time for a greeting.
const QUIET_AMONG_SEVERAL_MIN: Duration = REDIAL_MAX.saturating_add(Duration::from_millis(500));

/// A node that expects a member of its cluster here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Contact {
    /// It has dialed this address. That doesn't say where it can be asked.
    Dialing {
        cluster: ClusterId,
        node: NodeId,
        from: IpAddr,
    },
    /// It has called, and can be asked under this name.
    Named(String),
}

/// The time for which a node listens before it forms a cluster.
pub(crate) struct QuietPeriod {
    until: Monotonic,
    why: String,
}

impl QuietPeriod {
    pub(crate) fn new(now: Monotonic, founder_count: usize) -> Self {
        let quiet = match founder_count {
            ..2 => QUIET_MIN,
            _ => QUIET_AMONG_SEVERAL_MIN,
        };
        Self {
            until: now + quiet,
            why: "listens for members of an existing cluster before it forms a new one".into(),
        }
    }

    /// The time starts again.
    pub(crate) fn hear(&mut self, contact: &Contact, now: Monotonic) {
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

    /// Why the node forms no cluster yet. None once it may.
    pub(crate) fn waits(&self, now: Monotonic) -> Option<String> {
        (now < self.until).then(|| self.why.clone())
    }
}

/// Answers other nodes until the task is dropped.
pub(crate) fn answer_all(
    rt: &Runtime,
    listener: Listener,
    credentials: Credentials,
    about: watch::Receiver<Introduction>,
    knocked: impl Fn(Contact) + Clone + 'static,
) -> Task<()> {
    let answer = async move |rt: &Runtime, stream: TcpStream| {
        let about = about.borrow().clone();
        let from = stream.peer_addr().ip();
        let knocked = |knock| match knock {
            Knock::Hello { cluster, node } => knocked(Contact::Dialing {
                cluster: ClusterId(cluster),
                node,
                from,
            }),
            Knock::Call(name) => knocked(Contact::Named(name)),
        };
        let answering = async {
            let stream = credentials.accept(rt, stream).await?;
            respond(&stream, &credentials, &about, knocked).await
        };
        // Whoever asked will ask again.
        let _ = timeout(rt, ANSWER_MAX, answering).await;
    };
    Task::spawn(rt, async |rt| {
        listener.serve(rt, ASKERS_MAX as u64, answer).await
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_listens_until_no_member_has_dialed_it_for_two_intervals() {
        let start = Monotonic(0);
        let mut listening = QuietPeriod::new(start, 1);
        assert!(listening.waits(start + REDIAL_MAX).is_some());
        assert_eq!(listening.waits(start + 2 * REDIAL_MAX), None);
        let contact = Contact::Dialing {
            cluster: ClusterId([7; 16]),
            node: NodeId(2),
            from: [10, 0, 0, 2].into(),
        };
        listening.hear(&contact, start + REDIAL_MAX);
        let why = listening.waits(start + 2 * REDIAL_MAX).unwrap();
        assert!(why.contains("10.0.0.2: name that node in --join"), "{why}");
        assert_eq!(listening.waits(start + 3 * REDIAL_MAX), None);
    }
}
