//! From the reports of nodes to the status of their cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::cluster::Status;
use super::history::{POINT_SECONDS, POINTS_MAX};
use super::outage::outages;
use super::report::{Point, Report};
use crate::mirror::Mirror;
use crate::recent::{Client, Group, RecentFigures, slowest};
use crate::troubles::rules::tiny_batches;
use crate::troubles::{Hint, TROUBLES};

/// An older report only counts for the history.
const FRESH_SECONDS: u64 = 5;

/// A disk with more time than this comes after the troubles that clients feel now.
const URGENT_SECONDS_MAX: u64 = 3600;

/// The most urgent hint has the lowest key. Kinds of later versions come last.
fn urgency(hint: &Hint) -> (bool, usize, u64) {
    let rank = TROUBLES
        .iter()
        .position(|row| row.hint == Some(hint.kind.as_str()));
    let left = hint.seconds_left.unwrap_or(u64::MAX);
    let can_wait = hint.kind == Hint::DISK_FILLING && left > URGENT_SECONDS_MAX;
    (can_wait, rank.unwrap_or(TROUBLES.len()), left)
}

/// The last report that has come from a node.
#[derive(Clone, Copy, Debug)]
pub struct Heard<'a> {
    pub node: i32,
    pub age_seconds: u64,
    pub report: &'a Report,
}

impl Status {
    /// Adds figures and hints to a status that has what the metadata says: nodes, topics and the counts of partitions.
    /// Reports of nodes that it doesn't have are left out.
    #[must_use]
    pub fn with_reports(mut self, heard: &[Heard<'_>]) -> Self {
        self.hints = outages(&self);
        let mut current = Vec::new();
        for node in &mut self.nodes {
            let Some(one) = heard.iter().find(|one| one.node == node.id) else {
                continue;
            };
            add_points(&mut self.history, one);
            node.version = Some(one.report.version.clone());
            if node.is_reachable && one.age_seconds <= FRESH_SECONDS {
                node.up_seconds = Some(one.report.up_seconds);
                node.figures = Some(RecentFigures {
                    topics: Vec::new(),
                    groups: Vec::new(),
                    clients: Vec::new(),
                    mirrors: Vec::new(),
                    ..one.report.figures.clone()
                });
                current.push(one);
            }
        }
        self.history.reverse();
        let figures: Vec<&RecentFigures> = current.iter().map(|one| &one.report.figures).collect();
        self.in_bytes_per_second = figures.iter().map(|f| f.in_bytes_per_second).sum();
        self.in_records_per_second = figures.iter().map(|f| f.in_records_per_second).sum();
        self.out_bytes_per_second = figures.iter().map(|f| f.out_bytes_per_second).sum();
        let busy = current
            .iter()
            .filter(|n| n.report.figures.produce.count > 0);
        if let Some(slowest) = busy.max_by_key(|one| one.report.figures.produce.p99_us) {
            self.produce = slowest.report.figures.produce;
            self.phases = slowest.report.figures.phases;
            self.slowest_node = Some(slowest.node);
        }
        self.slowest_produces = slowest(figures.iter().flat_map(|f| &f.slowest_produces).copied());
        self.add_topics(&figures);
        self.groups = groups(&figures);
        self.clients = clients(&figures);
        self.add_hints(current.iter().flat_map(|one| &one.report.hints));
        self
    }

    fn add_topics(&mut self, figures: &[&RecentFigures]) {
        self.topics.sort_by(|a, b| a.name.cmp(&b.name));
        for load in figures.iter().flat_map(|figures| &figures.topics) {
            if let Ok(index) = self.topics.binary_search_by(|t| t.name.cmp(&load.name)) {
                let topic = &mut self.topics[index];
                topic.in_bytes_per_second += load.in_bytes_per_second;
                topic.in_records_per_second += load.in_records_per_second;
                topic.out_bytes_per_second += load.out_bytes_per_second;
                topic.size_bytes += load.size_bytes;
            }
        }
        self.mirrors = Mirror::by_topic(figures.iter().flat_map(|figures| &figures.mirrors));
        for mirror in &mut self.mirrors {
            let index = self.topics.binary_search_by(|t| t.name.cmp(&mirror.topic));
            // The leaders of the other partitions have not told their lag.
            if index.is_ok_and(|index| mirror.partitions < self.topics[index].partitions) {
                (mirror.lag_records, mirror.lag_seconds) = (None, None);
            }
        }
        self.topics.sort_by_key(|topic| {
            let rate = topic.in_bytes_per_second + topic.out_bytes_per_second;
            (topic.is_internal, Reverse((rate, topic.size_bytes)))
        });
    }

    /// Several nodes may complain of one client. That is one hint, with the sum of their figures.
    fn add_hints<'a>(&mut self, found: impl Iterator<Item = &'a Hint>) {
        for hint in found {
            if self.hints.iter().any(|known| known.is_same(hint)) {
                continue;
            }
            let mut clients = self.clients.iter().filter_map(tiny_batches);
            let summed = clients.find(|summed| summed.is_same(hint));
            self.hints.push(Hint {
                since_ms: hint.since_ms,
                ..summed.unwrap_or_else(|| hint.clone())
            });
        }
        self.hints.sort_by_key(urgency);
    }
}

