//! Prometheus' alerting rules. Each names the cause and the culprit, and the page of the manual that helps.
//!
//! The label `job` tells clusters apart. In the table, `WINDOW` stands for the time over which rates are taken, and `LAG`
//! for the lag of a group that is too long.

use std::fmt::Write;
use std::time::Duration;

/// A rate is taken over so many scrapes, so that one of them may fail.
const WINDOW_SCRAPES: u32 = 4;

#[derive(Clone, Debug)]
pub struct AlertOptions {
    /// Prometheus' `scrape_interval`. All times of the rules are multiples of it.
    pub scrape_interval: Duration,
    /// A group lags once a record has waited for so long.
    pub lag_max: Duration,
    /// Where the pages of the manual are.
    pub manual: String,
}

#[derive(Clone, Copy, Debug)]
pub struct Alert {
    pub name: &'static str,
    pub expression: &'static str,
    /// For so many scrapes the expression must hold.
    scrapes: u32,
    severity: &'static str,
    /// A template of Prometheus.
    pub summary: &'static str,
    /// Below the manual's folder.
    pub page: &'static str,
}

/// The ten alerts.
pub fn alerts() -> &'static [Alert] {
    ALERTS
}

const ALERTS: &[Alert] = &[
    Alert {
        name: "CorelogNodeDown",
        expression: r#"count by (job, node) (
  label_replace(corelog_peer_reachable == 0, "node", "$1", "peer", "(.*)")
  or last_over_time(corelog_node_info[1h]) and on (job, instance) (up == 0 or corelog_ready == 0)
)"#,
        scrapes: 1,
        severity: "critical",
        summary: "Node {{ $labels.node }} is down: other nodes or Prometheus do not reach it, or it is not ready.",
        page: "troubleshoot.md#a-node-is-down",
    },
    Alert {
        name: "CorelogQuorumLost",
        expression: "corelog_controller_quorum_reachable == 0",
        scrapes: 1,
        severity: "critical",
        summary: r#"Node {{ $labels.node }} has lost the controller quorum. It does not reach
{{- range printf "corelog_peer_reachable{job=%q,node=%q} == 0" $labels.job $labels.node | query | sortByLabel "peer" }} node {{ .Labels.peer }},{{ end }} so topics cannot change."#,
        page: "troubleshoot.md#the-quorum-is-lost",
    },
    Alert {
        name: "CorelogPartitionsDegraded",
        expression: "sum by (job, state) (max by (job, state, topic) (corelog_topic_degraded_partitions))",
        scrapes: 8,
        severity: "warning",
        summary: r#"{{ $value }} partitions are {{ $labels.state }}
{{- range printf "topk(1, corelog_topic_degraded_partitions{job=%q,state=%q})" $labels.job $labels.state | query }}, most of them in topic {{ .Labels.topic }}{{ end }}.
{{- range printf "max by (peer) (corelog_peer_out_of_sync_replicas{job=%q}) > 0" $labels.job | query | sortByLabel "peer" }} Node {{ .Labels.peer }} has {{ .Value }} replicas out of sync.{{ end }}"#,
        page: "monitor.md#the-isr-and-under-replicated-partitions",
    },
    Alert {
        name: "CorelogCoreFailed",
        expression: r#"(
  label_replace(corelog_log_fenced == 1, "cause", "takes no appends, because a write or a flush has failed", "", "")
  or label_replace(corelog_core_alive == 0, "cause", "makes no progress", "", "")
) * on (job, instance) group_left (node) corelog_node_info"#,
        scrapes: 1,
        severity: "critical",
        summary: "Core {{ $labels.core }} of node {{ $labels.node }} {{ $labels.cause }}.",
        page: "disks.md#a-write-or-a-flush-fails",
    },
    Alert {
        name: "CorelogSlowDisk",
        expression: "rate(corelog_flush_duration_seconds_sum[WINDOW]) / rate(corelog_flush_duration_seconds_count[WINDOW]) > 0.01
  > on (job) group_left ()
    5 * min by (job) (rate(corelog_flush_duration_seconds_sum[WINDOW]) / rate(corelog_flush_duration_seconds_count[WINDOW]))
or rate(corelog_flush_duration_seconds_sum[WINDOW]) / rate(corelog_flush_duration_seconds_count[WINDOW]) > 0.25
or corelog_flush_running_seconds > 1",
        scrapes: 2,
        severity: "warning",
        summary: "The disk of node {{ $labels.node }} is slow: a flush takes {{ $value | humanizeDuration }}. \
                  A quorum of other nodes may hide it, so do not stop another node.",
        page: "troubleshoot.md#a-disk-is-slow",
    },
    Alert {
        name: "CorelogDiskNearlyFull",
        expression: "corelog_disk_free_bytes and corelog_disk_size_bytes > 0 and (
  corelog_disk_free_bytes - corelog_disk_reserve_bytes < 0.1 * corelog_disk_size_bytes
  or corelog_disk_full_in_seconds < 4 * 3600 and corelog_disk_free_bytes < 0.5 * corelog_disk_size_bytes
)",
        scrapes: 2,
        severity: "critical",
        summary: r#"The disk of node {{ $labels.node }} is nearly full: {{ $value | humanize1024 }}B are free.
{{- range printf "corelog_disk_full_in_seconds{job=%q,node=%q} < +Inf" $labels.job $labels.node | query }} At this pace it is full in {{ .Value | humanizeDuration }}.{{ end }}
{{- range printf "topk(1, corelog_topic_size_bytes{job=%q,node=%q})" $labels.job $labels.node | query }} Topic {{ .Labels.topic }} is the largest.{{ end }}
{{- range printf "topk(1, rate(corelog_topic_written_bytes_total{job=%q,node=%q}[WINDOW]) > 0)" $labels.job $labels.node | query }} Topic {{ .Labels.topic }} grows fastest.{{ end }}"#,
        page: "troubleshoot.md#a-disk-fills-up",
    },
    Alert {
        name: "CorelogHotPartition",
        expression: "rate(corelog_hot_partition_in_bytes_total[WINDOW]) and (
  rate(corelog_hot_partition_busy_seconds_total[WINDOW]) > 0.7
  or (
    rate(corelog_hot_partition_in_bytes_total[WINDOW]) > 1e6
      > on (job, topic) group_left () 0.6 * sum by (job, topic) (rate(corelog_topic_in_bytes_total[WINDOW]))
    and on (job, topic) corelog_topic_partitions >= 3
  )
)",
        scrapes: 2,
        severity: "warning",
        summary: "Partition {{ $labels.topic }}-{{ $labels.partition }} on node {{ $labels.node }} is hot: it takes \
                  {{ $value | humanize1024 }}B/s, and has most of its topic's records or most of a core's time.",
        page: "troubleshoot.md#a-core-is-hot",
    },
    Alert {
        name: "CorelogTinyBatches",
        expression: r#"rate(corelog_client_produce_requests_total{client_id!="(other)"}[WINDOW]) > 500
  > rate(corelog_client_produce_bytes_total[WINDOW]) / 1024
  > 200 * corelog_client_connections"#,
        scrapes: 2,
        severity: "warning",
        summary: "Client {{ $labels.client_id }} of {{ $labels.principal }} sends tiny batches to node {{ $labels.node }}: \
                  {{ $value | humanize }} requests/s of less than 1 KiB. Set linger.ms=5 there.",
        page: "troubleshoot.md#batches-are-tiny",
    },
    Alert {
        name: "CorelogGroupLagging",
        expression: "max by (job, group) (corelog_group_lag_seconds) > LAG",
        scrapes: 2,
        severity: "warning",
        summary: r#"Group {{ $labels.group }} lags by {{ $value | humanizeDuration }}
{{- range printf "sum(corelog_group_lag_records{job=%q,group=%q})" $labels.job $labels.group | query }} and {{ .Value | humanize }} records{{ end }}
{{- range printf "topk(1, corelog_group_lag_info{job=%q,group=%q})" $labels.job $labels.group | query }}, most of all in topic {{ .Labels.topic }}{{ end }}.
{{- range printf "max(corelog_group_members{job=%q,group=%q})" $labels.job $labels.group | query }} It has {{ .Value }} members.{{ end }}"#,
        page: "troubleshoot.md#a-group-lags",
    },
    Alert {
        name: "CorelogCertificateExpiring",
        expression: "corelog_certificate_expiry_timestamp_seconds - time() < 14 * 86400",
        scrapes: 2,
        severity: "warning",
        summary: "The certificate {{ $labels.certificate }} of node {{ $labels.node }} expires in {{ $value | humanizeDuration }}.",
        page: "monitor.md#certificates",
    },
];

