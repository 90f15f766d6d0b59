# Prometheus alert rules for Odeon. docs/alerts.md says what to do about each alert.
# Each cluster must be one job, whose name starts with "odeon".
groups:
  - name: odeon-availability
    rules:
      - alert: OdeonClusterDown
        expr: max by (job) (up{job=~"odeon.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} responds to scrapes."
          runbook: docs/alerts.md#odeonclusterdown
      - alert: OdeonNoQuorumLeader
        expr: max by (job) (odeon_quorum_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The metadata quorum of {{ $labels.job }} has no leader."
          runbook: docs/alerts.md#odeonnoquorumleader
      - alert: OdeonOfflinePartitions
        expr: max by (job) (odeon_cluster_offline_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader."
          runbook: docs/alerts.md#odeonofflinepartitions
      - alert: OdeonUnderMinIsrPartitions
        expr: sum by (job) (odeon_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} reject writes with acks=all."
          runbook: docs/alerts.md#odeonunderminisrpartitions
      - alert: OdeonNodeDown
        expr: up{job=~"odeon.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."
          runbook: docs/alerts.md#odeonnodedown
      - alert: OdeonNodeNotReady
        expr: odeon_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but does not serve."
          runbook: docs/alerts.md#odeonnodenotready
      - alert: OdeonBrokerFenced
        expr: min by (job) (odeon_cluster_brokers{state="fenced"} and on (job, instance) odeon_ready == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers of {{ $labels.job }} are fenced."
          runbook: docs/alerts.md#odeonbrokerfenced
      - alert: OdeonUnderReplicatedPartitions
        expr: sum by (job) (odeon_under_replicated_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have a replica outside the ISR."
          runbook: docs/alerts.md#odeonunderreplicatedpartitions
      - alert: OdeonBalancerBlocked
        expr: max by (job) (odeon_balancer_problems) > 0
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: "The Balancer of {{ $labels.job }} has {{ $value }} problems that it cannot fix."
          runbook: docs/alerts.md#odeonbalancerblocked
      - alert: OdeonFrequentControllerElections
        expr: max by (job) (changes(odeon_quorum_term[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "The controller of {{ $labels.job }} keeps changing."
          runbook: docs/alerts.md#odeonfrequentcontrollerelections
      - alert: OdeonQuorumReplicaLagging
        expr: max by (job, replica) (odeon_quorum_lag_entries) > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.replica }} of {{ $labels.job }} lacks {{ $value }} entries of the metadata log."
          runbook: docs/alerts.md#odeonquorumreplicalagging
  - name: odeon-storage
    rules:
      - alert: OdeonUncleanLeaderElection
        expr: increase(odeon_unclean_leader_elections_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The controller {{ $labels.instance }} has held an unclean election; records may be lost."
          runbook: docs/alerts.md#odeonuncleanleaderelection
      - alert: OdeonLogDirOffline
        expr: odeon_log_dir_offline == 1
        labels: {severity: critical}
        annotations:
          summary: "The log directory {{ $labels.dir }} of {{ $labels.instance }} has failed."
          runbook: docs/alerts.md#odeonlogdiroffline
      - alert: OdeonLogDirImpaired
        expr: odeon_log_dir_impaired == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The log directory {{ $labels.dir }} of {{ $labels.instance }} is slow or full."
          runbook: docs/alerts.md#odeonlogdirimpaired
      - alert: OdeonDiskAlmostFull
        expr: odeon_log_dir_free_bytes / odeon_log_dir_capacity_bytes < 0.05
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.dir }} of {{ $labels.instance }} has {{ $value | humanizePercentage }} free space."
          runbook: docs/alerts.md#odeondiskalmostfull
      - alert: OdeonDiskFillingUp
        expr: |
          odeon_log_dir_free_bytes / odeon_log_dir_capacity_bytes < 0.3
          and predict_linear(odeon_log_dir_free_bytes[120m], 12 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.dir }} of {{ $labels.instance }} will be full within 12 hours."
          runbook: docs/alerts.md#odeondiskfillingup
      - alert: OdeonDataLoss
        expr: odeon_log_data_loss_replicas > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} report lost records."
          runbook: docs/alerts.md#odeondataloss
      - alert: OdeonCorruptReplicas
        expr: odeon_log_corrupt_replicas > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} are corrupt."
          runbook: docs/alerts.md#odeoncorruptreplicas
      - alert: OdeonSlowFsync
        expr: histogram_quantile(0.99, rate(odeon_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 of fsync on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: docs/alerts.md#odeonslowfsync
      - alert: OdeonTieredStorageFailing
        expr: >-
          odeon_remote_store_check_failed == 1 or odeon_remote_failing_partitions > 0
          or increase(odeon_remote_read_errors_total[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests of {{ $labels.instance }} to tiered storage are failing."
          runbook: docs/alerts.md#odeontieredstoragefailing
      - alert: OdeonUploadLagging
        expr: >-
          min_over_time(odeon_remote_upload_lag_bytes[15m])
          > max_over_time(odeon_remote_upload_lag_bytes[15m] offset 30m)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a growing backlog of {{ $value | humanize1024 }}B to upload."
          runbook: docs/alerts.md#odeonuploadlagging
  - name: odeon-clients
    rules:
      - alert: OdeonSlowProduce
        expr: histogram_quantile(0.99, rate(odeon_request_duration_seconds_bucket{api="Produce"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 of Produce on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: docs/alerts.md#odeonslowproduce
      - alert: OdeonServerErrors
        expr: |
          sum by (job, instance, code) (
            rate(odeon_response_errors_total{code=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR"}[2m])
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} responds with {{ $labels.code }}."
          runbook: docs/alerts.md#odeonservererrors
      - alert: OdeonConsumerGroupStalled
        expr: |
          (
            max by (job, group, topic) (odeon_group_lag_records) > 1000
            or max by (job, group, topic) (odeon_group_lag_records)
              > max by (job, group, topic) (odeon_group_lag_records offset 10m)
          )
          and max by (job, group, topic) (odeon_group_committed_offsets)
            == max by (job, group, topic) (odeon_group_committed_offsets offset 10m)
          and on (job, group) max_over_time(odeon_group_members[360m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} has stopped committing in {{ $labels.topic }}, {{ $value }} records behind."
          runbook: docs/alerts.md#odeonconsumergroupstalled
      - alert: OdeonConsumerLagGrowing
        expr: |
          max by (job, group, topic) (odeon_group_lag_records) > 10000
          and max by (job, group, topic) (odeon_group_lag_records)
            > max by (job, group, topic) (odeon_group_lag_records offset 15m)
          and on (job, group) odeon_group_members > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} is {{ $value }} records behind in {{ $labels.topic }} and falling further."
          runbook: docs/alerts.md#odeonconsumerlaggrowing
      - alert: OdeonRecordsDeletedUnread
        # Streams deletes repartitioned records right after it commits them, and a scrape can see the deletion first.
        expr: |
          max by (job, group, topic) (
            max_over_time(odeon_group_deleted_unread_records{topic!~".+-repartition"}[15m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records of {{ $labels.topic }} were deleted before the group {{ $labels.group }} read them."
          runbook: docs/alerts.md#odeonrecordsdeletedunread
      - alert: OdeonConnectorTasksNotRunning
        expr: sum by (job, connector) (odeon_connector_tasks{state=~"failed|unassigned"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks of the connector {{ $labels.connector }} have failed or are unassigned."
          runbook: docs/alerts.md#odeonconnectortasksnotrunning
      - alert: OdeonMirrorStalled
        expr: odeon_mirror_stopped_topics > 0 or odeon_mirror_problems > 0 or odeon_mirror_round_age_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror on {{ $labels.instance }} does not copy all its topics and positions."
          runbook: docs/alerts.md#odeonmirrorstalled
      - alert: OdeonLoginFailures
        expr: sum by (job) (rate(odeon_login_failures_total[5m])) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} rejects {{ $value | humanize }} logins a second."
          runbook: docs/alerts.md#odeonloginfailures
  - name: odeon-process
    rules:
      - alert: OdeonActorsRestarting
        expr: increase(odeon_actor_restarts_total[10m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "Actors on {{ $labels.instance }} keep restarting."
          runbook: docs/alerts.md#odeonactorsrestarting
      - alert: OdeonOperationStalled
        expr: odeon_stalled_operations > 0
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} operations on {{ $labels.instance }} keep failing."
          runbook: docs/alerts.md#odeonoperationstalled
      - alert: OdeonUserActorDown
        expr: max by (job, actor) (odeon_user_actor_active) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The actor {{ $labels.actor }} runs on no node of {{ $labels.job }}."
          runbook: docs/alerts.md#odeonuseractordown
      - alert: OdeonNearLimit
        expr: odeon_limit_used / odeon_limit_max >= 0.8
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of {{ $labels.setting }}."
          runbook: docs/alerts.md#odeonnearlimit
      - alert: OdeonFileDescriptorsLow
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) odeon_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          runbook: docs/alerts.md#odeonfiledescriptorslow
      - alert: OdeonCertificateExpiring
        expr: odeon_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} expires within 14 days."
          runbook: docs/alerts.md#odeoncertificateexpiring
      - alert: OdeonTlsReloadFailed
        expr: odeon_tls_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load the TLS stores of {{ $labels.listener }}."
          runbook: docs/alerts.md#odeontlsreloadfailed
      - alert: OdeonMetricsOmitted
        expr: max by (job, kind) (odeon_metrics_omitted) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "A node of {{ $labels.job }} has no series for {{ $value }} {{ $labels.kind }}."
          runbook: docs/alerts.md#odeonmetricsomitted
