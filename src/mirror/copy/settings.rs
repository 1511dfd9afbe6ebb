//! Follows the settings and partition counts of the topics that one direction serves.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{LastLevel, Role};
use corelog_client::{Error, MirroredTopic, TopicFilter};
use corelog_wire::kafka::ErrorCode;

use super::engine::{Engine, Side};
use super::job::Facts;
use super::view::View;
use crate::pair::settings::{SettingsWrites, TopicSettings, read_values, read_with_source};
use crate::record::partitions_of;
use crate::rules::settings::{self as rules, Alignment};
use crate::{Note, Step};

/// A partition that keeps up reports its level every 3 s, with a lag of a few seconds at most.
const LEVEL_AGE_MAX: Duration = Duration::from_secs(10);

/// An error, with the cluster that it came from.
pub(super) type SideError<'a> = (&'a Side, Error);

/// One look at the settings of both clusters.
pub(super) struct SettingsRound<'a> {
    pub(super) engine: &'a Engine,
    pub(super) from: &'a View,
    /// The receiving cluster is the former source.
    pub(super) is_back: bool,
}

impl<'a> SettingsRound<'a> {
    /// Aligns these mirrors with their sources. Gives the facts of each, by name.
    pub(super) async fn align_mirrors(
        &self,
        topics: &[&MirroredTopic],
    ) -> Result<BTreeMap<String, Result<Facts, SideError<'a>>>, SideError<'a>> {
        let from = &self.engine.from.side;
        let to = &self.engine.to.side;
        let names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
        let theirs = if self.is_back {
            read_with_source(&from.client, &names).await
        } else {
            read_values(&from.client, &names).await
        };
        let mut theirs = theirs.map_err(|error| (from, error))?;
        let mut ours = read_with_source(&to.client, &names)
            .await
            .map_err(|error| (to, error))?;
        self.postpone_raised_delete_retentions(topics, &mut theirs, &ours)
            .await;
        let mut all = BTreeMap::new();
        let mut due = Vec::new();
        for &topic in topics {
            let facts = match (theirs.remove(&topic.name), ours.remove(&topic.name)) {
                (Some(Ok(theirs)), Some(Ok(ours))) => {
                    let (mut facts, alignment) = self.judge(theirs, &ours);
                    if ours.needs(&alignment) && !self.is_switching(topic) {
                        due.push((topic, (ours, alignment)));
                    }
                    if let Err(error) = self.add_partitions(topic).await {
                        add_remark(&mut facts, &to.explain(&error));
                    }
                    Ok(facts)
                }
                (Some(Err(error)), _) => Err((from, error)),
                (_, Some(Err(error))) => Err((to, error)),
                _ => continue,
            };
            all.insert(topic.name.clone(), facts);
        }
        for name in self.remove_recreated(&mut due).await? {
            all.remove(&name);
        }
        let mut writes = SettingsWrites::default();
        let mut changed = BTreeMap::new();
        for (topic, (ours, alignment)) in due {
            changed.insert(&topic.name, alignment.set.clone());
            writes.align(topic, &ours, alignment);
        }
        for (name, outcome) in writes.send(&to.client).await.map_err(|error| (to, error))? {
            match (outcome, all.get_mut(&name)) {
                (Ok(()), _) => {
                    for (key, value) in changed.get(&name).into_iter().flatten() {
                        tracing::info!("topic '{name}' now has {key}={value}");
                    }
                }
                // A command has changed the topic's record. The next round has the new one.
                (Err(error), _) if error.code() == Some(ErrorCode::INVALID_UPDATE_VERSION) => {}
                (Err(error), Some(Ok(facts))) => add_remark(facts, &to.explain(&error)),
                (Err(_), _) => {}
            }
        }
        Ok(all)
    }

