//! Formats a cluster's status as the text of `corelog top`.

use corelog_metrics::humanize::{
    format_bytes, format_count, format_micros, format_name, format_quantity, format_seconds,
    format_trend,
};
use corelog_metrics::{
    ClientRates, ClusterOverview, ConsumerGroupMetrics, LatencyPercentiles, LimitedClient,
    NodeOverview, ReassignmentOverview, StatusFinding, TopicOverview,
};

use crate::output::screen::{shorten_middle, wrap_sentence};
use crate::output::terminal::{escape_line, format_table};

/// The minimum width to which a name is shortened.
const NAME_COLUMNS_MIN: usize = 12;
/// The number of findings and hints that are shown however few rows the tables have.
const SENTENCES_MIN: usize = 3;

/// The space that is available for the output of `top`.
#[derive(Clone, Copy)]
pub(super) struct TopLayout {
    /// The width in characters. Sentences are wrapped, and names are shortened so that their
    /// metrics fit.
    pub(super) columns: usize,
    /// The maximum number of rows in each table, except that of the nodes.
    pub(super) rows: usize,
}

/// Formats the summary, the findings and hints, and the tables of nodes, topics, groups, clients
/// and moves.
pub(super) fn format_status(status: &ClusterOverview, layout: TopLayout) -> String {
    let wrap = |sentence: String| wrap_sentence(&escape_line(&sentence), layout.columns);
    let sentences = finding_lines(status, layout.rows.max(SENTENCES_MIN)).into_iter();

    let nodes = [
        "NODE",
        "STATE",
        "LEADS",
        "IN/S",
        "OUT/S",
        "P99",
        "FLUSH",
        "DISK",
        "FULL-IN",
        "BUSIEST-CORE",
    ];
    let topics = ["TOPIC", "PARTITIONS", "IN/S", "OUT/S", "SIZE"];
    let groups = ["GROUP", "MEMBERS", "LAG", "LAG-TIME", "TREND"];
    let clients =
        ["CLIENT", "ADDRESS", "REQUESTS/S", "IN/S", "OUT/S", "PER-PRODUCE", "CORE", "PRINCIPAL"];
    let moves = ["MOVING", "FROM", "TO", "REASON"];

    let rows = usize::MAX;
    let unlimited = TopLayout { rows, ..layout };
    let sections: [String; 8] = [
        summary_lines(status).into_iter().map(wrap).collect(),
        sentences.map(wrap).collect(),
        format_top_rows(&nodes, &status.nodes, unlimited, 0, |node_status| {
            node_row(node_status, status.now_ms)
        }),
        format_top_rows(&topics, &status.topics, layout, status.topic_count, topic_row),
        format_top_rows(&groups, &status.groups, layout, status.group_count, group_row),
        format_top_rows(&clients, &status.clients, layout, status.clients.len(), client_row),
        format_throttled_clients(&status.throttled_clients, layout),
        format_top_rows(&moves, &status.moves, layout, status.move_count, move_row),
    ];

    let sections: Vec<String> = sections.into_iter().filter(|s| !s.is_empty()).collect();
    sections.join("\n")
}

/// Returns the problems, the hints that repeat no finding, and the warnings. Those beyond
/// `count_max` are only counted, which leaves room for the tables.
fn finding_lines(status: &ClusterOverview, count_max: usize) -> Vec<String> {
    let findings = &status.findings;
    let (problems, warnings): (Vec<_>, Vec<_>) = findings.iter().partition(|f| f.is_problem);
    let hints =
        status.hints.iter().filter(|hint| !findings.iter().any(|f| hint.is_covered_by(&f.kind)));

    let mut lines = Vec::from_iter(problems.into_iter().map(format_finding));
    lines.extend(hints.map(|hint| format!("hint: {}", hint.message)));
    lines.extend(warnings.into_iter().map(format_finding));

    if lines.len() > count_max {
        let omitted = lines.split_off(count_max).len();
        lines.push(format!("and {omitted} more: see 'corelog cluster health'"));
    }
    lines
}

/// Returns the opening lines: health, throughput, and the phases of the slowest produce requests.
fn summary_lines(status: &ClusterOverview) -> Vec<String> {
    let down_count = status.nodes.iter().filter(|node| !node.is_reachable).count();
    let part = |number: u64, state: &str| match number {
        0 => String::new(),
        number => format!(", {} {state}", format_count(number)),
    };
    let mut lines = vec![format!(
        "{}: {}{}; {}{}{}",
        status.health_label(),
        format_quantity(status.nodes.len() as u64, "node"),
        part(down_count as u64, "down"),
        format_quantity(status.partitions.into(), "partition"),
        part(status.offline.into(), "offline"),
        part(status.under_replicated.into(), "under-replicated"),
    )];

    let written = format_bytes(status.in_bytes_per_second);
    let read = format_bytes(status.out_bytes_per_second);
    lines.push(format!("in {written}/s, out {read}/s"));

    if let Some(node) = status.slowest_node {
        let phases = status.phases;
        let phases = [
            phases.queue_us,
            phases.hop_us,
            phases.flush_us,
            phases.replication_us,
            phases.send_us,
        ];
        let [queue, hop, flush, replication, send] = phases.map(format_micros);
        lines.push(format!(
            "produce p99 {} on node {node}: queue {queue}, hop {hop}, flush {flush}, replication {replication}, send {send}",
            format_micros(status.produce.p99_us)
        ));
    }

    for produce in &status.slowest_produces {
        let [total, queue, hop, flush, replication] = [
            produce.total_us,
            produce.queue_us,
            produce.hop_us,
            produce.flush_us,
            produce.replication_us,
        ]
        .map(format_micros);
        let node = produce.node;
        lines.push(format!("slowest {total} on node {node}: queue {queue}, hop {hop}, flush {flush}, replication {replication}"));
    }

    lines
}

