//! The comparison of topic settings, and their carry-over to the new primary.

use std::collections::BTreeMap;

use corelog_base::{PairChange, Role, SettingsUpdate, SourceSettings};
use corelog_client::{Client, Error as ClientError, MirroredTopic};
use corelog_wire::kafka::ErrorCode;

use crate::cluster::Cluster;
use crate::difference::{Scope, SwitchDirection};
use crate::rules::settings::{self as rules, Alignment, SETTINGS, Settings};
use crate::{Difference, DifferenceKind, Error, Kind, Severity};

const FAILOVER_KEEPS_MORE: &str = "A failover takes the value that keeps more.";

/// An outcome per topic, by name.
pub(crate) type PerTopic<T> = BTreeMap<String, Result<T, ClientError>>;

/// The settings of a topic in one cluster.
pub(crate) struct TopicSettings {
    pub values: Settings,
    /// Those of its source, from its time as a mirror. None if they are not stored, or were not read.
    pub of_source: Option<SourceSettings>,
}

/// One topic of a switch.
struct Compared {
    name: String,
    /// Without the safeguards.
    old_primary: Settings,
    /// The values that the old primary has kept from its time as a standby.
    safeguards: Settings,
    new_primary: TopicSettings,
    /// What gives the new primary the values of `old_primary`.
    alignment: Alignment,
}

/// Each setting that clients would find changed, unless the switch carries it over.
pub(crate) async fn differences(scope: &Scope<'_>) -> Result<Vec<Difference>, Error> {
    let (compared, mut found) = compare(scope).await?;
    let mut outcomes = PerTopic::new();
    if scope.switch.is_some() {
        let mut changes = Vec::new();
        for topic in compared
            .iter()
            .filter(|topic| !topic.alignment.set.is_empty())
        {
            let mut values = topic.alignment.set.clone();
            // Such a mirror refuses compaction from a client, and takes it from the switch. The
            // present policy still tests the permission.
            if topic.new_primary.of_source.is_some()
                && let Some(policy) = values.get_mut("cleanup.policy")
            {
                policy.clone_from(&topic.new_primary.values["cleanup.policy"]);
            }
            changes.push((topic.name.as_str(), values));
        }
        let changes = Vec::from_iter(changes.iter().map(|(name, values)| (*name, values)));
        outcomes = (scope
            .new_primary()
            .set_topics_settings(&changes, true)
            .await)
            .map_err(|error| Error::of(error, "validate the new primary's settings"))?;
        found.extend(weak_durabilities(scope).await?);
    }
    for topic in &compared {
        let refusal = outcomes.remove(&topic.name).and_then(Result::err);
        let refusal = refusal.filter(|error| !error.is_retriable());
        for key in topic.alignment.set.keys() {
            found.push(topic.difference(key, scope.direction, refusal.as_ref()));
        }
        for (key, kept) in &topic.safeguards {
            found.push(kept_safeguard(&topic.name, key, kept));
        }
    }
    Ok(found)
}

/// Gives the new primary the old one's settings. This ends the standby's safeguards, so it is the
/// last step before the roles change. A topic that refuses remains a difference.
pub(crate) async fn carry_over(scope: &Scope<'_>) -> Result<(), Error> {
    let (mut compared, _) = compare(scope).await?;
    compared.retain(|topic| topic.new_primary.needs(&topic.alignment));
    let client = scope.new_primary();
    let mut records = BTreeMap::new();
    if compared
        .iter()
        .any(|topic| topic.new_primary.of_source.is_some())
    {
        records = Cluster {
            client,
            side: "new primary",
        }
        .mirrored()
        .await?;
    }
    let mut writes = SettingsWrites::default();
    for topic in compared {
        match records.get(&topic.name) {
            Some(record) if record.target.role == Role::Mirror => {
                writes.align(record, &topic.new_primary, topic.alignment);
            }
            // Another command has promoted it, so its settings are its own.
            Some(_) if scope.direction == SwitchDirection::ToDestination => {}
            _ => writes.set(&topic.name, topic.alignment.set),
        }
    }
    let outcomes = (writes.send(client).await)
        .map_err(|error| Error::of(error, "change the new primary's settings"))?;
    // The validation of `differences` doesn't need this right, so it would not name the cause.
    let forbidden = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    let mut errors = outcomes.into_values().filter_map(Result::err);
    errors
        .find(|error| error.code() == forbidden)
        .map_or(Ok(()), |error| {
            Err(Error::of(
                error,
                "change the new primary's settings, which needs ClusterAction",
            ))
        })
}