/// `history` has the newest point first. Points are aligned by their age, because the clocks of nodes differ.
fn add_points(history: &mut Vec<Point>, heard: &Heard<'_>) {
    let missed = usize::try_from(heard.age_seconds / POINT_SECONDS).unwrap_or(POINTS_MAX);
    for (index, point) in (missed..POINTS_MAX).zip(heard.report.points.iter().rev()) {
        history.resize(history.len().max(index + 1), Point::default());
        let sum = &mut history[index];
        sum.in_bytes += point.in_bytes;
        sum.out_bytes += point.out_bytes;
        sum.p99_us = sum.p99_us.max(point.p99_us);
    }
}

/// Several nodes each have a part of a share group. Two report any other group only just after its coordinator has moved.
fn groups(figures: &[&RecentFigures]) -> Vec<Group> {
    let mut by_id: BTreeMap<&str, Group> = BTreeMap::new();
    for group in figures.iter().flat_map(|figures| &figures.groups) {
        let add = |sum: &mut Group| {
            if group.members.is_none() {
                sum.lag_records += group.lag_records;
                sum.is_lag_partial |= group.is_lag_partial;
                sum.lag_seconds = sum.lag_seconds.max(group.lag_seconds);
                let trends = sum
                    .trend_records_per_minute
                    .zip(group.trend_records_per_minute);
                sum.trend_records_per_minute = trends.map(|(one, other)| one + other);
            }
        };
        let entry = by_id.entry(&group.id);
        entry.and_modify(add).or_insert_with(|| group.clone());
    }
    let mut groups: Vec<Group> = by_id.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.lag_records));
    groups
}

fn clients(figures: &[&RecentFigures]) -> Vec<Client> {
    let mut by_name: BTreeMap<(&str, &str), Client> = BTreeMap::new();
    for client in figures.iter().flat_map(|figures| &figures.clients) {
        let add = |sum: &mut Client| {
            sum.connections += client.connections;
            sum.busy_per_mille += client.busy_per_mille;
            sum.requests_per_second += client.requests_per_second;
            sum.produces_per_second += client.produces_per_second;
            sum.in_bytes_per_second += client.in_bytes_per_second;
            sum.out_bytes_per_second += client.out_bytes_per_second;
        };
        let entry = by_name.entry((&client.id, &client.principal));
        entry.and_modify(add).or_insert_with(|| client.clone());
    }
    let mut clients: Vec<Client> = by_name.into_values().collect();
    clients.sort_by_key(|client| Reverse(client.cost()));
    clients
}
