//! The patterns and findings that the destination stores. Nothing here needs the source.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{PairChange, PairPattern, Role, UnmirroredTopic};
use corelog_client::{Client, PairPatterns};

use super::settings::stored_safeguards;
use super::unpaired::{Listings, Unpaired};
use crate::cluster::Cluster;
use crate::difference::SwitchDirection;
use crate::record::Record;
use crate::{Difference, DifferenceKind, Error, Selection, Severity};

/// The metadata names so many topics per pattern. A switch names all.
const FINDINGS_MAX: usize = 20;

/// The topics for which `run` found no mirror, and the settings that differ from the source's.
pub(crate) async fn stored_differences(destination: &Client) -> Result<Vec<Difference>, Error> {
    let Some(patterns) = read_patterns(destination).await? else {
        return Ok(Vec::new());
    };
    let mut found = stored_safeguards(destination).await?;
    for finding in BTreeSet::from_iter(patterns.into_values().flatten()) {
        let difference =
            Difference::new(DifferenceKind::Topics, Severity::Blocking, finding.message);
        found.push(
            difference
                .with_topic(&finding.topic)
                .with_remedy(finding.remedy),
        );
    }
    Ok(found)
}

/// Stores the patterns of a mirror process, each with the topics that need an operator.
/// `last_sent` belongs to that process: it doesn't repeat findings that it may not read back.
pub(crate) async fn store_patterns(
    destination: &Client,
    wanted: PairPatterns,
    last_sent: &mut Option<[PairPatterns; 2]>,
) -> Result<(), Error> {
    let Some(stored) = read_patterns(destination).await? else {
        return Ok(());
    };
    let mut changes = Vec::new();
    for (pattern, findings) in &wanted {
        if stored.get(pattern) != Some(findings) {
            changes.push(PairChange::SetPattern(pattern.clone(), findings.clone()));
        }
    }
    let is_complete = wanted.keys().all(|pattern| stored.contains_key(pattern));
    let state = Some([stored, wanted]);
    if state != *last_sent || !is_complete {
        change_all(destination, &changes).await?;
        *last_sent = state;
    }
    Ok(())
}

/// Removes the patterns and findings of these records' sources, unless records still go to or come
/// from such a source. A running mirror process stores its own again.
pub(crate) async fn forget_unused_sources(
    destination: &Client,
    records: &[Record],
) -> Result<(), Error> {
    let mut unused = BTreeSet::from_iter(records.iter().map(|record| &record.note.source_cluster));
    for topic in Cluster::destination(destination)
        .mirrored()
        .await?
        .into_values()
    {
        let record = Record::of(topic)?;
        if record.role() == Role::Mirror || record.is_reversed() {
            unused.remove(&record.note.source_cluster);
        }
    }
    let mut stored = read_patterns(destination).await?.unwrap_or_default();
    stored.retain(|pattern, _| unused.contains(&pattern.source_cluster));
    let changes = Vec::from_iter(stored.into_keys().map(PairChange::RemovePattern));
    change_all(destination, &changes).await
}

/// None if the cluster stores none.
pub(super) async fn read_patterns(destination: &Client) -> Result<Option<PairPatterns>, Error> {
    let patterns = destination.pair_patterns().await;
    patterns.map_err(|error| Error::of(error, "read the patterns at the destination"))
}

pub(super) async fn change_all(destination: &Client, changes: &[PairChange]) -> Result<(), Error> {
    let outcomes = destination.change_pair(changes).await;
    let outcome = outcomes.and_then(|each| each.into_iter().collect());
    outcome.map_err(|error| Error::of(error, "store the mirror's topics at the destination"))
}

impl Listings<'_> {
    /// Each pattern with its topics that health warns of. A topic that is written at the
    /// destination is among them only while other topics of the selection have a way back.
    pub(crate) fn findings(
        self,
        selection: &Selection,
        unpaired: &BTreeMap<String, Unpaired>,
    ) -> PairPatterns {
        let key = |pattern: &str| PairPattern {
            source_cluster: self.source.metadata.cluster_id.clone().unwrap_or_default(),
            pattern: pattern.to_owned(),
        };
        let has_way_back = (self.destination.mirrors.values())
            .any(|topic| topic.target.reverse && selection.matches(&topic.name));
        let mut all =
            PairPatterns::from_iter(selection.patterns().map(|one| (key(one), Vec::new())));
        for (name, reason) in unpaired {
            let blocks = reason.blocks(SwitchDirection::ToDestination)
                || (has_way_back && reason.blocks(SwitchDirection::ToSource));
            if blocks
                && !matches!(reason, Unpaired::New)
                && let Some(pattern) = selection.first_match(name)
            {
                let difference = reason.to_difference(name, Severity::Blocking);
                all.entry(key(pattern)).or_default().push(UnmirroredTopic {
                    topic: name.clone(),
                    message: difference.message,
                    remedy: difference.remedy,
                });
            }
        }
        for findings in all
            .values_mut()
            .filter(|findings| findings.len() > FINDINGS_MAX)
        {
            let more = findings.split_off(FINDINGS_MAX).len();
            findings[FINDINGS_MAX - 1].remedy += &format!(" The mirror's log names {more} more.");
        }
        all
    }
}