/// Formats a problem or a warning as one line, with its node, partition and suggested command.
fn format_finding(finding: &StatusFinding) -> String {
    let mut line = if finding.is_problem { "problem: " } else { "warning: " }.to_owned();
    line.extend(finding.node.map(|node| format!("node {node}: ")));
    if let Some((topic, index)) = &finding.partition {
        line += &match finding.partition_count {
            ..=1 => format!("{topic}-{index}: "),
            total => format!("{topic}-{index} and {} more: ", total - 1),
        };
    }

    line += &finding.message;
    line.extend(finding.command.iter().map(|command| format!("; run '{command}'")));
    line
}

/// Formats a table of the first items, and notes how many of `total` are left out. Empty without
/// items.
fn format_top_rows<T>(
    header: &[&str],
    items: &[T],
    layout: TopLayout,
    total: usize,
    row: impl Fn(&T) -> Vec<String>,
) -> String {
    let mut rows: Vec<Vec<String>> = items.iter().take(layout.rows).map(row).collect();
    shorten_names(header, &mut rows, layout.columns);

    match (rows.len(), total.saturating_sub(rows.len())) {
        (0, _) => String::new(),
        (_, 0) => format_table(header, &rows),
        (_, more) => {
            format!("{}and {} more\n", format_table(header, &rows), format_count(more as u64))
        }
    }
}

/// Shortens the first column to the width that the metrics leave free. A principal comes after
/// them, and may be cut off.
fn shorten_names(header: &[&str], rows: &mut [Vec<String>], columns: usize) {
    let width = |header: &[&str]| {
        let text = format_table(header, rows);
        text.lines().map(|line| line.chars().count()).max().unwrap_or(0)
    };

    let metrics_width =
        width(header.strip_suffix(&["PRINCIPAL"]).unwrap_or(header)) - width(&header[..1]);
    let name_width = columns.saturating_sub(metrics_width).max(NAME_COLUMNS_MIN);
    for row in rows {
        row[0] = shorten_middle(&escape_line(&row[0]), name_width);
    }
}

fn or_dash(cell: Option<String>) -> String {
    cell.unwrap_or_else(|| "-".to_owned())
}

/// Returns the table cells of a node. Without metrics, these are only its id, state and leader
/// count.
fn node_row(node: &NodeOverview, now_ms: i64) -> Vec<String> {
    let elapsed_ms = node.since_ms.and_then(|since_ms| u64::try_from(now_ms - since_ms).ok());
    let state = match (node.is_reachable, elapsed_ms) {
        (false, Some(ms)) => format!("down for {}", format_seconds(ms / 1_000)),
        (false, None) => "down".to_owned(),
        (true, _) if node.figures.is_none() => "no figures".to_owned(),
        (true, _) if node.is_draining => "draining".to_owned(),
        (true, _) => "up".to_owned(),
    };
    let mut row = vec![node.id.to_string(), state, node.leads.to_string()];

    let Some(metrics) = &node.figures else {
        return row;
    };

    let time =
        |timing: LatencyPercentiles, us| or_dash((timing.count > 0).then(|| format_micros(us)));
    let busiest = metrics.cores.iter().max_by_key(|core| core.busy_percent);
    let busiest = busiest.map(|core| {
        let cause = core.busiest.as_ref().map(|cause| match cause.partition {
            Some(index) => format!(" {}-{index}", cause.topic),
            None => format!(" {}", cause.topic),
        });
        format!("{} %{}", core.busy_percent, cause.unwrap_or_default())
    });

    row.extend([
        format_bytes(metrics.in_bytes_per_second),
        format_bytes(metrics.out_bytes_per_second),
        time(metrics.produce, metrics.produce.p99_us),
        time(metrics.flush, metrics.flush.p50_us),
        format!("{} %", metrics.disk.used_percent()),
        or_dash(metrics.disk.full_in_seconds.map(format_seconds)),
        or_dash(busiest),
    ]);
    row
}

/// Returns the table cells of a topic: its partitions, throughput and size.
fn topic_row(topic: &TopicOverview) -> Vec<String> {
    vec![
        topic.name.clone(),
        topic.partitions.to_string(),
        format_bytes(topic.in_bytes_per_second),
        format_bytes(topic.out_bytes_per_second),
        format_bytes(topic.size_bytes),
    ]
}

