//! One node's last hour, and the hints that follow from it.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::report::{Point, Report};
use crate::recent::RecentFigures;
use crate::troubles::Lags;
use crate::troubles::rules;
use crate::troubles::{Flushes, Space};
use crate::troubles::{HintChange, Hints};

/// Between two points of the history.
pub const POINT_SECONDS: u64 = 10;
/// An hour.
pub(crate) const POINTS_MAX: usize = 360;
/// So many hints of one kind are told, the worst first.
const HINTS_PER_KIND_MAX: usize = 10;
const TOPICS_MAX: usize = 1_000;
const GROUPS_MAX: usize = 200;
const CLIENTS_MAX: usize = 20;

/// Its memory is bounded by the size of the figures that it is given.
#[derive(Default)]
pub struct History {
    node: i32,
    /// The size of the cluster.
    nodes: usize,
    /// Of the latest figures, counted from the node's start.
    second: u64,
    latest: RecentFigures,
    points: VecDeque<Point>,
    /// The number of the last point that was taken.
    sampled: Option<u64>,
    flushes: Flushes,
    space: Space,
    lags: Lags,
    hints: Hints,
}

impl History {
    pub fn new(node: i32) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    /// Whether a quorum can hide this node's troubles depends on the size of the cluster.
    pub fn set_node_count(&mut self, nodes: usize) {
        self.nodes = nodes;
    }

    /// Takes the figures of about each second, and says which hints have begun or ended. `second` counts from the node's
    /// start. `wall_ms` is only shown to people.
    pub fn observe(
        &mut self,
        second: u64,
        wall_ms: i64,
        mut figures: RecentFigures,
    ) -> Vec<HintChange> {
        let second = second.max(self.second);
        self.sample(second, &figures);
        let forecast = self.space.forecast(second, &figures);
        figures.disk.full_in_seconds = forecast.sudden.into_iter().chain(forecast.steady).min();
        figures.usual_flush_us = self.flushes.usual_us();
        for group in &mut figures.groups {
            group.trend_records_per_minute = self.lags.trend(second, group);
        }
        figures.groups.sort_by_key(|g| Reverse(g.lag_records));
        figures.clients.sort_by_key(|c| Reverse(c.cost()));

        let cores = (0..).zip(&figures.cores);
        let hot = cores.filter_map(|(index, core)| rules::hot_core(self.node, index, core));
        let tiny = figures.clients.iter().filter_map(rules::tiny_batches);
        let lagging = figures.groups.iter().filter(|g| self.lags.is_lagging(g));
        let found = rules::slow_disk(self.node, self.nodes, &figures)
            .into_iter()
            .chain(rules::disk_filling(self.node, &figures, &forecast))
            .chain(hot.take(HINTS_PER_KIND_MAX))
            .chain(tiny.take(HINTS_PER_KIND_MAX))
            .chain(lagging.take(HINTS_PER_KIND_MAX).map(rules::lagging_group));
        let changes = self.hints.update(found.collect(), second, wall_ms);

        figures.topics.sort_by_key(|topic| {
            let rate = topic.in_bytes_per_second + topic.out_bytes_per_second;
            Reverse((rate, topic.size_bytes))
        });
        figures.topics.truncate(TOPICS_MAX);
        figures.groups.truncate(GROUPS_MAX);
        figures.clients.truncate(CLIENTS_MAX);
        (self.second, self.latest) = (second, figures);
        changes
    }

    pub fn report(&self) -> Report {
        Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            up_seconds: self.second,
            figures: self.latest.clone(),
            points: self.points.iter().copied().collect(),
            hints: self.hints.shown().cloned().collect(),
        }
    }

    /// Takes a sample of everything if one is due. A process that stood still has done nothing meanwhile.
    fn sample(&mut self, second: u64, figures: &RecentFigures) {
        let number = second / POINT_SECONDS;
        let missed = match self.sampled.replace(number) {
            Some(before) if before == number => return,
            Some(before) => number - before - 1,
            None => 0,
        };
        let gap = (0..missed).take(POINTS_MAX).map(|_| Point::default());
        self.points.extend(gap.chain([Point::of(figures)]));
        self.points
            .drain(..self.points.len().saturating_sub(POINTS_MAX));
        self.flushes.sample(figures.flush);
        self.space.sample(second, figures);
        self.lags.sample(second, &figures.groups);
    }
}