/// A file for `rule_files`, in YAML.
pub fn rule_file(options: &AlertOptions) -> String {
    let scrapes = |count: u32| duration(options.scrape_interval.saturating_mul(count));
    let (window, lag) = (scrapes(WINDOW_SCRAPES), options.lag_max.as_secs_f64());
    let block = |text: &str, indent: usize| {
        let text = text
            .replace("WINDOW", &window)
            .replace("LAG", &lag.to_string());
        format!("|-\n{text}").replace('\n', &format!("\n{:indent$}", ""))
    };
    let mut file = format!(
        "# Made by `corelog generate alerts`. The label `job` tells clusters apart.\n\
         groups:\n  - name: corelog\n    interval: {}\n    rules:\n",
        scrapes(1)
    );
    for alert in ALERTS {
        let page = format!("{}/{}", options.manual.trim_end_matches('/'), alert.page);
        let _ = writeln!(
            file,
            "      - alert: {}\n        expr: {}\n        for: {}\n        labels:\n          severity: {}\n        \
             annotations:\n          summary: {}\n          runbook_url: {}",
            alert.name,
            block(alert.expression, 10),
            scrapes(alert.scrapes),
            alert.severity,
            block(alert.summary, 12),
            // A string of JSON is one of YAML.
            serde_json::Value::from(page),
        );
    }
    file
}

/// As Prometheus reads it.
fn duration(time: Duration) -> String {
    match time.subsec_millis() {
        0 => format!("{}s", time.as_secs()),
        _ => format!("{}ms", time.as_millis()),
    }
}