    /// Lets a source without roles keep and take what these promoted topics send back to it.
    pub(super) async fn widen_source(&self, topics: &[MirroredTopic]) -> Result<(), SideError<'a>> {
        let source = &self.engine.from.side;
        let destination = &self.engine.to.side;
        let reversed = Vec::from_iter(topics.iter().filter(|topic| {
            let target = &topic.target;
            target.reverse
                && target.role != Role::Mirror
                && !self.from.mirrors.contains_key(&topic.name)
        }));
        let names = Vec::from_iter(reversed.iter().map(|topic| topic.name.as_str()));
        let theirs = read_values(&source.client, &names)
            .await
            .map_err(|error| (source, error))?;
        let mut ours = (read_with_source(&destination.client, &names).await)
            .map_err(|error| (destination, error))?;
        let mut due = Vec::new();
        for topic in reversed {
            // Without stored settings, any value may be a safeguard.
            if let Some(Ok(theirs)) = theirs.get(&topic.name)
                && let Some(Ok(ours)) = ours.get_mut(&topic.name)
                && ours
                    .of_source
                    .as_ref()
                    .is_some_and(|stored| !stored.is_empty())
            {
                ours.take_safeguards();
                due.push((topic, rules::widened(&ours.values, &theirs.values)));
            }
        }
        due.retain(|(_, values)| !values.is_empty());
        self.remove_recreated(&mut due).await?;
        let mut writes = SettingsWrites::default();
        for (topic, values) in due {
            writes.set(&topic.name, values);
        }
        for (name, outcome) in writes
            .send(&source.client)
            .await
            .map_err(|error| (source, error))?
        {
            outcome.map_err(|error| (source, error))?;
            tracing::info!("raised the limits of topic '{name}' at the source");
        }
        Ok(())
    }

    /// Hides a raised `delete.retention.ms` until the mirror has caught up. The followed value is the
    /// only stored evidence of how early the source has removed tombstones.
    async fn postpone_raised_delete_retentions(
        &self,
        topics: &[&MirroredTopic],
        theirs: &mut BTreeMap<String, Result<TopicSettings, Error>>,
        ours: &BTreeMap<String, Result<TopicSettings, Error>>,
    ) {
        let mut raised = BTreeMap::new();
        let mut partitions = Vec::new();
        for topic in topics {
            if let Some(Ok(theirs)) = theirs.get(&topic.name)
                && let Some(Ok(ours)) = ours.get(&topic.name)
                && let Some(followed) = followed_delete_retention(ours)
                && rules::compaction(&theirs.values).delete_retention > Some(followed)
            {
                raised.insert(&topic.name, followed);
                partitions.extend(partitions_of(topic));
            }
        }
        if partitions.is_empty() {
            return;
        }
        let age_max = LEVEL_AGE_MAX.min(self.engine.started.elapsed());
        let client = &self.engine.to.side.client;
        for (at, standing) in client.mirror_standings(&partitions).await {
            let has_caught_up = standing.is_ok_and(|standing| match standing.last_level {
                LastLevel::Unknown => true,
                LastLevel::Never => false,
                LastLevel::Ago(age) => age < age_max,
            });
            if !has_caught_up
                && let Some(followed) = raised.get(&at.topic)
                && let Some(Ok(theirs)) = theirs.get_mut(&at.topic)
            {
                let value = followed.as_millis().to_string();
                theirs
                    .values
                    .insert("delete.retention.ms".to_owned(), value);
            }
        }
    }

    fn judge(&self, mut theirs: TopicSettings, ours: &TopicSettings) -> (Facts, Alignment) {
        let mut facts = Facts {
            compaction: rules::compaction(&theirs.values),
            remark: String::new(),
        };
        // The source may have raised its value while no process ran. The mirror has the old one.
        if let Some(followed) = followed_delete_retention(ours) {
            let kept = &mut facts.compaction.delete_retention;
            *kept = kept.map(|kept| kept.min(followed));
        }
        if self.is_back {
            theirs.take_safeguards();
        }
        let stored = ours.of_source.clone().unwrap_or_default();
        let follow_deletes = self.engine.follow_deletes;
        let alignment = Alignment::of_mirror(&theirs.values, &ours.values, &stored, follow_deletes);
        if !alignment.withheld.is_empty() {
            facts.remark = format!(
                "the {} keeps less, by {}. Only --follow-deletes or a planned switch follows that",
                self.engine.from.side.name,
                alignment.withheld.join(" and ")
            );
        }
        (facts, alignment)
    }

    /// Whether a command carries the topic's settings over. This round's may be older than those.
    fn is_switching(&self, topic: &MirroredTopic) -> bool {
        let promoted = self.from.mirrors.get(&topic.name).filter(|_| self.is_back);
        Note::of(&promoted.unwrap_or(topic).target)
            .is_ok_and(|note| matches!(note.step, Step::Promoting | Step::FailingBack))
    }

    async fn add_partitions(&self, topic: &MirroredTopic) -> Result<(), Error> {
        let count = self.from.partition_count(&topic.name, topic.target.source);
        if let Some(count) = count.filter(|count| count.unsigned_abs() > topic.partitions) {
            let client = &self.engine.to.side.client;
            // This round may have waited for a lost source, and a failover may have come meanwhile.
            let is_mirror =
                |now: &MirroredTopic| now.id == topic.id && now.target.role == Role::Mirror;
            if !client.mirrored_topics().await?.iter().any(is_mirror) {
                return Ok(());
            }
            client.create_partitions(&topic.name, count, false).await?;
            tracing::info!("topic '{}' now has {count} partitions", topic.name);
        }
        Ok(())
    }

    /// Removes the topics whose source has another id by now, and gives their names.
    ///
    /// Settings are read by name, and the view is older than they are. They may be those of a topic
    /// that was created again, whose retention must not delete the old one's records.
    async fn remove_recreated<T>(
        &self,
        due: &mut Vec<(&MirroredTopic, T)>,
    ) -> Result<Vec<String>, SideError<'a>> {
        if due.is_empty() {
            return Ok(Vec::new());
        }
        let from = &self.engine.from.side;
        let names = Vec::from_iter(due.iter().map(|(topic, _)| topic.name.as_str()));
        let now = from.client.metadata(TopicFilter::Named(&names)).await;
        let now = now.map_err(|error| (from, error))?.topics;
        let recreated = due.extract_if(.., |(topic, _)| {
            now.get(&topic.name).map(|now| now.id) != Some(topic.target.source)
        });
        Ok(recreated.map(|(topic, _)| topic.name.clone()).collect())
    }
}

/// The source's `delete.retention.ms`, as the mirror has last stored it.
fn followed_delete_retention(ours: &TopicSettings) -> Option<Duration> {
    let mut last_seen = ours.values.clone();
    for (key, setting) in ours.of_source.iter().flatten() {
        last_seen.insert(key.clone(), setting.value.clone());
    }
    rules::compaction(&last_seen).delete_retention
}

fn add_remark(facts: &mut Facts, remark: &str) {
    if !facts.remark.is_empty() {
        facts.remark += "; ";
    }
    facts.remark += remark;
}