/// Returns the table cells of a consumer group: its members, lag and trend.
fn group_row(group: &ConsumerGroupMetrics) -> Vec<String> {
    vec![
        format_name(&group.id),
        or_dash(group.members.map(|members| members.to_string())),
        format_count(group.lag_records),
        format!(
            "{}{}",
            if group.is_age_partial { ">" } else { "" },
            format_seconds(group.lag_seconds)
        ),
        or_dash(group.trend_records_per_minute.map(format_trend)),
    ]
}

/// Returns the table cells of a client: its rates, share of a core and principal.
fn client_row(client: &ClientRates) -> Vec<String> {
    vec![
        format_name(&client.id),
        client.address.clone(),
        format_count(client.requests_per_second),
        format_bytes(client.in_bytes_per_second),
        format_bytes(client.out_bytes_per_second),
        or_dash(client.mean_produce_bytes().map(format_bytes)),
        format!("{:.1} %", client.busy_per_mille as f64 / 10.0),
        format_name(&client.principal),
    ]
}

/// Formats the table of the clients that quotas slow down. Empty if there are none.
fn format_throttled_clients(clients: &[LimitedClient], layout: TopLayout) -> String {
    let header = ["THROTTLED-CLIENT", "QUOTA", "PRINCIPAL"];
    format_top_rows(&header, clients, layout, clients.len(), |client| {
        vec![format_name(&client.id), client.throttled_by.join(","), format_name(&client.principal)]
    })
}

/// Returns the table cells of a reassignment.
fn move_row(reassignment: &ReassignmentOverview) -> Vec<String> {
    let list = |nodes: &[i32]| {
        let nodes: Vec<String> = nodes.iter().map(i32::to_string).collect();
        nodes.join(",")
    };
    let partition = format!("{}-{}", reassignment.topic, reassignment.partition);
    vec![partition, list(&reassignment.from), list(&reassignment.to), reassignment.reason.clone()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_sentences_and_then_tables() {
        let json = r#"{
            "now_ms": 50000, "is_upgrade_finalized": true, "partitions": 6, "under_replicated": 6,
            "hints": [{"message": "node 2 is down"}],
            "findings": [{"node": 1, "partition": ["t", 0], "partition_count": 3, "message": "why", "command": "c"}],
            "nodes": [
                {"id": 1, "is_reachable": true, "leads": 6, "figures": {
                    "flush": {"count": 9, "p50_us": 400}, "disk": {"total_bytes": 100, "free_bytes": 39},
                    "cores": [{"busy_percent": 3}, {"busy_percent": 41, "busiest": {"topic": "t", "partition": 4}}]}},
                {"id": 2, "since_ms": 15000}],
            "groups": [{"id": "g\n", "members": 3, "lag_records": 4112930, "lag_seconds": 2280,
                "trend_records_per_minute": 54000}, {"id": "other"}],
            "group_count": 7,
            "throttled_clients": [{"id": "c", "principal": "User:a", "throttled_by": ["producer_byte_rate"]}]
        }"#;
        let status = ClusterOverview::from_json(json.as_bytes()).unwrap();
        let expected = "\
not healthy: 2 nodes, 1 down; 6 partitions, 6 under-replicated
in 0 B/s, out 0 B/s

hint: node 2 is down
warning: node 1: t-0 and 2 more: why; run 'c'

NODE  STATE          LEADS  IN/S  OUT/S  P99  FLUSH   DISK  FULL-IN  BUSIEST-CORE
1     up             6      0 B   0 B    -    0.4 ms  61 %  -        41 % t-4
2     down for 35 s  0

GROUP  MEMBERS  LAG        LAG-TIME  TREND
g\\n    3        4,112,930  38 min    grows by 900/s
and 6 more

THROTTLED-CLIENT  QUOTA               PRINCIPAL
c                 producer_byte_rate  User:a
";
        let columns = 100;
        let rows = 1;
        assert_eq!(format_status(&status, TopLayout { columns, rows }), expected);
    }

    #[test]
    fn a_cause_is_shown_once_and_many_leave_room_for_the_tables() {
        let json = r#"{"hints": [{"kind": "tier_bucket_failing"}, {"message": "h"}, {}, {}],
            "findings": [{"kind": "tier_records_unreadable", "is_problem": true, "message": "p"}]}"#;
        let status = ClusterOverview::from_json(json.as_bytes()).unwrap();
        let more = "and 2 more: see 'corelog cluster health'";
        assert_eq!(finding_lines(&status, 2), ["problem: p", "hint: h", more]);
    }

    #[test]
    fn problems_come_first_and_a_long_name_leaves_room_for_the_figures() {
        let json = r#"{"hints": [{"message": "h"}], "findings": [{"is_problem": true, "message": "p"}],
            "groups": [{"id": "köln.example.billing.production.v2"}]}"#;
        let status = ClusterOverview::from_json(json.as_bytes()).unwrap();

        let columns = 44;
        let rows = 1;
        let shown = format_status(&status, TopLayout { columns, rows });
        assert!(shown.contains("problem: p\nhint: h\n"), "{shown}");
        let group = "\nGROUP          MEMBERS  LAG  LAG-TIME  TREND\nköln.e…ion.v2  -";
        assert!(shown.contains(group), "{shown}");
    }
}
