//! Compares topic settings, and copies them to the new primary.
//!
//! A *safeguard* is a standby's value that retains more data than the source's value, which
//! `mirror run` has therefore not followed.
//!
//! A planned switch drops a safeguard. A failover keeps it, and it is not mirrored back. But if
//! `promote --reverse` must create the source's topic again, that topic starts with the safeguards.
//! In reverse mirroring to Kafka, `mirror run` only raises limits there, and `failback` sets the
//! rest.
//!
//! A standby without tiering still follows a raised retention, because it would otherwise delete
//! records that a failover needs.

use std::collections::BTreeMap;

use corelog_base::{MirrorRole, MirrorSettingsUpdate, PairChange, SourceSetting, SourceSettings};
use corelog_client::{Client, Error as ClientError, MirroredTopic};
use corelog_wire::kafka::ErrorCode;

use crate::cluster::ClusterClient;
use crate::difference::{ComparisonScope, SwitchDirection};
use crate::rules::settings::{
    self as rules, MIRRORED_SETTINGS, REMOTE_STORAGE_ENABLE, SettingValues, SettingsAlignment,
    VALIDATION_SETTINGS,
};
use crate::{Difference, DifferenceKind, Error, ErrorKind, Severity};

/// The sentence that remedies add for a setting which a failover handles differently.
const FAILOVER_KEEPS_MORE: &str = "A failover takes the value that keeps more.";

/// An outcome per topic, by name.
pub(crate) type PerTopic<T> = BTreeMap<String, Result<T, ClientError>>;

/// The settings of a topic, as read from one cluster.
pub(crate) struct ObservedSettings {
    /// The effective values of the mirrored settings.
    pub values: SettingValues,
    /// Whether the topic has tiered storage, which no mirror follows.
    pub is_tiered: bool,
    /// The settings by which the topic validates schemas, which no mirror follows either.
    pub schema_validation: SettingValues,
    /// The source's settings, as stored while the topic was a mirror. `None` if they are not
    /// stored, or were not read.
    pub source_settings: Option<SourceSettings>,
}

/// The settings of one topic at the old and the new primary.
struct SettingsComparison {
    name: String,
    /// The old primary's settings, without its safeguards.
    old_primary: ObservedSettings,
    /// The values that the old primary has kept from its time as a standby.
    safeguards: SettingValues,
    new_primary: ObservedSettings,
    /// The changes that give the new primary the values of `old_primary`.
    alignment: SettingsAlignment,
}

/// Returns a difference for each setting that clients would find changed, unless the switch copies
/// it. For a switch, this also validates the changes at the new primary.
pub(crate) async fn differences(scope: &ComparisonScope<'_>) -> Result<Vec<Difference>, Error> {
    let (compared, mut differences) = compare_settings(scope).await?;

    let mut outcomes = PerTopic::new();
    if scope.switch.is_some() {
        let mut changes = Vec::new();
        for topic in compared.iter().filter(|topic| !topic.alignment.set.is_empty()) {
            let mut values = topic.alignment.set.clone();
            // Such a mirror lets only the switch enable compaction, and would refuse it in this
            // request. Sending `delete` still tests the permission. The policy that was read won't
            // do, because `mirror run` may have ended the compaction since. A tiered mirror refuses
            // compaction in the switch too.
            if topic.new_primary.source_settings.is_some()
                && !topic.new_primary.is_tiered
                && let Some(policy) = values.get_mut("cleanup.policy")
            {
                *policy = "delete".to_owned();
            }
            changes.push((topic.name.as_str(), values));
        }

        let changes = Vec::from_iter(changes.iter().map(|(name, values)| (*name, values)));
        outcomes = (scope.new_primary().set_topics_settings(&changes, true).await)
            .map_err(|error| Error::from_client(error, "validate the new primary's settings"))?;
        differences.extend(durability_differences(scope).await?);
    }

    for topic in &compared {
        let refusal = outcomes.remove(&topic.name).and_then(Result::err);
        let refusal = refusal.filter(|error| !error.is_retriable());
        for key in topic.alignment.set.keys() {
            differences.push(topic.difference(key, scope.direction, refusal.as_ref()));
        }
        differences.extend(topic.tiering_difference(scope.direction));
        differences.extend(topic.validation_difference(scope.direction));
        for (key, kept) in &topic.safeguards {
            differences.push(safeguard_warning(&topic.name, key, kept));
        }
    }

    Ok(differences)
}

