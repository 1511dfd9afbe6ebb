//! Tombstones that compaction may have removed before `failback --new-offsets` sends them.

use corelog_base::MirrorStanding;
use corelog_client::TopicPartition;

use super::logs::Logs;
use crate::cluster::Cluster;
use crate::difference::Scope;
use crate::rules::settings::compaction;
use crate::rules::{Compaction, SETTINGS, effective};
use crate::{Difference, Error, Kind, Severity};

/// A difference for each of the destination's logs whose deleted keys may stay at the source.
pub(super) async fn differences(scope: &Scope<'_>, logs: &Logs) -> Result<Vec<Difference>, Error> {
    let here = Cluster::destination(&scope.sides.destination);
    let failed = |error| here.failed("read the settings", error);
    let names = Vec::from_iter(scope.topics.iter().map(|topic| topic.name.as_str()));
    let settings = here.client.topics_settings(&names, SETTINGS).await;
    let mut settings = settings.map_err(failed)?;
    let mut found = Vec::new();
    for name in names {
        let Some(values) = settings.remove(name) else {
            let why = format!("the destination reports no settings for topic '{name}'");
            return Err(Error::new(Kind::Refused, why));
        };
        let policy = compaction(&effective(values.map_err(failed)?));
        for (at, log) in logs.iter().filter(|(at, _)| at.topic == name) {
            let standing = log.as_ref().ok().and_then(|log| log.standing.as_ref());
            found.extend(standing.and_then(|standing| expired(at, standing, &policy)));
        }
    }
    Ok(found)
}

/// None if no tombstone that was written since the promotion can have expired.
fn expired(
    at: &TopicPartition,
    standing: &MirrorStanding,
    policy: &Compaction,
) -> Option<Difference> {
    if !policy.is_enabled || standing.end <= standing.promotion_offset.unwrap_or_default() {
        return None;
    }
    // A hold keeps tombstones, but it may have begun long after the promotion.
    let is_held = standing
        .hold
        .is_some_and(|hold| hold.warning(standing.role).is_none());
    let severity = match standing.promotion_age.zip(policy.delete_retention) {
        Some((age, kept)) if age < kept => return None,
        Some(_) if !is_held => Severity::Blocking,
        _ => Severity::Warning,
    };
    let message = "the destination may have removed tombstones since the promotion, so deleted \
                   keys may return at the source";
    let remedy = "Compare the keys of both clusters after the switch, and delete those keys again.";
    Some(Difference::of_partition(at, severity, message).with_remedy(remedy))
}
