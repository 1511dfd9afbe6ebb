//! The patterns and findings that the destination stores. Nothing here needs the source.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{MirrorRole, PairChange, PairPattern, UnmirroredTopic};
use corelog_client::{Client, PairPatterns};

use super::settings::stored_safeguards;
use super::unpaired::{TopicListings, UnpairedReason};
use crate::cluster::ClusterClient;
use crate::difference::SwitchDirection;
use crate::topic_record::TopicRecord;
use crate::{Difference, DifferenceKind, Error, Severity, TopicSelection};

/// The maximum number of unmirrored topics that the metadata stores per pattern. A switch reports
/// all of them.
const FINDINGS_PER_PATTERN_MAX: usize = 20;

/// Returns the differences that the destination's metadata shows: the topics for which `mirror run`
/// found no mirror, and the settings that differ from the source's.
pub(crate) async fn stored_differences(destination: &Client) -> Result<Vec<Difference>, Error> {
    let patterns = read_patterns(destination).await?;
    let mut differences = stored_safeguards(destination).await?;
    for finding in BTreeSet::from_iter(patterns.into_values().flatten()) {
        let difference =
            Difference::new(DifferenceKind::Topics, Severity::Blocking, finding.message);
        differences.push(difference.with_topic(&finding.topic).with_remedy(finding.remedy));
    }

    Ok(differences)
}

/// Stores the patterns of a mirror process, each with the topics that need an operator.
///
/// `last_sent` holds the stored and the desired patterns at this process's last write. It keeps the
/// process from resending findings that it may not read back.
pub(crate) async fn store_patterns(
    destination: &Client,
    desired: PairPatterns,
    last_sent: &mut Option<[PairPatterns; 2]>,
) -> Result<(), Error> {
    let stored = read_patterns(destination).await?;
    let mut changes = Vec::new();
    for (pattern, findings) in &desired {
        if stored.get(pattern) != Some(findings) {
            changes.push(PairChange::SetPattern(pattern.clone(), findings.clone()));
        }
    }

    let is_complete = desired.keys().all(|pattern| stored.contains_key(pattern));
    let state = Some([stored, desired]);
    if state != *last_sent || !is_complete {
        apply_pair_changes(destination, &changes).await?;
        *last_sent = state;
    }

    Ok(())
}

/// Removes the stored patterns and findings of these topics' source clusters, unless a topic is
/// still mirrored from or to such a cluster. A running mirror process stores its own again.
pub(crate) async fn remove_unused_patterns(
    destination: &Client,
    records: &[TopicRecord],
) -> Result<(), Error> {
    let mut unused = BTreeSet::from_iter(records.iter().map(|record| &record.note.source_cluster));
    for topic in ClusterClient::destination(destination).mirrored_topics().await?.into_values() {
        let record = TopicRecord::decode(topic)?;
        if record.role() == MirrorRole::Mirror || record.is_reversed() {
            unused.remove(&record.note.source_cluster);
        }
    }

    let mut stored = read_patterns(destination).await?;
    stored.retain(|pattern, _| unused.contains(&pattern.source_cluster));
    let changes = Vec::from_iter(stored.into_keys().map(PairChange::RemovePattern));
    apply_pair_changes(destination, &changes).await
}

/// Reads the stored patterns with their findings.
pub(super) async fn read_patterns(destination: &Client) -> Result<PairPatterns, Error> {
    let patterns = destination.pair_patterns().await;
    patterns.map_err(|error| Error::from_client(error, "read the patterns at the destination"))
}

/// Sends the changes to the destination, and returns the first error.
pub(super) async fn apply_pair_changes(
    destination: &Client,
    changes: &[PairChange],
) -> Result<(), Error> {
    let outcomes = destination.alter_mirror_pair(changes).await;
    let outcome = outcomes.and_then(|results| results.into_iter().collect());
    outcome
        .map_err(|error| Error::from_client(error, "store the mirror's topics at the destination"))
}

impl TopicListings<'_> {
    /// Returns each pattern with the unmirrored topics that `cluster health` should warn of. A
    /// topic that is written at the destination is included only while other selected topics are
    /// mirrored in reverse.
    pub(crate) fn findings_by_pattern(
        self,
        selection: &TopicSelection,
        unpaired: &BTreeMap<String, UnpairedReason>,
    ) -> PairPatterns {
        let key = |pattern: &str| PairPattern {
            source_cluster: self.source.metadata.cluster_id.clone().unwrap_or_default(),
            pattern: pattern.to_owned(),
        };
        let has_reversed_topic = (self.destination.mirrors.values())
            .any(|topic| topic.target.reverse && selection.matches(&topic.name));

        let mut by_pattern =
            PairPatterns::from_iter(selection.patterns().map(|pattern| (key(pattern), Vec::new())));
        for (name, reason) in unpaired {
            let blocks = reason.blocks(SwitchDirection::ToDestination)
                || (has_reversed_topic && reason.blocks(SwitchDirection::ToSource));
            if blocks
                && !matches!(reason, UnpairedReason::New)
                && let Some(pattern) = selection.first_match(name)
            {
                let difference = reason.to_difference(name, Severity::Blocking);
                by_pattern.entry(key(pattern)).or_default().push(UnmirroredTopic {
                    topic: name.clone(),
                    message: difference.message,
                    remedy: difference.remedy,
                });
            }
        }

        for findings in
            by_pattern.values_mut().filter(|findings| findings.len() > FINDINGS_PER_PATTERN_MAX)
        {
            let more = findings.split_off(FINDINGS_PER_PATTERN_MAX).len();
            findings[FINDINGS_PER_PATTERN_MAX - 1].remedy +=
                &format!(" The mirror's log names {more} more.");
        }

        by_pattern
    }
}
