//! Compares the settings of groups, and carries them over.

use std::collections::BTreeMap;

use corelog_client::{
    ConfigChange, ConfigEntry, ConfigResource, ConfigSource, Error as ClientError,
};

use super::context::{Mode, RoundContext};
use super::findings::Finding;
use super::group::Group;
use super::rule::OffsetState;
use super::side::Side;
use super::view::GroupKind;
use crate::{Error, Severity};

/// Kafka's source of a value that is set for the group itself.
const OWN: ConfigSource = ConfigSource::Other(8);
/// These decide which records a share group gets, so the brokers' defaults count too.
const DELIVERY_KEYS: [&str; 4] = [
    "share.auto.offset.reset",
    "share.delivery.count.limit",
    "share.isolation.level",
    "share.record.lock.duration.ms",
];

type Described = BTreeMap<String, Result<Vec<ConfigEntry>, ClientError>>;

/// A setting that differs, and the change that makes the receiver's value equal.
#[derive(PartialEq, Debug)]
struct Mismatch {
    /// The sender's `key=value`.
    setting: String,
    change: ConfigChange,
}

/// Returns the differences that remain, by group.
pub(super) async fn reconcile(
    groups: &[&Group],
    round: &RoundContext,
) -> Result<BTreeMap<String, Vec<Finding>>, Error> {
    let from = &round.sides.from;
    let to = &round.sides.to;
    let mut ids = Vec::new();
    for group in groups {
        // No setting applies to a classic group, and Kafka 3 logs an error for each question.
        if group.kind != GroupKind::Classic || round.roles.are_both_corelog() {
            ids.push(group.id.as_str());
        }
    }
    let sent = describe(from, &ids).await?;
    let held = describe(to, &ids).await?;
    let mut found = BTreeMap::new();
    for group in groups {
        let findings = match (sent.get(&group.id), held.get(&group.id)) {
            (Some(Ok(sent)), Some(Ok(held))) => {
                align(group, mismatches(group.kind, sent, held), round).await
            }
            _ if group.kind == GroupKind::Classic => continue,
            (Some(Ok(sent)), Some(Err(error))) if sent.iter().any(|entry| entry.source == OWN) => {
                let own = mismatches(GroupKind::Modern, sent, &[]);
                own.iter().map(|one| refused(one, error, to)).collect()
            }
            (Some(Err(error)), _) => vec![unreadable(error, from)],
            (_, Some(Err(error))) => vec![unreadable(error, to)],
            _ => continue,
        };
        found.insert(group.id.clone(), findings);
    }
    Ok(found)
}

async fn describe(side: &Side, groups: &[&str]) -> Result<Described, Error> {
    let described = side.client.groups_settings(groups).await;
    described.map_err(|error| side.error(error, "read the settings of groups"))
}

fn mismatches(kind: GroupKind, sent: &[ConfigEntry], held: &[ConfigEntry]) -> Vec<Mismatch> {
    let differing = sent.iter().filter_map(|entry| {
        let key = &entry.name;
        let value = entry.value.as_deref().unwrap_or_default();
        let other = held.iter().find(|other| other.name == *key);
        let decides_delivery = kind == GroupKind::Share && DELIVERY_KEYS.contains(&key.as_str());
        let change = match other {
            Some(other) if other.value.as_deref().unwrap_or_default() == value => return None,
            _ if entry.source == OWN => ConfigChange::Set(key.clone(), value.to_owned()),
            Some(_) if decides_delivery => ConfigChange::Set(key.clone(), value.to_owned()),
            Some(other) if other.source == OWN => ConfigChange::Delete(key.clone()),
            _ => return None,
        };
        Some(Mismatch {
            setting: format!("{key}={value}"),
            change,
        })
    });
    differing.collect()
}