/// The settings in which the destination's topics differ from what was last seen of their sources.
pub(super) async fn stored_safeguards(destination: &Client) -> Result<Vec<Difference>, Error> {
    let records = Cluster::destination(destination).mirrored().await?;
    let names = Vec::from_iter(records.keys().map(String::as_str));
    let all = (read_with_source(destination, &names).await)
        .map_err(|error| Error::of(error, "read the destination's settings"))?;
    let mut found = Vec::new();
    for (name, record) in &records {
        // `status` also serves users who may not read settings.
        let Some(Ok(TopicSettings {
            values,
            of_source: Some(of_source),
        })) = all.get(name)
        else {
            continue;
        };
        for (key, kept) in rules::safeguards(values, of_source) {
            let Some(source) = of_source.get(&key).map(|source| &source.value) else {
                continue;
            };
            found.push(if record.target.role == Role::Mirror {
                unequal(name, &key, [source, &kept], Severity::Warning).with_remedy(format!(
                    "A promotion sets the source's value. {FAILOVER_KEEPS_MORE}"
                ))
            } else {
                let mut difference = kept_safeguard(name, &key, &kept);
                difference.remedy += &format!(" The source had '{source}'.");
                difference
            });
        }
    }
    Ok(found)
}

/// Reads the settings that mirrors follow.
pub(crate) async fn read_values(
    client: &Client,
    names: &[&str],
) -> Result<PerTopic<TopicSettings>, ClientError> {
    let of = |values| TopicSettings {
        values: rules::effective(values),
        of_source: None,
    };
    let all = client.topics_settings(names, SETTINGS).await?.into_iter();
    Ok(all.map(|(name, values)| (name, values.map(of))).collect())
}

/// Reads them from a corelog cluster, together with what it stores of their sources.
pub(crate) async fn read_with_source(
    client: &Client,
    names: &[&str],
) -> Result<PerTopic<TopicSettings>, ClientError> {
    let mut all = read_values(client, names).await?;
    for (name, stored) in client.pair_topics(names).await? {
        match (all.get_mut(&name), stored) {
            (Some(Ok(settings)), Ok(stored)) => settings.of_source = Some(stored.source_settings),
            (Some(settings @ Ok(_)), Err(error)) => *settings = Err(error),
            _ => {}
        }
    }
    Ok(all)
}

impl TopicSettings {
    /// Removes the values that a promoted topic has kept from its time as a standby, and gives them.
    pub(crate) fn take_safeguards(&mut self) -> Settings {
        let unknown = SourceSettings::new();
        let kept = rules::safeguards(&self.values, self.of_source.as_ref().unwrap_or(&unknown));
        self.values.retain(|key, _| !kept.contains_key(key));
        kept
    }

    /// Whether the alignment changes this topic, or what is stored of its source.
    pub(crate) fn needs(&self, alignment: &Alignment) -> bool {
        !alignment.set.is_empty()
            || self
                .of_source
                .as_ref()
                .is_some_and(|stored| !alignment.is_stored_as(stored))
    }
}

/// The changes of many topics of one cluster, which share requests.
#[derive(Default)]
pub(crate) struct SettingsWrites {
    plain: Vec<(String, Settings)>,
    with_source: Vec<SettingsUpdate>,
}

