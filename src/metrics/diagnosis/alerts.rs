//! The table of alerts. A row defines a hint with its log lines and its series of `corelog_hint`,
//! an alert, and tiles of the dashboard.
//!
//! A new row also needs a heading in the manual. Thresholds belong in the rule.
//!
//! In a query, `HINT` stands for the series of the row's hint, `WINDOW` for the period over which
//! rates are computed, and `LAG` for the flag `--lag`. The label `job` distinguishes clusters, and
//! in a tile `{}` selects the cluster.

use super::finding::FindingKind;
use super::hint::Hint;
use super::rules::{self, RuleInput};

/// A function that returns the hints that apply in this second, worst first.
type HintRule = fn(RuleInput<'_>) -> Vec<Hint>;

/// The origin of the hint on which an alert fires.
#[derive(Clone, Copy)]
pub(super) enum HintSource {
    /// There is no hint, and the alert reads other series. `corelog cluster health` reports the
    /// same as a count or a finding.
    None,
    /// The hint of this kind needs no history, so `status/outage.rs` reports it at once.
    Outage(&'static str),
    /// A rule derives the hint of this kind from the node's metrics.
    Rule(&'static str, HintRule),
    /// Each sampled finding of this kind becomes a hint.
    Finding(FindingKind),
}

/// The definition of one Prometheus alert, with its hint and its dashboard tiles.
pub(crate) struct AlertSpec {
    pub(super) hint: HintSource,
    /// The title and query of each dashboard tile. A tile is red unless its value is 0.
    pub(crate) tiles: &'static [(&'static str, &'static str)],
    pub(crate) name: &'static str,
    /// The alert's PromQL expression, with placeholders.
    pub(crate) expression: &'static str,
    /// The number of scrape intervals for which the expression must hold before the alert fires.
    pub(crate) pending_scrapes: u32,
    pub(crate) severity: &'static str,
    /// The Prometheus template of the alert's summary, which names the condition and its cause.
    pub(crate) summary: &'static str,
    /// The page and anchor that explain the alert, relative to the manual's directory.
    pub(crate) runbook_page: &'static str,
}

impl AlertSpec {
    pub(crate) fn hint_kind(&self) -> Option<&'static str> {
        match self.hint {
            HintSource::None => None,
            HintSource::Outage(kind) | HintSource::Rule(kind, _) => Some(kind),
            HintSource::Finding(kind) => Some(kind.name()),
        }
    }

    /// Returns the node's hints of this kind that apply in this second, worst first.
    pub(crate) fn detect_hints(&self, input: RuleInput<'_>) -> Vec<Hint> {
        match self.hint {
            HintSource::None | HintSource::Outage(_) => Vec::new(),
            HintSource::Rule(_, rule) => rule(input),
            HintSource::Finding(kind) => {
                let findings = input.findings.iter().filter(|finding| finding.kind == kind);
                findings.map(|finding| finding.to_hint(input.node)).collect()
            }
        }
    }

    /// Replaces `HINT` in `text` with a selector for this alert's hint. `matchers` are further
    /// label matchers, each ending in a comma.
    pub(crate) fn expand_query(&self, text: &str, matchers: &str) -> String {
        let kind = self.hint_kind().unwrap_or_default();
        text.replace("HINT", &format!("corelog_hint{{{matchers}kind=\"{kind}\"}}"))
    }
}

/// All alerts, from the most severe to the least severe.
#[rustfmt::skip]
pub(crate) const ALERTS: &[AlertSpec] = &[
    AlertSpec {
        hint: HintSource::Outage(Hint::QUORUM_LOST),
        tiles: &[("Nodes without the controller quorum", "count(HINT)")],
        name: "CorelogQuorumLost",
        expression: "max without (kind) (HINT)",
        pending_scrapes: 1,
        severity: "critical",
        summary: r#"Node {{ $labels.node }} has lost the controller quorum. It does not reach
{{- range printf "corelog_peer_reachable{job=%q,node=%q} == 0" $labels.job $labels.node | query | sortByLabel "peer" }} node {{ .Labels.peer }},{{ end }} so topics cannot change."#,
        runbook_page: "troubleshoot.md#the-quorum-is-lost",
    },
    AlertSpec {
        hint: HintSource::Outage(Hint::NODE_DOWN),
        tiles: &[
            ("Nodes that Prometheus cannot scrape", "sum(1 - up{})"),
            ("Unreachable nodes", "max(count by (node) (HINT))"),
        ],
        name: "CorelogNodeDown",
        expression: r#"count by (job, node) (
  label_replace(HINT, "node", "$1", "peer", "(.*)")
  or last_over_time(corelog_node_info[1h]) and on (job, instance) (up == 0 or corelog_ready == 0)
)"#,
        pending_scrapes: 1,
        severity: "critical",
        summary: "Node {{ $labels.node }} is down: other nodes or Prometheus cannot reach it, or it is not ready.",
        runbook_page: "troubleshoot.md#a-node-is-down",
    },
    AlertSpec {
        hint: HintSource::None,
        tiles: &[("Failed cores", "sum(1 - corelog_core_alive{}) + sum(corelog_log_fenced{})")],
        name: "CorelogCoreFailed",
        expression: r#"(
  label_replace(corelog_log_fenced == 1, "cause", "takes no appends, because a write or a flush has failed", "", "")
  or label_replace(corelog_core_alive == 0, "cause", "makes no progress", "", "")
) * on (job, instance) group_left (node) corelog_node_info"#,
        pending_scrapes: 1,
        severity: "critical",
        summary: "Core {{ $labels.core }} of node {{ $labels.node }} {{ $labels.cause }}.",
        runbook_page: "disks.md#a-write-or-a-flush-fails",
    },
    AlertSpec {
        hint: HintSource::None,
        tiles: &[
            ("Offline partitions", "max(corelog_offline_partitions{})"),
            ("Below min.insync.replicas", "max(corelog_under_min_isr_partitions{})"),
            ("Under-replicated partitions", "max(corelog_under_replicated_partitions{})"),
        ],
        name: "CorelogPartitionsDegraded",
        expression: "sum by (job, state) (max by (job, state, topic) (corelog_topic_degraded_partitions))",
        pending_scrapes: 8,
        severity: "warning",
        summary: r#"{{ $value }} partitions are {{ $labels.state }}
{{- range printf "topk(1, corelog_topic_degraded_partitions{job=%q,state=%q})" $labels.job $labels.state | query }}, most of them in topic {{ .Labels.topic }}{{ end }}.
{{- range printf "max by (peer) (corelog_peer_out_of_sync_replicas{job=%q}) > 0" $labels.job | query | sortByLabel "peer" }} Node {{ .Labels.peer }} has {{ .Value }} replicas out of sync.{{ end }}"#,
        runbook_page: "monitor.md#the-isr-and-under-replicated-partitions",
    },
    AlertSpec {
        hint: HintSource::Rule(Hint::DISK_FILLING, |input| Vec::from_iter(rules::detect_disk_filling(input))),
        tiles: &[("Disks that fill up", "count(HINT)")],
        name: "CorelogDiskNearlyFull",
        expression: "corelog_disk_free_bytes and on (job, node) HINT",
        pending_scrapes: 8,
        severity: "critical",
        summary: r#"The disk of node {{ $labels.node }} runs out of space: {{ $value | humanize1024 }}B are free.
{{- range printf "corelog_disk_full_in_seconds{job=%q,node=%q} < +Inf" $labels.job $labels.node | query }} At this pace it is full in {{ .Value | humanizeDuration }}.{{ end }}
{{- range printf "topk(1, corelog_topic_size_bytes{job=%q,node=%q})" $labels.job $labels.node | query }} Topic {{ .Labels.topic }} is the largest.{{ end }}
{{- range printf "topk(1, rate(corelog_topic_written_bytes_total{job=%q,node=%q}[WINDOW]) > 0)" $labels.job $labels.node | query }} Topic {{ .Labels.topic }} grows fastest.{{ end }}"#,
        runbook_page: "troubleshoot.md#a-disk-fills-up",
    },
    AlertSpec {
        hint: HintSource::Rule(Hint::SLOW_DISK, |input| Vec::from_iter(rules::detect_slow_disk(input))),
        tiles: &[("Slow disks", "count(HINT)")],
        name: "CorelogSlowDisk",
        expression: "(
  rate(corelog_flush_duration_seconds_sum[WINDOW]) / rate(corelog_flush_duration_seconds_count[WINDOW])
    > corelog_flush_running_seconds
  or corelog_flush_running_seconds
) and on (job, node) HINT",
        pending_scrapes: 2,
        severity: "warning",
        summary: "The disk of node {{ $labels.node }} is slow: a flush takes {{ $value | humanizeDuration }}. \
                  Other replicas may hide the delay from producers, so do not stop another node.",
        runbook_page: "troubleshoot.md#a-disk-is-slow",
    },
    AlertSpec {
        hint: HintSource::Finding(FindingKind::MIRROR_STRANDED),
        tiles: &[("Topics with stranded records", "count(count by (topic) (HINT))")],
        name: "CorelogMirrorStranded",
        expression: "max by (job, topic) (HINT)",
        pending_scrapes: 2,
        severity: "critical",
        summary: "The source of topic {{ $labels.topic }} has records beyond the promotion, which this cluster lacks.",
        runbook_page: "troubleshoot.md#records-are-stranded",
    },
    AlertSpec {
        hint: HintSource::Finding(FindingKind::MIRROR_STOPPED),
        tiles: &[("Stopped mirrors", "count(count by (topic) (HINT))")],
        name: "CorelogMirrorStopped",
        expression: "max by (job, topic) (HINT)",
        pending_scrapes: 2,
        severity: "critical",
        summary: "The mirror of topic {{ $labels.topic }} has stopped. `corelog mirror status` shows the reason.",
        runbook_page: "troubleshoot.md#a-mirror-has-stopped",
    },
    AlertSpec {
        hint: HintSource::Finding(FindingKind::MIRROR_SILENT),
        tiles: &[("Silent mirrors", "count(count by (topic) (HINT))")],
        name: "CorelogMirrorSilent",
        expression: "max by (job, topic) (HINT)",
        pending_scrapes: 2,
        severity: "warning",
        summary: "Topic {{ $labels.topic }} is not being mirrored: no process reports, or the other cluster does not answer it.",
        runbook_page: "troubleshoot.md#a-mirror-is-silent",
    },
    AlertSpec {
        hint: HintSource::Finding(FindingKind::TIER_OBJECT_LOST),
        tiles: &[("Topics with lost objects", "count(count by (topic) (HINT))")],
        name: "CorelogTierObjectLost",
        expression: "max by (job, topic) (HINT)",
        pending_scrapes: 2,
        severity: "critical",
        summary: "Old records of topic {{ $labels.topic }} cannot be read: an object in the bucket is missing or corrupt.",
        runbook_page: "tiered-storage.md#troubleshoot",
    },
    AlertSpec {
        hint: HintSource::Finding(FindingKind::TIER_UPLOADS_BEHIND),
        tiles: &[("Topics with late uploads", "count(count by (topic) (HINT))")],
        name: "CorelogTierUploadsBehind",
        expression: "max by (job, topic) (HINT)",
        pending_scrapes: 8,
        severity: "warning",
        summary: r#"The uploads of topic {{ $labels.topic }} are behind
{{- range printf "sum(corelog_tier_pending_bytes{job=%q,topic=%q})" $labels.job $labels.topic | query }} by {{ .Value | humanize1024 }}B{{ end }}
{{- range printf "max by (state) (corelog_tier_state{job=%q,topic=%q,state!='ok'})" $labels.job $labels.topic | query | sortByLabel "state" }} ({{ .Labels.state }}){{ end }}. `corelog tier status` shows the remedy."#,
        runbook_page: "tiered-storage.md#troubleshoot",
    },
    AlertSpec {
        hint: HintSource::Finding(FindingKind::TIER_BUCKET_FAILING),
        tiles: &[("Nodes with bucket errors", "count(HINT)")],
        name: "CorelogTierBucketFailing",
        expression: "max by (job, node) (HINT)",
        pending_scrapes: 8,
        severity: "warning",
        summary: "Requests of node {{ $labels.node }} to the bucket fail. `corelog tier status` shows the error.",
        runbook_page: "tiered-storage.md#troubleshoot",
    },
    AlertSpec {
        hint: HintSource::Finding(FindingKind::TIER_OWNER_CONFLICT),
        tiles: &[("Disputed bucket", "max(HINT)")],
        name: "CorelogTierOwnerConflict",
        expression: "max by (job) (HINT)",
        pending_scrapes: 2,
        severity: "warning",
        summary: "Another cluster has used this cluster's prefix in the bucket, so expired objects are not deleted.",
        runbook_page: "tiered-storage.md#the-owner-of-a-prefix",
    },
    AlertSpec {
        hint: HintSource::Rule(Hint::DISK_SATURATED, |input| Vec::from_iter(rules::detect_saturated_disk(input))),
        tiles: &[("Saturated disks", "count(HINT)")],
        name: "CorelogDiskSaturated",
        expression: "max by (job, node) (HINT)",
        pending_scrapes: 8,
        severity: "warning",
        summary: "The disk of node {{ $labels.node }} limits the rate of producers.",
        runbook_page: "troubleshoot.md#a-disk-is-the-limit",
    },
    AlertSpec {
        hint: HintSource::Rule(Hint::GROWING_BACKLOG, |input| Vec::from_iter(rules::detect_growing_backlog(input))),
        tiles: &[("Growing backlogs", "count(HINT)")],
        name: "CorelogGrowingBacklog",
        expression: "max by (job, node) (HINT)",
        pending_scrapes: 2,
        severity: "warning",
        summary: "Background work on the disk of node {{ $labels.node }} is falling behind. \
                  corelog_background_backlog_bytes shows which kind.",
        runbook_page: "troubleshoot.md#a-backlog-grows",
    },
    AlertSpec {
        hint: HintSource::Rule(Hint::SLOW_CATCH_UP, |input| Vec::from_iter(rules::detect_slow_catch_up(input))),
        tiles: &[("Disks that hold consumers back", "count(HINT)")],
        name: "CorelogSlowCatchUp",
        expression: "max by (job, node) (HINT)",
        pending_scrapes: 8,
        severity: "warning",
        summary: "The disk of node {{ $labels.node }} keeps a lagging consumer from catching up.",
        runbook_page: "troubleshoot.md#a-consumer-waits-for-the-disk",
    },
    AlertSpec {
        hint: HintSource::Rule(Hint::TINY_BATCHES, |input| input.metrics.clients.iter().filter_map(rules::detect_tiny_batches).collect()),
        tiles: &[("Clients with tiny batches", "count(count by (client_id) (HINT))")],
        name: "CorelogTinyBatches",
        expression: "topk by (job, node, client_id) (1, rate(corelog_client_produce_requests_total[WINDOW]))
and on (job, node, client_id) HINT",
        pending_scrapes: 2,
        severity: "warning",
        summary: "Client {{ $labels.client_id }} of {{ $labels.principal }} sends tiny batches to node {{ $labels.node }}: \
                  {{ $value | humanize }} requests/s of less than 1 KiB. Set linger.ms=5 in the producer.",
        runbook_page: "troubleshoot.md#batches-are-tiny",
    },
    AlertSpec {
        hint: HintSource::Rule(Hint::HOT_CORE, rules::detect_hot_cores),
        tiles: &[("Hot cores and partitions", "count(HINT)")],
        name: "CorelogHotPartition",
        expression: "max without (kind) (HINT)",
        pending_scrapes: 2,
        severity: "warning",
        summary: "{{ if $labels.partition }}Partition {{ $labels.topic }}-{{ $labels.partition }} on node {{ $labels.node }} is hot: \
                  it has most of its topic's records or much of a busy core's time.\
                  {{ else }}Core {{ $labels.core }} of node {{ $labels.node }} is hot.\
                  {{ if $labels.topic }} Topic {{ $labels.topic }} causes the largest share of its load.{{ end }}{{ end }}",
        runbook_page: "troubleshoot.md#a-core-is-hot",
    },
    AlertSpec {
        hint: HintSource::Rule(Hint::LAGGING_GROUP, rules::detect_lagging_groups),
        tiles: &[("Groups that lag", "count(count by (group) (HINT))")],
        name: "CorelogGroupLagging",
        expression: "max by (job, group) (corelog_group_lag_seconds) > LAG
and on (job, group) HINT",
        pending_scrapes: 2,
        severity: "warning",
        summary: r#"Group {{ $labels.group }} lags by {{ $value | humanizeDuration }}
{{- range printf "sum(corelog_group_lag_records{job=%q,group=%q})" $labels.job $labels.group | query }} and {{ .Value | humanize }} records{{ end }}
{{- range printf "topk(1, corelog_group_lag_info{job=%q,group=%q})" $labels.job $labels.group | query }}, most of all in topic {{ .Labels.topic }}{{ end }}.
{{- range printf "max(corelog_group_members{job=%q,group=%q})" $labels.job $labels.group | query }} It has {{ .Value }} members.{{ end }}"#,
        runbook_page: "troubleshoot.md#a-group-lags",
    },
    AlertSpec {
        hint: HintSource::None,
        tiles: &[],
        name: "CorelogRegistryFailing",
        expression: r#"sum by (job, node) (rate(corelog_registry_requests_total{status="500"}[WINDOW]))
/ sum by (job, node) (rate(corelog_registry_requests_total[WINDOW])) > 0.05"#,
        // Longer than the window, so that the retries during one election don't fire it.
        pending_scrapes: 8,
        severity: "warning",
        summary: "The schema registry of node {{ $labels.node }} fails {{ $value | humanizePercentage }} of its requests.",
        runbook_page: "registry.md#monitor-it",
    },
    AlertSpec {
        hint: HintSource::None,
        tiles: &[],
        name: "CorelogCertificateExpiring",
        expression: "corelog_certificate_expiry_timestamp_seconds - time() < 14 * 86400
unless corelog_certificate_expiry_timestamp_seconds - time() > corelog_certificate_lifetime_seconds / 4",
        pending_scrapes: 2,
        severity: "warning",
        summary: "The certificate {{ $labels.certificate }} of node {{ $labels.node }} expires in {{ $value | humanizeDuration }}.",
        runbook_page: "monitor.md#certificates",
    },
];
