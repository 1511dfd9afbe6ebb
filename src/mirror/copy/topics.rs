//! Creates the mirrors of new topics, and follows partition counts and settings.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{MirrorTarget, Role, TopicId};
use corelog_client::{ConfigChange, ConfigResource, MirroredTopic, NewTopic, TopicFilter};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::watch;
use tokio::time::sleep;

use super::engine::{Engine, Side};
use super::job::Facts;
use super::link::Halt;
use super::view::{Direction, View};
use crate::rules::{self, SETTINGS, Settings};
use crate::{Error, Kind, Note};

const PERIOD: Duration = Duration::from_secs(3);

/// By the id of the source's topic.
pub(super) type AllFacts = BTreeMap<TopicId, Result<Facts, Halt>>;

pub(crate) struct Topics {
    pub(super) engine: Arc<Engine>,
    pub(super) direction: Direction,
    pub(super) facts: watch::Sender<AllFacts>,
    replicas: Option<i16>,
    /// Of this round.
    warnings: BTreeSet<String>,
    /// Why a topic could not be created, if waiting won't help.
    refusal: Option<String>,
}

impl Topics {
    pub(crate) fn new(engine: Arc<Engine>, direction: Direction, replicas: Option<i16>) -> Self {
        Self {
            engine,
            direction,
            facts: watch::Sender::new(AllFacts::new()),
            replicas,
            warnings: BTreeSet::new(),
            refusal: None,
        }
    }

    /// Ends only if every topic is refused at the start. Otherwise one topic's trouble must not end the others' mirrors.
    pub(crate) async fn follow(mut self) -> Result<(), Error> {
        let (mut logged, mut is_first) = (BTreeSet::new(), true);
        loop {
            let (from, to) = self.direction.views();
            let topics = self.direction.topics();
            self.align_all(&from, &topics).await;
            if !self.direction.is_back {
                let missing = self.missing(&from, &to);
                self.create(&from, &missing).await;
            }
            let has_work = !topics.is_empty() || !self.facts.borrow().is_empty();
            if let Some(why) = self.refusal.take().filter(|_| is_first && !has_work) {
                return Err(Error::new(Kind::Refused, why));
            }
            for warning in self.warnings.difference(&logged) {
                tracing::warn!("{warning}");
            }
            (logged, is_first) = (mem::take(&mut self.warnings), false);
            sleep(PERIOD).await;
        }
    }

