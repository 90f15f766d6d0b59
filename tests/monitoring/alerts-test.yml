# For `promtool test rules`, which `cargo xtask monitoring` runs.
rule_files: [../../broker/packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: every alert fires on its symptom
    interval: 1m
    input_series:
      - series: 'up{job="odeon", instance="a"}'
        values: 0+0x130
      - series: 'odeon_build_info{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_quorum_has_leader{job="odeon", instance="a"}'
        values: 0+0x130
      - series: 'odeon_cluster_offline_partitions{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_under_min_isr_partitions{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_under_replicated_partitions{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_balancer_problems{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_ready{job="odeon", instance="a"}'
        values: 0+0x130
      - series: 'odeon_ready{job="odeon", instance="b"}'
        values: 1+0x130
      - series: 'odeon_cluster_brokers{job="odeon", instance="b", state="fenced"}'
        values: 1+0x130
      - series: 'odeon_quorum_term{job="odeon", instance="a"}'
        values: 1+1x130
      - series: 'odeon_quorum_lag_entries{job="odeon", instance="a", replica="2"}'
        values: 2000+0x130
      - series: 'odeon_unclean_leader_elections_total{job="odeon", instance="a"}'
        values: 0+0x120 1+0x9
      - series: 'odeon_log_dir_offline{job="odeon", instance="a", dir="/d"}'
        values: 1+0x130
      - series: 'odeon_log_dir_impaired{job="odeon", instance="a", dir="/d"}'
        values: 1+0x130
      - series: 'odeon_log_dir_free_bytes{job="odeon", instance="a", dir="/d"}'
        values: 1400-10x130
      - series: 'odeon_log_dir_capacity_bytes{job="odeon", instance="a", dir="/d"}'
        values: 10000+0x130
      - series: 'odeon_log_data_loss_replicas{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_log_corrupt_replicas{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_fsync_duration_seconds_bucket{job="odeon", instance="a", le="0.1"}'
        values: 0+0x130
      - series: 'odeon_fsync_duration_seconds_bucket{job="odeon", instance="a", le="5"}'
        values: 0+60x130
      - series: 'odeon_fsync_duration_seconds_bucket{job="odeon", instance="a", le="+Inf"}'
        values: 0+60x130
      - series: 'odeon_request_duration_seconds_bucket{job="odeon", instance="a", api="Produce", le="0.1"}'
        values: 0+0x130
      - series: 'odeon_request_duration_seconds_bucket{job="odeon", instance="a", api="Produce", le="5"}'
        values: 0+60x130
      - series: 'odeon_request_duration_seconds_bucket{job="odeon", instance="a", api="Produce", le="+Inf"}'
        values: 0+60x130
      - series: 'odeon_response_errors_total{job="odeon", instance="a", code="KAFKA_STORAGE_ERROR"}'
        values: 0+1x130
      - series: 'odeon_group_lag_records{job="odeon", instance="a", group="billing", topic="orders"}'
        values: 20000+10x130
      - series: 'odeon_group_deleted_unread_records{job="odeon", instance="a", group="billing", topic="orders"}'
        values: 0+0x119 763 0+0x9
      - series: 'odeon_group_committed_offsets{job="odeon", instance="a", group="billing", topic="orders"}'
        values: 5+0x130
      - series: 'odeon_group_members{job="odeon", instance="a", group="billing"}'
        values: 1+0x130
      - series: 'odeon_connector_tasks{job="odeon", instance="a", connector="copy", state="failed"}'
        values: 1+0x130
      - series: 'odeon_mirror_stopped_topics{job="odeon-mirror", instance="m"}'
        values: 1+0x130
      - series: 'odeon_login_failures_total{job="odeon", instance="a"}'
        values: 0+60x130
      - series: 'odeon_actor_restarts_total{job="odeon", instance="a"}'
        values: 0+2x130
      - series: 'odeon_stalled_operations{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_user_actor_active{job="odeon", instance="a", actor="one"}'
        values: 0+0x130
      - series: 'odeon_limit_used{job="odeon", instance="a", setting="odeon.limit.replicas"}'
        values: 80+0x130
      - series: 'odeon_limit_max{job="odeon", instance="a", setting="odeon.limit.replicas"}'
        values: 100+0x130
      - series: 'process_open_fds{job="odeon", instance="a"}'
        values: 90+0x130
      - series: 'process_max_fds{job="odeon", instance="a"}'
        values: 100+0x130
      - series: 'odeon_tls_certificate_expiry_timestamp_seconds{job="odeon", instance="a", listener="SSL"}'
        values: 86400+0x130
      - series: 'odeon_remote_failing_partitions{job="odeon", instance="a"}'
        values: 2+0x130
      - series: 'odeon_remote_upload_lag_bytes{job="odeon", instance="a"}'
        values: 0+60x130
      - series: 'odeon_tls_reload_failed{job="odeon", instance="a", listener="SSL"}'
        values: 1+0x130
      - series: 'odeon_metrics_omitted{job="odeon", instance="a", kind="topics"}'
        values: 1+0x130
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 130m
        exp_samples:
          - {labels: '{alertname="OdeonClusterDown"}', value: 1}
          - {labels: '{alertname="OdeonNoQuorumLeader"}', value: 1}
          - {labels: '{alertname="OdeonOfflinePartitions"}', value: 1}
          - {labels: '{alertname="OdeonUnderMinIsrPartitions"}', value: 1}
          - {labels: '{alertname="OdeonNodeDown"}', value: 1}
          - {labels: '{alertname="OdeonNodeNotReady"}', value: 1}
          - {labels: '{alertname="OdeonBrokerFenced"}', value: 1}
          - {labels: '{alertname="OdeonUnderReplicatedPartitions"}', value: 1}
          - {labels: '{alertname="OdeonBalancerBlocked"}', value: 1}
          - {labels: '{alertname="OdeonFrequentControllerElections"}', value: 1}
          - {labels: '{alertname="OdeonQuorumReplicaLagging"}', value: 1}
          - {labels: '{alertname="OdeonUncleanLeaderElection"}', value: 1}
          - {labels: '{alertname="OdeonLogDirOffline"}', value: 1}
          - {labels: '{alertname="OdeonLogDirImpaired"}', value: 1}
          - {labels: '{alertname="OdeonDiskAlmostFull"}', value: 1}
          - {labels: '{alertname="OdeonDiskFillingUp"}', value: 1}
          - {labels: '{alertname="OdeonDataLoss"}', value: 1}
          - {labels: '{alertname="OdeonCorruptReplicas"}', value: 1}
          - {labels: '{alertname="OdeonSlowFsync"}', value: 1}
          - {labels: '{alertname="OdeonTieredStorageFailing"}', value: 1}
          - {labels: '{alertname="OdeonUploadLagging"}', value: 1}
          - {labels: '{alertname="OdeonSlowProduce"}', value: 1}
          - {labels: '{alertname="OdeonServerErrors"}', value: 1}
          - {labels: '{alertname="OdeonConsumerGroupStalled"}', value: 1}
          - {labels: '{alertname="OdeonConsumerLagGrowing"}', value: 1}
          - {labels: '{alertname="OdeonRecordsDeletedUnread"}', value: 1}
          - {labels: '{alertname="OdeonConnectorTasksNotRunning"}', value: 1}
          - {labels: '{alertname="OdeonMirrorStalled"}', value: 1}
          - {labels: '{alertname="OdeonLoginFailures"}', value: 1}
          - {labels: '{alertname="OdeonActorsRestarting"}', value: 1}
          - {labels: '{alertname="OdeonOperationStalled"}', value: 1}
          - {labels: '{alertname="OdeonUserActorDown"}', value: 1}
          - {labels: '{alertname="OdeonNearLimit"}', value: 1}
          - {labels: '{alertname="OdeonFileDescriptorsLow"}', value: 1}
          - {labels: '{alertname="OdeonCertificateExpiring"}', value: 1}
          - {labels: '{alertname="OdeonTlsReloadFailed"}', value: 1}
          - {labels: '{alertname="OdeonMetricsOmitted"}', value: 1}
  - name: no alert fires on a healthy cluster with an idle group, an election and a restart
    interval: 1m
    input_series:
      - series: 'up{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_build_info{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_quorum_has_leader{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_cluster_offline_partitions{job="odeon", instance="a"}'
        values: 0+0x130
      - series: 'odeon_under_min_isr_partitions{job="odeon", instance="a"}'
        values: 0+0x130
      - series: 'odeon_under_replicated_partitions{job="odeon", instance="a"}'
        values: 0+0x130
      - series: 'odeon_ready{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_user_actor_active{job="odeon", instance="a", actor="one"}'
        values: 0+0x130
      - series: 'odeon_user_actor_active{job="odeon", instance="b", actor="one"}'
        values: 1+0x130
      - series: 'odeon_ready{job="odeon", instance="b"}'
        values: 1+0x130
      - series: 'odeon_cluster_brokers{job="odeon", instance="b", state="fenced"}'
        values: 0+0x130
      - series: 'odeon_quorum_term{job="odeon", instance="a"}'
        values: 1+0x120 2+0x9
      - series: 'odeon_quorum_lag_entries{job="odeon", instance="a", replica="2"}'
        values: 3+0x130
      - series: 'odeon_unclean_leader_elections_total{job="odeon", instance="a"}'
        values: 1+0x130
      - series: 'odeon_log_dir_offline{job="odeon", instance="a", dir="/d"}'
        values: 0+0x130
      - series: 'odeon_log_dir_impaired{job="odeon", instance="a", dir="/d"}'
        values: 0+0x130
      - series: 'odeon_log_dir_free_bytes{job="odeon", instance="a", dir="/d"}'
        values: 2000+0x130
      - series: 'odeon_log_dir_capacity_bytes{job="odeon", instance="a", dir="/d"}'
        values: 10000+0x130
      - series: 'odeon_log_data_loss_replicas{job="odeon", instance="a"}'
        values: 0+0x130
      - series: 'odeon_log_corrupt_replicas{job="odeon", instance="a"}'
        values: 0+0x130
      - series: 'odeon_fsync_duration_seconds_bucket{job="odeon", instance="a", le="0.1"}'
        values: 0+60x130
      - series: 'odeon_fsync_duration_seconds_bucket{job="odeon", instance="a", le="5"}'
        values: 0+60x130
      - series: 'odeon_fsync_duration_seconds_bucket{job="odeon", instance="a", le="+Inf"}'
        values: 0+60x130
      - series: 'odeon_request_duration_seconds_bucket{job="odeon", instance="a", api="Produce", le="0.1"}'
        values: 0+60x130
      - series: 'odeon_request_duration_seconds_bucket{job="odeon", instance="a", api="Produce", le="5"}'
        values: 0+60x130
      - series: 'odeon_request_duration_seconds_bucket{job="odeon", instance="a", api="Produce", le="+Inf"}'
        values: 0+60x130
      - series: 'odeon_response_errors_total{job="odeon", instance="a", code="KAFKA_STORAGE_ERROR"}'
        values: 1+0x130
      - series: 'odeon_group_lag_records{job="odeon", instance="a", group="billing", topic="orders"}'
        values: 12+0x130
      - series: 'odeon_group_deleted_unread_records{job="odeon", instance="a", group="billing", topic="orders"}'
        values: 763+0x99 0+0x30
      - series: 'odeon_group_deleted_unread_records{job="odeon", instance="a", group="app", topic="app-a-repartition"}'
        values: 0+0x129 5
      - series: 'odeon_group_committed_offsets{job="odeon", instance="a", group="billing", topic="orders"}'
        values: 5+0x130
      - series: 'odeon_group_members{job="odeon", instance="a", group="billing"}'
        values: 1+0x130
      - series: 'odeon_connector_tasks{job="odeon", instance="a", connector="copy", state="failed"}'
        values: 0+0x130
      - series: 'odeon_login_failures_total{job="odeon", instance="a"}'
        values: 0+1x130
      - series: 'odeon_actor_restarts_total{job="odeon", instance="a"}'
        values: 0+0x125 1+0x4
      - series: 'process_open_fds{job="odeon", instance="a"}'
        values: 50+0x130
      - series: 'process_max_fds{job="odeon", instance="a"}'
        values: 100+0x130
      - series: 'odeon_tls_certificate_expiry_timestamp_seconds{job="odeon", instance="a", listener="SSL"}'
        values: 8640000+0x130
      - series: 'odeon_remote_read_errors_total{job="odeon", instance="a"}'
        values: 0+0x125 1+0x4
      - series: 'odeon_remote_upload_lag_bytes{job="odeon", instance="a"}'
        values: 30+0x130
      - series: 'odeon_tls_reload_failed{job="odeon", instance="a", listener="SSL"}'
        values: 0+0x130
      - series: 'odeon_metrics_omitted{job="odeon", instance="a", kind="topics"}'
        values: 0+0x130
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 130m
        exp_samples: []
  - name: a mirror's positions may be seconds old, but not minutes
    interval: 1m
    input_series:
      - series: 'odeon_mirror_round_age_seconds{job="odeon-mirror", instance="m"}'
        values: 5+0x20 65+60x9
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="OdeonMirrorStalled"}', value: 1}
