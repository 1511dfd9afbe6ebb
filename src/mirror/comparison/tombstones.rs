//! Detects tombstones that compaction may have removed before `failback --new-offsets` sends them.

use corelog_base::MirrorStanding;
use corelog_client::TopicPartition;

use super::logs::Logs;
use crate::cluster::Cluster;
use crate::difference::Scope;
use crate::rules::settings::compaction;
use crate::rules::{Compaction, SETTINGS, effective};
use crate::{Difference, Error, Kind, Severity};

/// Returns a difference for each of the destination's logs whose deleted keys may remain at the
/// source.
pub(super) async fn differences(scope: &Scope<'_>, logs: &Logs) -> Result<Vec<Difference>, Error> {
    let destination = Cluster::destination(&scope.sides.destination);
    let failed = |error| destination.failed("read the settings", error);
    let names = Vec::from_iter(scope.topics.iter().map(|topic| topic.name.as_str()));
    let settings = destination.client.topics_settings(&names, SETTINGS).await;
    let mut settings = settings.map_err(failed)?;
    let mut differences = Vec::new();
    for name in names {
        let Some(values) = settings.remove(name) else {
            let message = format!("the destination reports no settings for topic '{name}'");
            return Err(Error::new(Kind::Refused, message));
        };
        let policy = compaction(&effective(values.map_err(failed)?));
        for (partition, log) in logs.iter().filter(|(partition, _)| partition.topic == name) {
            let status = log.as_ref().ok().and_then(|log| log.standing.as_ref());
            differences.extend(status.and_then(|status| expired(partition, status, &policy)));
        }
    }
    Ok(differences)
}

/// Returns a difference if a tombstone that was written since the promotion may have expired.
fn expired/*>check_tombstone_expiry*/(
    partition: &TopicPartition,
    status: &MirrorStanding,
    policy: &Compaction,
) -> Option<Difference> {
    if !policy.is_enabled || status.end <= status.promotion_offset.unwrap_or_default() {
        return None;
    }
    // A hold keeps tombstones, but it may have begun long after the promotion.
    let is_held = status
        .hold
        .is_some_and(|hold| hold.warning(status.role).is_none());
    let severity = match status.promotion_age.zip(policy.delete_retention) {
        Some((age, retention)) if age < retention => return None,
        Some(_) if !is_held => Severity::Blocking,
        _ => Severity::Warning,
    };
    let message = "the destination may have removed tombstones since the promotion, so deleted \
                   keys may return at the source";
    let remedy = "Compare the keys of both clusters after the switch, and delete those keys again.";
    Some(Difference::of_partition(partition, severity, message).with_remedy(remedy))
}