impl SettingsWrites {
    /// Changes a mirror, and stores its source's settings if the cluster can.
    pub(crate) fn align(&mut self, mirror: &MirroredTopic, present: &TopicSettings, to: Alignment) {
        if present.of_source.is_none() {
            return self.set(&mirror.name, to.set);
        }
        self.with_source.push(SettingsUpdate {
            topic: mirror.name.clone(),
            source: mirror.target.source,
            revision: mirror.target.revision,
            values: to.set,
            source_settings: to.source_settings,
            replaces_overrides: to.replaces_overrides,
        });
    }

    pub(crate) fn set(&mut self, topic: &str, values: Settings) {
        if !values.is_empty() {
            self.plain.push((topic.to_owned(), values));
        }
    }

    pub(crate) async fn send(self, client: &Client) -> Result<PerTopic<()>, ClientError> {
        let plain = Vec::from_iter(
            self.plain
                .iter()
                .map(|(name, values)| (name.as_str(), values)),
        );
        let mut outcomes = client.set_topics_settings(&plain, false).await?;
        let names = Vec::from_iter(self.with_source.iter().map(|update| update.topic.clone()));
        let changes = Vec::from_iter(self.with_source.into_iter().map(PairChange::FollowSettings));
        let changed = client.change_pair(&changes).await?;
        outcomes.extend(names.into_iter().zip(changed));
        Ok(outcomes)
    }
}

/// The topics that change their primary, and a difference for each whose settings are refused.
async fn compare(scope: &Scope<'_>) -> Result<(Vec<Compared>, Vec<Difference>), Error> {
    let sides = scope.sides;
    let is_promotion = scope.direction == SwitchDirection::ToDestination;
    let mut names = Vec::new();
    for topic in scope.topics {
        if (topic.target.role == Role::Mirror) == is_promotion {
            names.push(topic.name.as_str());
        }
    }
    let theirs = if sides.source_has_roles && !is_promotion {
        read_with_source(&sides.source, &names).await
    } else {
        read_values(&sides.source, &names).await
    };
    let mut theirs = theirs.map_err(|error| Error::of(error, "read the source's settings"))?;
    let mut ours = (read_with_source(&sides.destination, &names).await)
        .map_err(|error| Error::of(error, "read the destination's settings"))?;
    let mut compared = Vec::new();
    let mut unread = Vec::new();
    for name in names {
        match (theirs.remove(name), ours.remove(name)) {
            (Some(Ok(theirs)), Some(Ok(ours))) if is_promotion => {
                compared.push(Compared::new(name, theirs.values, ours));
            }
            (Some(Ok(theirs)), Some(Ok(mut ours))) => {
                let mut safeguards = ours.take_safeguards();
                // A value that only may be a safeguard is worth a warning if it differs.
                let stored = ours.of_source.unwrap_or_default();
                safeguards.retain(|key, kept| {
                    stored.contains_key(key) || theirs.values.get(key).is_some_and(|at| at != kept)
                });
                compared.push(Compared {
                    safeguards,
                    ..Compared::new(name, ours.values, theirs)
                });
            }
            (Some(Err(error)), _) => unread.push(unreadable(name, "source", &error)),
            (_, Some(Err(error))) => unread.push(unreadable(name, "destination", &error)),
            _ => {
                let why = format!("a broker's answer lacks the settings of topic '{name}'");
                return Err(Error::new(Kind::Refused, why));
            }
        }
    }
    Ok((compared, unread))
}

impl Compared {
    fn new(name: &str, old_primary: Settings, new_primary: TopicSettings) -> Self {
        Self {
            name: name.to_owned(),
            alignment: Alignment::exact(&old_primary, &new_primary.values),
            old_primary,
            safeguards: Settings::new(),
            new_primary,
        }
    }