/// Gives the new primary the old one's settings. This ends the standby's safeguards, so it is the
/// last step before the roles change. A refused change remains a difference.
pub(crate) async fn copy_to_new_primary(scope: &ComparisonScope<'_>) -> Result<(), Error> {
    let (mut compared, _) = compare_settings(scope).await?;
    compared.retain(|topic| topic.new_primary.is_changed_by(&topic.alignment));

    let client = scope.new_primary();
    let mut records = BTreeMap::new();
    if compared.iter().any(|topic| topic.new_primary.source_settings.is_some()) {
        records = ClusterClient { client, side: "new primary" }.mirrored_topics().await?;
    }

    let mut writes = SettingsWrites::default();
    for topic in compared {
        match records.get(&topic.name) {
            Some(record) if record.target.role == MirrorRole::Mirror => {
                writes.align(record, &topic.new_primary, topic.alignment);
            }
            // Another command has promoted the topic, so it no longer follows the source.
            Some(_) if scope.direction == SwitchDirection::ToDestination => {}
            _ => writes.set(&topic.name, topic.alignment.set),
        }
    }

    let outcomes = (writes.send(client).await)
        .map_err(|error| Error::from_client(error, "change the new primary's settings"))?;

    // The validation in `differences` doesn't need this permission, so it would not report the
    // cause.
    let forbidden = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    let mut errors = outcomes.into_values().filter_map(Result::err);
    errors.find(|error| error.code() == forbidden).map_or(Ok(()), |error| {
        Err(Error::from_client(
            error,
            "change the new primary's settings, which needs ClusterAction",
        ))
    })
}

/// Returns a difference for each safeguard at the destination, judged by the stored settings of the
/// source.
pub(super) async fn stored_safeguards(destination: &Client) -> Result<Vec<Difference>, Error> {
    let records = ClusterClient::destination(destination).mirrored_topics().await?;
    let names = Vec::from_iter(records.keys().map(String::as_str));
    let settings = (read_settings_with_source(destination, &names).await)
        .map_err(|error| Error::from_client(error, "read the destination's settings"))?;

    let mut differences = Vec::new();
    for (name, record) in &records {
        // `status` also serves users who may not read settings.
        let Some(Ok(ObservedSettings { values, source_settings: Some(source_settings), .. })) =
            settings.get(name)
        else {
            continue;
        };

        for (key, kept) in rules::safeguards(values, source_settings) {
            let Some(source) = source_settings.get(&key).map(|source| &source.value) else {
                continue;
            };
            differences.push(if record.target.role == MirrorRole::Mirror {
                value_difference(name, &key, source, &kept, Severity::Warning).with_remedy(format!(
                    "A promotion sets the source's value. {FAILOVER_KEEPS_MORE}"
                ))
            } else {
                let mut difference = safeguard_warning(name, &key, &kept);
                difference.remedy += &format!(" The source had '{source}'.");
                difference
            });
        }
    }

    Ok(differences)
}

/// Reads the mirrored settings of the named topics.
pub(crate) async fn read_settings(
    client: &Client,
    names: &[&str],
) -> Result<PerTopic<ObservedSettings>, ClientError> {
    let to_settings = |values: SettingValues| ObservedSettings {
        is_tiered: rules::is_tiered(&values),
        schema_validation: rules::schema_validation(&values),
        values: rules::normalize_settings(values),
        source_settings: None,
    };

    let responses = client
        .topics_settings(
            names,
            &[MIRRORED_SETTINGS, &[REMOTE_STORAGE_ENABLE], VALIDATION_SETTINGS.as_flattened()]
                .concat(),
        )
        .await?
        .into_iter();
    Ok(responses.map(|(name, values)| (name, values.map(to_settings))).collect())
}

/// Reads the mirrored settings of topics in a corelog cluster, together with the stored settings of
/// their sources.
pub(crate) async fn read_settings_with_source(
    client: &Client,
    names: &[&str],
) -> Result<PerTopic<ObservedSettings>, ClientError> {
    let mut by_topic = read_settings(client, names).await?;
    for (name, stored) in client.topic_mirror_configs(names).await? {
        match (by_topic.get_mut(&name), stored) {
            (Some(Ok(settings)), Ok(stored)) => {
                settings.source_settings = Some(stored.source_settings)
            }
            (Some(settings @ Ok(_)), Err(error)) => *settings = Err(error),
            _ => {}
        }
    }

    Ok(by_topic)
}