    /// The selected topics that the destination lacks.
    fn missing<'a>(&mut self, from: &'a View, to: &View) -> Vec<&'a str> {
        let selection = &self.direction.selection;
        let topics = from
            .metadata
            .topics
            .iter()
            .filter(|(name, topic)| !topic.internal && selection.matches(name));
        let names = Vec::from_iter(topics.map(|(name, _)| name.as_str()));
        for pattern in selection.unmatched(&names) {
            self.warnings.insert(format!("'{pattern}' matches no topic that the mirror's user may describe at the source; waiting for one"));
        }
        let mut missing = Vec::new();
        for name in names {
            let theirs = &from.metadata.topics[name];
            let why = match to.mirrors.get(name) {
                Some(ours) if from.is_source_of(ours) => continue,
                Some(_) => "the destination's topic of that name belongs to another source",
                None if to.metadata.topics.contains_key(name) => {
                    "the destination has an ordinary topic of that name. Delete that, or leave it out of --topics"
                }
                None if theirs.partitions.is_empty() => continue,
                None if theirs.id == TopicId::ZERO => {
                    "the source gives it no topic id. That needs Kafka 3.0 or later, with inter.broker.protocol.version 2.8 or later"
                }
                None => {
                    missing.push(name);
                    continue;
                }
            };
            self.warnings
                .insert(format!("topic '{name}' is not mirrored: {why}"));
        }
        missing
    }

    async fn create(&mut self, from: &View, names: &[&str]) {
        let engine = Arc::clone(&self.engine);
        let note = Note {
            source_cluster: from.cluster().to_owned(),
            ..Note::default()
        };
        let (mut wanted, mut retentions) = (Vec::new(), Vec::new());
        for (name, settings) in settings_of(&engine.from.side, names).await {
            let mut settings = match settings {
                Ok(settings) => settings,
                Err(error) => {
                    self.refused(&engine.from.side, &name, &error);
                    continue;
                }
            };
            let Some(source) = from.metadata.topics.get(&name).map(|topic| topic.id) else {
                continue;
            };
            retentions.push(rules::delete_retention(&settings));
            settings.insert("durability".to_owned(), "disk".to_owned());
            let topic = NewTopic {
                partitions: from.partition_count(&name, source),
                name,
                replicas: self.replicas,
                configs: settings.into_iter().collect(),
            };
            wanted.push((
                topic,
                MirrorTarget {
                    revision: 0,
                    role: Role::Mirror,
                    generation: 0,
                    source,
                    reverse: false,
                    note: note.encode(),
                },
            ));
        }
        let outcomes = engine.to.side.client.create_mirrors(&wanted).await;
        let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); wanted.len()]);
        for (((topic, target), delete_retention), outcome) in
            wanted.iter().zip(retentions).zip(outcomes)
        {
            match outcome {
                Ok(()) => {
                    tracing::info!("created the mirror of topic '{}'", topic.name);
                    self.direction.to.borrow().expect_change();
                    self.publish(
                        target.source,
                        Ok(Facts {
                            delete_retention,
                            remark: String::new(),
                        }),
                    );
                }
                // The next view shows whose it is.
                Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
                Err(error) => self.refused(&engine.to.side, &topic.name, &error),
            }
        }
    }

    fn refused(&mut self, side: &Side, name: &str, error: &corelog_client::Error) {
        let why = format!("topic '{name}' is not mirrored: {}", side.explain(error));
        if !error.is_retriable() {
            self.refusal = Some(why.clone());
        }
        self.warnings.insert(why);
    }

    fn publish(&self, source: TopicId, facts: Result<Facts, Halt>) {
        self.facts
            .send_if_modified(|all| all.insert(source, facts.clone()) != Some(facts));
    }

    async fn align_all(&mut self, from: &View, topics: &[MirroredTopic]) {
        let engine = Arc::clone(&self.engine);
        let ids = BTreeSet::from_iter(from.metadata.topics.values().map(|topic| topic.id));
        self.facts
            .send_modify(|all| all.retain(|id, _| ids.contains(id)));
        let is_followed = |topic: &&MirroredTopic| {
            topic.target.role == Role::Mirror && ids.contains(&topic.target.source)
        };
        let topics = Vec::from_iter(topics.iter().filter(is_followed));
        let names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
        let theirs = settings_of(&engine.from.side, &names).await;
        let ours = settings_of(&engine.to.side, &names).await;
        for topic in topics {
            let (name, source) = (&topic.name, topic.target.source);
            let (side, error) = match (theirs.get(name), ours.get(name)) {
                (Some(Ok(theirs)), Some(Ok(ours))) => {
                    let changes = rules::changes(theirs, ours, engine.follow_deletes);
                    if !changes.set.is_empty() && !has_source(&engine.from.side, topic).await {
                        continue;
                    }
                    let remark = align(
                        &engine.to.side,
                        topic,
                        from.partition_count(name, source),
                        changes,
                    )
                    .await;
                    if !remark.is_empty() {
                        self.warnings.insert(format!("topic '{name}': {remark}"));
                    }
                    self.publish(
                        source,
                        Ok(Facts {
                            delete_retention: rules::delete_retention(theirs),
                            remark,
                        }),
                    );
                    continue;
                }
                (Some(Err(error)), _) => (&engine.from.side, error),
                (_, Some(Err(error))) => (&engine.to.side, error),
                _ => continue,
            };
            self.warnings.insert(side.explain(error));
            // Partitions go on with the settings that they know.
            let is_known = matches!(self.facts.borrow().get(&source), Some(Ok(_)));
            if !is_known {
                self.publish(source, Err(side.halt(error)));
            }
        }
    }
}

/// Settings are asked for by name, and the view is older than they are. They may be those of a topic that was created again,
/// whose retention must not delete the old one's records.
async fn has_source(from: &Side, topic: &MirroredTopic) -> bool {
    let names = [topic.name.as_str()];
    let now = from.client.metadata(TopicFilter::Named(&names)).await;
    now.is_ok_and(|now| now.topics.get(&topic.name).map(|of| of.id) == Some(topic.target.source))
}

/// Says what stays different.
async fn align(
    to: &Side,
    topic: &MirroredTopic,
    partition_count: Option<i32>,
    changes: rules::Changes,
) -> String {
    let mut remarks = Vec::new();
    if let Some(count) = partition_count.filter(|count| count.unsigned_abs() > topic.partitions) {
        match to.client.create_partitions(&topic.name, count, false).await {
            Ok(()) => tracing::info!("topic '{}' now has {count} partitions", topic.name),
            Err(error) => remarks.push(to.explain(&error)),
        }
    }
    if !changes.set.is_empty() {
        let steps = Vec::from_iter(
            changes
                .set
                .iter()
                .map(|(key, value)| ConfigChange::Set(key.clone(), value.clone())),
        );
        let resource = ConfigResource::Topic(topic.name.clone());
        match to.client.alter_configs(&resource, &steps, false).await {
            Ok(()) => {
                for (key, value) in &changes.set {
                    tracing::info!("topic '{}' now has {key}={value}", topic.name);
                }
            }
            Err(error) => remarks.push(to.explain(&error)),
        }
    }
    if !changes.withheld.is_empty() {
        remarks.push(format!(
            "the source keeps less, by {}. Only --follow-deletes follows that",
            changes.withheld.join(" and ")
        ));
    }
    remarks.join("; ")
}

async fn settings_of(
    side: &Side,
    names: &[&str],
) -> BTreeMap<String, Result<Settings, corelog_client::Error>> {
    match side.client.topics_settings(names, SETTINGS).await {
        Ok(all) => all
            .into_iter()
            .map(|(name, settings)| (name, settings.map(rules::effective)))
            .collect(),
        Err(error) => names
            .iter()
            .map(|name| ((*name).to_owned(), Err(error.clone())))
            .collect(),
    }
}
