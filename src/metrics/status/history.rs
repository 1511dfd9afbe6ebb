//! One node's last hour, and the hints that follow from it.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::report::{Point, Report};
use crate::background::BackgroundFigures;
use crate::recent::RecentFigures;
use crate::troubles::rules::Evidence;
use crate::troubles::{Backlogs, Flushes, Hint, HintChange, Hints, Lags, Space, TROUBLES};

/// Between two points of the history.
pub const POINT_SECONDS: u64 = 10;
/// An hour.
pub(crate) const POINTS_MAX: usize = 360;
/// So many hints of one kind are logged and have a series, the worst first. A report has fewer, because people read it.
const HINTS_PER_KIND_MAX: usize = 100;
const REPORTED_PER_KIND_MAX: usize = 10;
const CLIENTS_MAX: usize = 20;

/// Its memory is bounded by the size of the figures that it is given.
#[derive(Default)]
pub(crate) struct History {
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
    backlogs: Backlogs,
    hints: Hints,
}

impl History {
    pub(crate) fn new(node: i32) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    /// Whether a quorum can hide this node's troubles depends on the size of the cluster.
    pub(crate) fn set_node_count(&mut self, nodes: usize) {
        self.nodes = nodes;
    }

    /// Takes the background work of one second, which is not part of a report.
    pub(crate) fn observe_background(&mut self, second: u64, background: &[BackgroundFigures]) {
        self.backlogs.observe(second, background);
    }

    /// Takes the figures of about each second, and says which hints have begun or ended. `second` counts from the node's
    /// start. `wall_ms` is only shown to people.
    pub(crate) fn observe(
        &mut self,
        second: u64,
        wall_ms: i64,
        mut figures: RecentFigures,
    ) -> Vec<HintChange> {
        let second = second.max(self.second);
        self.sample(second, &figures);
        let forecast = self.space.forecast(second, &figures);
        figures.disk.full_in_seconds = forecast.full_in_seconds;
        figures.usual_flush_us = self.flushes.usual_us();
        self.lags.observe(second, &mut figures.groups);
        figures.groups.sort_by_key(|g| Reverse(g.lag_records));
        figures.clients.sort_by_key(|c| Reverse(c.cost()));

        let seen = Evidence {
            node: self.node,
            nodes: self.nodes,
            figures: &figures,
            forecast: &forecast,
            lags: &self.lags,
            backlogs: &self.backlogs,
        };
        let rules = TROUBLES.iter().filter_map(|trouble| trouble.rule);
        let found = rules.flat_map(|rule| rule(seen).into_iter().take(HINTS_PER_KIND_MAX));
        let changes = self.hints.update(found.collect(), second, wall_ms);

        figures.topics.sort_by_key(|topic| {
            let rate = topic.in_bytes_per_second + topic.out_bytes_per_second;
            Reverse((rate, topic.size_bytes))
        });
        figures.clients.truncate(CLIENTS_MAX);
        (self.second, self.latest) = (second, figures);
        changes
    }

    pub(crate) fn hints(&self) -> impl Iterator<Item = &Hint> {
        self.hints.shown()
    }

    pub(crate) fn report(&self) -> Report {
        let kinds = TROUBLES.iter().filter_map(|trouble| trouble.hint);
        let hints = kinds.flat_map(|kind| {
            let all = self.hints().filter(move |hint| hint.kind == kind);
            all.take(REPORTED_PER_KIND_MAX)
        });
        Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            up_seconds: self.second,
            figures: self.latest.clone(),
            points: self.points.iter().copied().collect(),
            hints: hints.cloned().collect(),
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
    }
}