impl ObservedSettings {
    /// Removes and returns the values that a promoted topic has kept from its time as a standby.
    pub(crate) fn take_safeguards(&mut self) -> SettingValues {
        let unknown = SourceSettings::new();
        let kept =
            rules::safeguards(&self.values, self.source_settings.as_ref().unwrap_or(&unknown));
        self.values.retain(|key, _| !kept.contains_key(key));
        kept
    }

    /// Returns whether `changes` make this topic's disks keep more of the records that its
    /// `primary` has in a bucket.
    pub(crate) fn retains_more_on_disk(&self, primary: &Self, changes: &SettingValues) -> bool {
        let is_raised = |key: &str| {
            let values = self.values.get(key).zip(changes.get(key));
            values.is_some_and(|(old, new)| rules::keeps_less(key, old, new))
        };
        primary.is_tiered
            && !self.is_tiered
            && SourceSetting::RETENTION_KEYS.into_iter().any(is_raised)
    }

    /// Returns whether the alignment changes this topic's settings, or the stored settings of its
    /// source.
    pub(crate) fn is_changed_by(&self, alignment: &SettingsAlignment) -> bool {
        !alignment.set.is_empty()
            || self.source_settings.as_ref().is_some_and(|stored| !alignment.is_stored_as(stored))
    }
}

/// A batch of changes to the settings of many topics in one cluster.
#[derive(Default)]
pub(crate) struct SettingsWrites {
    /// The ordinary configuration changes, with their topic names.
    plain: Vec<(String, SettingValues)>,
    /// The changes that also store the source's settings, through MirrorPair.
    with_source: Vec<MirrorSettingsUpdate>,
}

impl SettingsWrites {
    /// Queues a change of a mirror's settings, which also stores its source's settings if the
    /// cluster supports that.
    pub(crate) fn align(
        &mut self,
        mirror: &MirroredTopic,
        current: &ObservedSettings,
        alignment: SettingsAlignment,
    ) {
        if current.source_settings.is_none() {
            return self.set(&mirror.name, alignment.set);
        }
        self.with_source.push(MirrorSettingsUpdate {
            topic: mirror.name.clone(),
            source: mirror.target.source,
            revision: mirror.target.revision,
            values: alignment.set,
            source_settings: alignment.source_settings,
            replaces_overrides: alignment.replaces_overrides,
        });
    }

    /// Queues an ordinary change of a topic's settings, unless `values` is empty.
    pub(crate) fn set(&mut self, topic: &str, values: SettingValues) {
        if !values.is_empty() {
            self.plain.push((topic.to_owned(), values));
        }
    }

    /// Sends the queued changes, and returns the outcome per topic.
    pub(crate) async fn send(self, client: &Client) -> Result<PerTopic<()>, ClientError> {
        let plain = Vec::from_iter(self.plain.iter().map(|(name, values)| (name.as_str(), values)));
        let mut outcomes = client.set_topics_settings(&plain, false).await?;

        let names = Vec::from_iter(self.with_source.iter().map(|update| update.topic.clone()));
        let changes = Vec::from_iter(self.with_source.into_iter().map(PairChange::FollowSettings));
        let changed = client.alter_mirror_pair(&changes).await?;
        outcomes.extend(names.into_iter().zip(changed));

        Ok(outcomes)
    }
}

