//! What `corelog cluster health` says about the audit log.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::{Broker, Finding, FindingKind, Subject};

use super::Access;

const LINES_DROPPED: FindingKind = FindingKind::warning("audit_lines_dropped");
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The warning outlasts the loss, so that a periodic check sees it.
const WARN_FOR: Duration = Duration::from_secs(600);

/// Warns of lost lines until the broker's core ends. One core of a node calls it.
pub fn report_audit_losses(broker: &Broker, access: &Access) {
    let rt = broker.runtime();
    let broker = broker.clone();
    let access = access.clone();
    rt.spawn(async move {
        let rt = broker.runtime();
let mut seen = 0;
let mut until = Monotonic::default();
        loop {
            rt.sleep(LOOK_EVERY).await;
            let dropped = access.audit().dropped();
            if dropped > std::mem::replace(&mut seen, dropped) {
                until = rt.now() + WARN_FOR;
            }
            let why = match access.audit().failure() {
                Some(error) => Some(format!("the audit log can't be written, so its lines are dropped: {error}")),
                None => (rt.now() < until).then(|| {
                    format!("the audit log has dropped lines, {dropped} since the start: see its events `dropped`")
                }),
            };
            broker.put_finding(LINES_DROPPED, Subject::Node, why.map(Finding::new));
        }
    });
}