    /// The difference in one key of the alignment. `refusal` is the new primary's answer to it.
    fn difference(
        &self,
        key: &str,
        direction: SwitchDirection,
        refusal: Option<&ClientError>,
    ) -> Difference {
        let wanted = &self.old_primary[key];
        let present = &self.new_primary.values[key];
        let (values, old_side, new_side) = match direction {
            SwitchDirection::ToDestination => ([wanted, present], "source", "destination"),
            SwitchDirection::ToSource => ([present, wanted], "destination", "source"),
        };
        let stored = self
            .new_primary
            .of_source
            .as_ref()
            .and_then(|stored| stored.get(key));
        let is_overridden = stored.is_some_and(|stored| stored.is_overridden);
        let keeps_less = rules::keeps_less(key, wanted, present);
        let mut severity = Severity::Pending;
        let mut remedy = format!("A planned switch sets '{wanted}' at the {new_side}.");
        if let Some(error) = refusal {
            severity = Severity::Blocking;
            remedy = format!(
                "The {new_side} refuses the topic's new settings: {error}. Make them equal \
                 yourself, or check that the mirror's user has AlterConfigs on the topic."
            );
        } else if keeps_less {
            remedy += &format!(
                " That may delete records which only the {new_side} has. To keep them, first set \
                 '{present}' at the {old_side}."
            );
            // An operator has asked for these records, so only an operator gives them up.
            if is_overridden {
                severity = Severity::Blocking;
            }
        }
        // The plan of a failover shows this difference in place of the stored one.
        if direction == SwitchDirection::ToDestination && (keeps_less || is_overridden) {
            remedy += &format!(" {FAILOVER_KEEPS_MORE}");
        }
        unequal(&self.name, key, values, severity).with_remedy(remedy)
    }
}

/// The topics of a corelog source that the fence changes to `durability=disk`.
async fn weak_durabilities(scope: &Scope<'_>) -> Result<Vec<Difference>, Error> {
    let is_fenced = scope
        .switch
        .is_some_and(|flags| flags.reverse || !flags.no_fence);
    if !is_fenced || !scope.sides.source_has_roles || scope.direction == SwitchDirection::ToSource {
        return Ok(Vec::new());
    }
    let source = &scope.sides.source;
    let failed = |error| Error::of(error, "read the source's durabilities");
    let names = Vec::from_iter(scope.topics.iter().map(|topic| topic.name.as_str()));
    let mut weak = source
        .topics_setting(&names, "durability")
        .await
        .map_err(failed)?;
    weak.retain(|_, durability| durability != "disk");
    // Below feature level 7, the controller may run a version that refuses to fence such a topic.
    let may_refuse = !weak.is_empty() && source.pair_patterns().await.map_err(failed)?.is_none();
    let found = weak.into_iter().map(|(name, durability)| {
        let (severity, remedy) = if may_refuse {
            let command = format!("corelog topic alter {name} --set durability=disk");
            (Severity::Fatal, format!("Run '{command}' at the source."))
        } else {
            (
                Severity::Warning,
                "The fence sets 'disk' at the source, and that stays.".to_owned(),
            )
        };
        unequal(
            &name,
            "durability",
            [&durability, &"disk".to_owned()],
            severity,
        )
        .with_remedy(remedy)
    });
    Ok(found.collect())
}

fn unequal(
    topic: &str,
    key: &str,
    [at_source, at_destination]: [&String; 2],
    severity: Severity,
) -> Difference {
    let message = format!(
        "{key} of topic '{topic}' is '{at_source}' at the source, and '{at_destination}' at the \
         destination"
    );
    Difference::new(DifferenceKind::Settings, severity, message).with_topic(topic)
}

fn kept_safeguard(topic: &str, key: &str, kept: &str) -> Difference {
    let message = format!(
        "{key} of topic '{topic}' is still '{kept}' from its time as a standby, and a failback \
         doesn't carry that value over"
    );
    let remedy = format!("Choose one with 'corelog topic alter {topic} --set {key}=VALUE'.");
    Difference::new(DifferenceKind::Settings, Severity::Warning, message)
        .with_topic(topic)
        .with_remedy(remedy)
}

fn unreadable(topic: &str, side: &str, error: &ClientError) -> Difference {
    let message = format!("the settings of topic '{topic}' at the {side} are not known: {error}");
    Difference::new(DifferenceKind::Settings, Severity::Blocking, message)
        .with_topic(topic)
        .with_remedy(
            "The topic must exist there, and the mirror's user needs DescribeConfigs on it.",
        )
}