/// Compares the settings of the topics whose primary changes. Also returns a difference for each
/// topic whose settings could not be read.
async fn compare_settings(
    scope: &ComparisonScope<'_>,
) -> Result<(Vec<SettingsComparison>, Vec<Difference>), Error> {
    let sides = scope.sides;
    let is_promotion = scope.direction == SwitchDirection::ToDestination;
    let mut names = Vec::new();
    for topic in scope.topics {
        if (topic.target.role == MirrorRole::Mirror) == is_promotion {
            names.push(topic.name.as_str());
        }
    }

    let sources = if sides.source_has_roles && !is_promotion {
        read_settings_with_source(&sides.source, &names).await
    } else {
        read_settings(&sides.source, &names).await
    };
    let mut sources =
        sources.map_err(|error| Error::from_client(error, "read the source's settings"))?;
    let mut destinations = (read_settings_with_source(&sides.destination, &names).await)
        .map_err(|error| Error::from_client(error, "read the destination's settings"))?;

    let mut compared = Vec::new();
    let mut unread = Vec::new();
    for name in names {
        match (sources.remove(name), destinations.remove(name)) {
            (Some(Ok(source)), Some(Ok(destination))) if is_promotion => {
                compared.push(SettingsComparison::new(name, source, destination));
            }
            (Some(Ok(source)), Some(Ok(mut destination))) => {
                let mut safeguards = destination.take_safeguards();
                // Without a stored source value, this may not be a safeguard. Warn only if it
                // differs from the source's current value.
                let stored = destination.source_settings.take().unwrap_or_default();
                safeguards.retain(|key, kept| {
                    stored.contains_key(key)
                        || source.values.get(key).is_some_and(|value| value != kept)
                });
                compared.push(SettingsComparison {
                    safeguards,
                    ..SettingsComparison::new(name, destination, source)
                });
            }
            (Some(Err(error)), _) => unread.push(unreadable_difference(name, "source", &error)),
            (_, Some(Err(error))) => {
                unread.push(unreadable_difference(name, "destination", &error))
            }
            _ => {
                let message = format!("a broker's response lacks the settings of topic '{name}'");
                return Err(Error::new(ErrorKind::Refused, message));
            }
        }
    }

    Ok((compared, unread))
}

impl SettingsComparison {
    fn new(name: &str, old_primary: ObservedSettings, new_primary: ObservedSettings) -> Self {
        Self {
            name: name.to_owned(),
            alignment: SettingsAlignment::exact(&old_primary.values, &new_primary.values),
            old_primary,
            safeguards: SettingValues::new(),
            new_primary,
        }
    }

    /// Returns the difference for a topic that is tiered in only one of the clusters.
    fn tiering_difference(&self, direction: SwitchDirection) -> Option<Difference> {
        if self.old_primary.is_tiered == self.new_primary.is_tiered {
            return None;
        }

        let name = &self.name;
        let (mut tiered, mut untiered) = direction.side_names();
        if self.new_primary.is_tiered {
            std::mem::swap(&mut tiered, &mut untiered);
        }
        let message =
            format!("topic '{name}' is tiered at the {tiered}, but not at the {untiered}");

        let needs_compaction = rules::compaction_policy(&self.alignment.set).is_enabled;
        let (severity, remedy) = if self.new_primary.is_tiered && needs_compaction {
            let remedy = format!(
                "The {untiered} compacts it, which a tiered topic can't follow. End the compaction \
                 there, or turn tiering off at the {tiered}, which deletes the records that only \
                 its bucket has."
            );
            (Severity::Blocking, remedy)
        } else {
            let limits = SourceSetting::RETENTION_KEYS
                .into_iter()
                .filter_map(|key| Some(format!("{key}={}", self.old_primary.values.get(key)?)));
            let remedy = format!(
                "Retention is mirrored and tiering is not, so the {untiered}'s disks must hold the \
                 whole retention ({}). Check their space, or set {REMOTE_STORAGE_ENABLE}=true and \
                 a local retention there too.",
                Vec::from_iter(limits).join(", ")
            );
            (Severity::Warning, remedy)
        };

        let difference = Difference::new(DifferenceKind::Settings, severity, message);
        Some(difference.with_topic(name).with_remedy(remedy))
    }

    /// Returns the warning for a topic whose clusters validate schemas differently.
    fn validation_difference(&self, direction: SwitchDirection) -> Option<Difference> {
        let (old, new) = (&self.old_primary.schema_validation, &self.new_primary.schema_validation);
        if old == new {
            return None;
        }

        let describe = |values: &SettingValues| {
            if values.is_empty() {
                return "no validation".to_owned();
            }
            Vec::from_iter(values.iter().map(|(key, value)| format!("{key}={value}"))).join(" ")
        };
        let (name, (old_side, new_side)) = (&self.name, direction.side_names());
        let message = format!(
            "topic '{name}' validates schemas differently: it has {} at the {old_side}, and {} at \
             the {new_side}",
            describe(old),
            describe(new)
        );
        let remedy = format!(
            "These settings are not mirrored. Set them at the {new_side}, once its registry has the \
             topic's subjects."
        );

        let difference = Difference::new(DifferenceKind::Settings, Severity::Warning, message);
        Some(difference.with_topic(name).with_remedy(remedy))
    }