async fn align(group: &Group, mismatches: Vec<Mismatch>, round: &RoundContext) -> Vec<Finding> {
    if mismatches.is_empty() {
        return Vec::new();
    }
    let to = &round.sides.to;
    let lacks = |one: &Mismatch| format!("it lacks its setting {} at the {}", one.setting, to.name);
    let states = || group.decisions.values().map(|decision| decision.state);
    let has_moved = states().next().is_some() && states().all(|state| state == OffsetState::Moved);
    // Settings have no author, and they apply to all topics of the group.
    let is_in_use = has_moved || group.uses_receiver(round);
    if is_in_use || round.translates_offsets {
        let severity = if has_moved {
            Severity::Warning
        } else {
            Severity::Blocking
        };
        let remedy = if is_in_use {
            "The group is in use there, so make its settings equal with kafka-configs.sh."
        } else {
            "Set it there with kafka-configs.sh: --new-offsets carries no settings of groups."
        };
        return mismatches
            .iter()
            .map(|one| Finding::new(severity, lacks(one), remedy.to_owned()))
            .collect();
    }
    let validate_only = round.mode == Mode::Compare || !is_current(group, round).await;
    let resource = ConfigResource::Group(group.id.clone());
    let changes: Vec<_> = mismatches.iter().map(|one| one.change.clone()).collect();
    let together = to
        .client
        .alter_configs(&resource, &changes, validate_only)
        .await;
    let mut found = Vec::new();
    for one in &mismatches {
        let outcome = match &together {
            // One refused value must not hold back the others.
            Err(error) if changes.len() > 1 && !error.is_retriable() => {
                to.client
                    .alter_configs(&resource, std::slice::from_ref(&one.change), validate_only)
                    .await
            }
            outcome => outcome.clone(),
        };
        if let Err(error) = outcome {
            found.push(refused(one, &error, to));
        } else if validate_only {
            let remedy = "'corelog mirror run' and a planned switch carry it over.";
            found.push(Finding::new(
                Severity::Pending,
                lacks(one),
                remedy.to_owned(),
            ));
        }
    }
    found
}

/// Whether the group's topics still go to the receiver. After a switch, its settings are the newer.
async fn is_current(group: &Group, round: &RoundContext) -> bool {
    round.sides.roles().await.is_ok_and(|now| {
        let mut topics = group.topics.intersection(&round.topics);
        topics.all(|topic| now.flowing(topic).is_some() && round.roles.agree(&now, topic))
    })
}

fn refused(mismatch: &Mismatch, error: &ClientError, side: &Side) -> Finding {
    Finding::new(
        Severity::Blocking,
        format!("the {} refuses its setting {}: {error}", side.name, mismatch.setting),
        "Allow the mirror's user AlterConfigs on the group there, or choose a value that both clusters take.".to_owned(),
    )
}

fn unreadable(error: &ClientError, side: &Side) -> Finding {
    Finding::remark(
        format!("its settings can't be read at the {}: {error}", side.name),
        "Allow the mirror's user DescribeConfigs on the group there, or compare the settings yourself.".to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_values_follow_and_defaults_only_where_they_decide_about_delivery() {
        let change = |key: &str, sent, held| {
            let entry = |value: &str, source| {
                [ConfigEntry {
                    name: key.to_owned(),
                    value: Some(value.to_owned()),
                    source,
                    read_only: false,
                    sensitive: false,
                }]
            };
            let mut found = mismatches(GroupKind::Share, &entry("3", sent), &entry("5", held));
            found.pop().map(|mismatch| mismatch.change)
        };
        let set = |key: &str| Some(ConfigChange::Set(key.to_owned(), "3".to_owned()));
        let inherited = ConfigSource::Default;
        let timeout = "share.session.timeout.ms";
        assert_eq!(change(timeout, OWN, inherited), set(timeout));
        assert_eq!(
            change(timeout, inherited, OWN),
            Some(ConfigChange::Delete(timeout.into()))
        );
        assert_eq!(change(timeout, inherited, inherited), None);
        let limit = "share.delivery.count.limit";
        assert_eq!(change(limit, inherited, inherited), set(limit));
    }
}
