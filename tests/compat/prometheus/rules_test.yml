# For `promtool test rules`: the troubles that alerts.py can't provoke within seconds. The rules have their default times.
rule_files: [default_rules.yml]
evaluation_interval: 15s
tests:
  - interval: 1m
    input_series:
      - { series: 'corelog_node_info{job="j",instance="c",node="3"}', values: 1x10 }
      - { series: 'corelog_core_alive{job="j",instance="c",core="0"}', values: 1x4 0x5 }
      - { series: 'corelog_log_fenced{job="j",instance="c",core="1"}', values: 0x4 1x5 }
    alert_rule_test:
      - { eval_time: 4m, alertname: CorelogCoreFailed }
      - eval_time: 6m
        alertname: CorelogCoreFailed
        exp_alerts:
          - exp_labels: { job: j, instance: c, node: "3", core: "0", severity: critical, cause: makes no progress }
            exp_annotations:
              summary: Core 0 of node 3 makes no progress.
              runbook_url: docs/disks.md#a-write-or-a-flush-fails
          - exp_labels:
              { job: j, instance: c, node: "3", core: "1", severity: critical, cause: "takes no appends, because a write or a flush has failed" }
            exp_annotations:
              summary: Core 1 of node 3 takes no appends, because a write or a flush has failed.
              runbook_url: docs/disks.md#a-write-or-a-flush-fails

  # It expires 14 days and 5 minutes after the start of the test.
  - interval: 1m
    input_series:
      - { series: 'corelog_certificate_expiry_timestamp_seconds{job="j",node="3",certificate="SSL"}', values: 1209900x10 }
    alert_rule_test:
      - { eval_time: 4m, alertname: CorelogCertificateExpiring }
      - eval_time: 7m
        alertname: CorelogCertificateExpiring
        exp_alerts:
          - exp_labels: { job: j, node: "3", certificate: SSL, severity: warning }
            exp_annotations:
              summary: The certificate SSL of node 3 expires in 13d 23h 58m 0s.
              runbook_url: docs/monitor.md#certificates

  # A certificate of one hour is not renewed.
  - interval: 1m
    input_series:
      - { series: 'corelog_certificate_expiry_timestamp_seconds{job="j",node="3",certificate="node"}', values: 3600x60 }
      - { series: 'corelog_certificate_lifetime_seconds{job="j",node="3",certificate="node"}', values: 3600x60 }
    alert_rule_test:
      - { eval_time: 44m, alertname: CorelogCertificateExpiring }
      - eval_time: 50m
        alertname: CorelogCertificateExpiring
        exp_alerts:
          - exp_labels: { job: j, node: "3", certificate: node, severity: warning }
            exp_annotations:
              summary: The certificate node of node 3 expires in 10m 0s.
              runbook_url: docs/monitor.md#certificates

  # A topic's only partition keeps a core busy, and many topics another one.
  - interval: 15s
    input_series:
      - { series: 'corelog_hint{job="j",node="3",kind="hot_core",core="0",topic="clicks",partition="0"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="3",kind="hot_core",core="1"}', values: _x20 1x20 }
    alert_rule_test:
      - { eval_time: 4m, alertname: CorelogHotPartition }
      - eval_time: 7m
        alertname: CorelogHotPartition
        exp_alerts:
          - exp_labels: { job: j, node: "3", core: "1", severity: warning }
            exp_annotations:
              summary: Core 1 of node 3 is hot.
              runbook_url: docs/troubleshoot.md#a-core-is-hot
          - exp_labels: { job: j, node: "3", core: "0", topic: clicks, partition: "0", severity: warning }
            exp_annotations:
              summary: "Partition clicks-0 on node 3 is hot: it has most of its topic's records or much of a busy core's time."
              runbook_url: docs/troubleshoot.md#a-core-is-hot

  # A disk with room fills fast.
  - interval: 15s
    input_series:
      - { series: 'corelog_hint{job="j",node="3",kind="disk_filling",topic="audit"}', values: _x18 1x22 }
      - { series: 'corelog_disk_free_bytes{job="j",node="3"}', values: 42949672960x40 }
      - { series: 'corelog_disk_full_in_seconds{job="j",node="3"}', values: 900000x19 10800x20 }
      - { series: 'corelog_topic_size_bytes{job="j",node="3",topic="orders"}', values: 9000x40 }
      - { series: 'corelog_topic_size_bytes{job="j",node="3",topic="audit"}', values: 0+100x40 }
      - { series: 'corelog_topic_written_bytes_total{job="j",node="3",topic="orders"}', values: 0+1x40 }
      - { series: 'corelog_topic_written_bytes_total{job="j",node="3",topic="audit"}', values: 0+100x40 }
    alert_rule_test:
      - { eval_time: 4m, alertname: CorelogDiskNearlyFull }
      - eval_time: 7m
        alertname: CorelogDiskNearlyFull
        exp_alerts:
          - exp_labels: { job: j, node: "3", severity: critical }
            exp_annotations:
              summary: "The disk of node 3 runs out of space: 40GiB are free. At this pace it is full in 3h 0m 0s. Topic orders is the largest. Topic audit grows fastest."
              runbook_url: docs/troubleshoot.md#a-disk-fills-up

  # The leaders of one mirrored topic give one alert.
  - interval: 15s
    input_series:
      - { series: 'corelog_hint{job="j",node="1",kind="mirror_stranded",topic="orders"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="2",kind="mirror_stranded",topic="orders"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="1",kind="mirror_stopped",topic="clicks"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="2",kind="mirror_stopped",topic="clicks"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="1",kind="mirror_silent",topic="audit"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="2",kind="mirror_silent",topic="audit"}', values: _x20 1x20 }
    alert_rule_test:
      - { eval_time: 4m, alertname: CorelogMirrorStranded }
      - eval_time: 7m
        alertname: CorelogMirrorStranded
        exp_alerts:
          - exp_labels: { job: j, topic: orders, severity: critical }
            exp_annotations:
              summary: "The source of topic orders has records beyond the promotion, which this cluster lacks."
              runbook_url: docs/troubleshoot.md#records-are-stranded
      - { eval_time: 4m, alertname: CorelogMirrorStopped }
      - eval_time: 7m
        alertname: CorelogMirrorStopped
        exp_alerts:
          - exp_labels: { job: j, topic: clicks, severity: critical }
            exp_annotations:
              summary: "The mirror of topic clicks has stopped. `corelog mirror status` shows the reason."
              runbook_url: docs/troubleshoot.md#a-mirror-has-stopped
      - { eval_time: 4m, alertname: CorelogMirrorSilent }
      - eval_time: 7m
        alertname: CorelogMirrorSilent
        exp_alerts:
          - exp_labels: { job: j, topic: audit, severity: warning }
            exp_annotations:
              summary: "Topic audit is not being mirrored: no process reports, or the other cluster does not answer it."
              runbook_url: docs/troubleshoot.md#a-mirror-is-silent

  # The leaders of one tiered topic give one alert, with the sum of their lags and the cause.
  - interval: 15s
    input_series:
      - { series: 'corelog_hint{job="j",node="1",kind="tier_uploads_behind",topic="orders"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="2",kind="tier_uploads_behind",topic="orders"}', values: _x20 1x20 }
      - { series: 'corelog_tier_pending_bytes{job="j",node="1",topic="orders"}', values: _x20 1048576x20 }
      - { series: 'corelog_tier_pending_bytes{job="j",node="2",topic="orders"}', values: _x20 2097152x20 }
      - { series: 'corelog_tier_state{job="j",node="1",topic="orders",state="bucket_error"}', values: _x20 1x20 }
      - { series: 'corelog_tier_state{job="j",node="2",topic="orders",state="bucket_error"}', values: _x20 1x20 }
      - { series: 'corelog_tier_state{job="j",node="3",topic="orders",state="ok"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="1",kind="tier_object_lost",topic="audit"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="2",kind="tier_bucket_failing"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="1",kind="tier_owner_conflict"}', values: _x20 1x20 }
      - { series: 'corelog_hint{job="j",node="2",kind="tier_owner_conflict"}', values: _x20 1x20 }
    alert_rule_test:
      - { eval_time: 6m, alertname: CorelogTierUploadsBehind }
      - eval_time: 8m
        alertname: CorelogTierUploadsBehind
        exp_alerts:
          - exp_labels: { job: j, topic: orders, severity: warning }
            exp_annotations:
              summary: "The uploads of topic orders are behind by 3MiB (bucket_error). `corelog tier status` shows the remedy."
              runbook_url: docs/tiered-storage.md#troubleshoot
      - { eval_time: 4m, alertname: CorelogTierObjectLost }
      - eval_time: 8m
        alertname: CorelogTierObjectLost
        exp_alerts:
          - exp_labels: { job: j, topic: audit, severity: critical }
            exp_annotations:
              summary: "Old records of topic audit cannot be read: an object in the bucket is missing or corrupt."
              runbook_url: docs/tiered-storage.md#troubleshoot
      - { eval_time: 6m, alertname: CorelogTierBucketFailing }
      - eval_time: 8m
        alertname: CorelogTierBucketFailing
        exp_alerts:
          - exp_labels: { job: j, node: "2", severity: warning }
            exp_annotations:
              summary: "Requests of node 2 to the bucket fail. `corelog tier status` shows the error."
              runbook_url: docs/tiered-storage.md#troubleshoot
      - { eval_time: 4m, alertname: CorelogTierOwnerConflict }
      - eval_time: 8m
        alertname: CorelogTierOwnerConflict
        exp_alerts:
          - exp_labels: { job: j, severity: warning }
            exp_annotations:
              summary: "Another cluster has used this cluster's prefix in the bucket, so expired objects are not deleted."
              runbook_url: docs/tiered-storage.md#the-owner-of-a-prefix

  - name: a registry that fails, beside one that only refuses schemas
    interval: 15s
    input_series:
      - { series: 'corelog_registry_requests_total{job="j",node="1",status="200"}', values: 0+30x40 }
      - { series: 'corelog_registry_requests_total{job="j",node="1",status="500"}', values: 0x19 10+10x20 }
      - { series: 'corelog_registry_requests_total{job="j",node="2",status="409"}', values: 0+30x40 }
      - { series: 'corelog_registry_requests_total{job="j",node="2",status="500"}', values: 0x40 }
    alert_rule_test:
      - { eval_time: 6m, alertname: CorelogRegistryFailing }
      - eval_time: 9m
        alertname: CorelogRegistryFailing
        exp_alerts:
          - exp_labels: { job: j, node: "1", severity: warning }
            exp_annotations:
              summary: "The schema registry of node 1 fails 25% of its requests."
              runbook_url: docs/registry.md#monitor-it
