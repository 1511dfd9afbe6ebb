//! The channel by which the housekeeping thread tells `corelog cluster health` something.

use corelog_broker::{Broker, Finding, FindingKind, Subject};

/// Changes that wait for core 0. They gather while it starts or hangs.
const CHANGES_MAX: usize = 1024;

type Change = (FindingKind, Subject, Option<Finding>);

/// Clones share the channel. Findings may be put before the cores run.
#[derive(Clone)]
pub(crate) struct Reporter {
    sender: flume::Sender<Change>,
    receiver: flume::Receiver<Change>,
}

impl Reporter {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = flume::bounded(CHANGES_MAX);
        Self { sender, receiver }
    }

    /// Sets a finding of this node, or clears it if there is none. It never waits: the oldest change makes room.
    pub(crate) fn put(&self, kind: FindingKind, subject: Subject, finding: Option<Finding>) {
        let mut change = (kind, subject, finding);
        while let Err(flume::TrySendError::Full(back)) = self.sender.try_send(change) {
            drop(self.receiver.try_recv());
            change = back;
        }
    }

    /// Runs on core 0 until it ends.
    pub(crate) fn forward(&self, broker: &Broker) {
        let changes = self.receiver.clone();
        let told = broker.clone();
        broker.runtime().spawn(async move {
            while let Ok((kind, subject, finding)) = changes.recv_async().await {
                told.put_finding(kind, subject, finding);
            }
        });
    }
}