    /// Returns the difference for one key of the alignment. `refusal` is the error with which the
    /// new primary failed to validate the change.
    fn difference(
        &self,
        key: &str,
        direction: SwitchDirection,
        refusal: Option<&ClientError>,
    ) -> Difference {
        let desired = &self.old_primary.values[key];
        let current = &self.new_primary.values[key];
        let (old_side, new_side) = direction.side_names();
        let (at_source, at_destination) = match direction {
            SwitchDirection::ToDestination => (desired, current),
            SwitchDirection::ToSource => (current, desired),
        };

        let stored = self.new_primary.source_settings.as_ref().and_then(|stored| stored.get(key));
        let is_overridden = stored.is_some_and(|stored| stored.is_overridden);
        let keeps_less = rules::keeps_less(key, desired, current);

        let mut severity = Severity::Pending;
        let mut remedy = format!("A planned switch sets '{desired}' at the {new_side}.");
        if let Some(error) = refusal {
            severity = Severity::Blocking;
            remedy = format!(
                "The {new_side} refuses the topic's new settings: {error}. Make them equal \
                 yourself, or check that the mirror's user has AlterConfigs on the topic."
            );
        } else if keeps_less {
            remedy += &format!(
                " That may delete records which only the {new_side} has. To keep them, first set \
                 '{current}' at the {old_side}."
            );
            // An operator chose to retain these records, so only an operator may give them up.
            if is_overridden {
                severity = Severity::Blocking;
            }
        }

        // The plan of a failover shows this difference in place of the stored one.
        if direction == SwitchDirection::ToDestination && (keeps_less || is_overridden) {
            remedy += &format!(" {FAILOVER_KEEPS_MORE}");
        }

        value_difference(&self.name, key, at_source, at_destination, severity).with_remedy(remedy)
    }
}

/// Returns a difference for each topic of a corelog source that the fence changes to
/// `durability=disk`.
async fn durability_differences(scope: &ComparisonScope<'_>) -> Result<Vec<Difference>, Error> {
    let is_fenced = scope.switch.is_some_and(|flags| flags.reverse || !flags.no_fence);
    if !is_fenced || !scope.sides.source_has_roles || scope.direction == SwitchDirection::ToSource {
        return Ok(Vec::new());
    }

    let source = &scope.sides.source;
    let failed = |error| Error::from_client(error, "read the source's durabilities");
    let names = Vec::from_iter(scope.topics.iter().map(|topic| topic.name.as_str()));
    let mut weak = source.topics_setting(&names, "durability").await.map_err(failed)?;
    weak.retain(|_, durability| durability != "disk");

    let remedy = "The fence sets 'disk' at the source, and that stays.";
    let differences = weak.into_iter().map(|(name, durability)| {
        value_difference(&name, "durability", &durability, "disk", Severity::Warning)
            .with_remedy(remedy)
    });
    Ok(differences.collect())
}

/// Returns the difference for a setting whose values differ between the clusters.
fn value_difference(
    topic: &str,
    key: &str,
    at_source: &str,
    at_destination: &str,
    severity: Severity,
) -> Difference {
    let message = format!(
        "{key} of topic '{topic}' is '{at_source}' at the source, and '{at_destination}' at the \
         destination"
    );
    Difference::new(DifferenceKind::Settings, severity, message).with_topic(topic)
}

/// Returns the warning for a promoted topic that still has the value `kept` from its time as a
/// standby.
fn safeguard_warning(topic: &str, key: &str, kept: &str) -> Difference {
    let message = format!(
        "{key} of topic '{topic}' is still '{kept}' from its time as a standby, and a failback \
         doesn't carry that value over"
    );
    let remedy = format!("Choose one with 'corelog topic alter {topic} --set {key}=VALUE'.");
    Difference::new(DifferenceKind::Settings, Severity::Warning, message)
        .with_topic(topic)
        .with_remedy(remedy)
}

/// Returns the blocking difference for a topic whose settings could not be read.
fn unreadable_difference(topic: &str, side: &str, error: &ClientError) -> Difference {
    let message = format!("the settings of topic '{topic}' at the {side} are not known: {error}");
    Difference::new(DifferenceKind::Settings, Severity::Blocking, message)
        .with_topic(topic)
        .with_remedy(
            "The topic must exist there, and the mirror's user needs DescribeConfigs on it.",
        )
}
