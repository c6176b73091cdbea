# promtool test rules config/monitoring/alerts-test.yml
#
# Checks that each alert fires, but not too early and not for a near miss. The tests query ALERTS so that they do not
# have to repeat the annotations.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: "OttlaClusterDown: fires if no broker responds, but not if one does, or for another product's job"
    interval: 1m
    input_series:
      - {series: 'up{job="ottla", instance="a"}', values: 0x9}
      - {series: 'up{job="ottla-other", instance="a"}', values: 0x9}
      - {series: 'up{job="ottla-other", instance="b"}', values: 1x9}
      - {series: 'ottla_build_info{job="ottla-other", instance="b"}', values: 1x9}
      - {series: 'up{job="node", instance="a"}', values: 0x9}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaClusterDown", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}

  - name: "OttlaClusterDown: fires for an hour after brokers stop pushing metrics"
    interval: 1m
    input_series:
      - {series: 'ottla_build_info{job="shop/ottla", instance="a"}', values: 1x5}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaClusterDown", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 13m
        exp_samples:
          - {labels: '{job="shop/ottla"}', value: 1}
      - expr: *firing
        eval_time: 70m
        exp_samples: []

  - name: "OttlaBrokerDown: fires for a long outage, but not for a restart"
    interval: 1m
    input_series:
      - {series: 'up{job="ottla", instance="a"}', values: 0x9}
      - {series: 'up{job="ottla", instance="b"}', values: 1 0 0 1x6}
      - {series: 'up{job="node", instance="a"}', values: 0x9}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaBrokerDown", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaBrokerUnreachable: fires if one broker stays unreachable, but not for a rolling restart"
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_peer_reachable{job="ottla", instance="a", broker="3"}', values: 0x9}
      - {series: 'ottla_cluster_peer_reachable{job="ottla-other", instance="a", broker="2"}', values: 0 0 1x7}
      - {series: 'ottla_cluster_peer_reachable{job="ottla-other", instance="a", broker="3"}', values: 1 1 0 0 1x5}
    promql_expr_test:
      - expr: &firing group by (job, broker) (ALERTS{alertname="OttlaBrokerUnreachable", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{job="ottla", broker="3"}', value: 1}

  - name: "OttlaNoController: fires without a controller leader, even if another cluster has one"
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_controller{job="ottla", instance="a"}', values: 0x9}
      - {series: 'ottla_cluster_controller{job="ottla-other", instance="a"}', values: 0x9}
      - {series: 'ottla_cluster_controller{job="ottla-other", instance="b"}', values: 1x9}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaNoController", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}

  - name: "OttlaPartitionsLeaderless: fires if all brokers agree, but not for one isolated broker"
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_partitions_leaderless{job="ottla", instance="a"}', values: 2x9}
      - {series: 'ottla_cluster_partitions_leaderless{job="ottla-other", instance="a"}', values: 9x9}
      - {series: 'ottla_cluster_partitions_leaderless{job="ottla-other", instance="b"}', values: 0x9}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaPartitionsLeaderless", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}

  - name: "OttlaPartitionsUnderReplicated: fires for an offline or rebuilding replica, but not for a reassignment"
    interval: 1m
    input_series:
      - {series: 'ottla_partitions_under_replicated{job="ottla", instance="a"}', values: 3x9}
      - {series: 'ottla_partitions_reassigning{job="ottla", instance="a"}', values: 2x9}
      - {series: 'ottla_partitions_rebuilding{job="ottla", instance="a"}', values: 0x9}
      - {series: 'ottla_partitions_under_replicated{job="ottla-rebuilt", instance="a"}', values: 2x9}
      - {series: 'ottla_partitions_reassigning{job="ottla-rebuilt", instance="a"}', values: 2x9}
      - {series: 'ottla_partitions_rebuilding{job="ottla-rebuilt", instance="a"}', values: 2x9}
      - {series: 'ottla_partitions_under_replicated{job="ottla-other", instance="a"}', values: 2x9}
      - {series: 'ottla_partitions_reassigning{job="ottla-other", instance="a"}', values: 2x9}
      - {series: 'ottla_partitions_rebuilding{job="ottla-other", instance="a"}', values: 0x9}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaPartitionsUnderReplicated", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}
          - {labels: '{job="ottla-rebuilt"}', value: 1}

  - name: "OttlaTooFewReplicas: fires for sustained rejections, but not for a burst or for other errors"
    interval: 1m
    input_series:
      - {series: 'ottla_kafka_request_errors_total{job="ottla", instance="a", error="NOT_ENOUGH_REPLICAS"}', values: 0+5x20}
      - {series: 'ottla_kafka_request_errors_total{job="ottla-other", instance="a", error="NOT_ENOUGH_REPLICAS"}', values: 0 0 50x18}
      - {series: 'ottla_kafka_request_errors_total{job="ottla-other", instance="a", error="NOT_LEADER_OR_FOLLOWER"}', values: 0+5x20}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaTooFewReplicas", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}

  - name: "OttlaReassignmentSlow: fires after six hours, but not after five"
    interval: 1m
    input_series:
      - {series: 'ottla_partitions_reassigning{job="ottla", instance="a"}', values: 1x400}
      - {series: 'ottla_partitions_reassigning{job="ottla-other", instance="a"}', values: 8x300 0x100}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaReassignmentSlow", alertstate="firing"})
        eval_time: 5h
        exp_samples: []
      - expr: *firing
        eval_time: 6h5m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}

  - name: "OttlaClusterIdsDiffer: fires if a broker returns with a different id, but not for separate jobs"
    interval: 1m
    input_series:
      - {series: 'ottla_broker_info{job="ottla", instance="a", cluster_id="x"}', values: 1x5 stale}
      - {series: 'ottla_broker_info{job="ottla", instance="a", cluster_id="y"}', values: _x7 1x90}
      - {series: 'ottla_broker_info{job="ottla-other", instance="a", cluster_id="z"}', values: 1x90}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaClusterIdsDiffer", alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}
      - expr: *firing
        eval_time: 70m
        exp_samples: []

  - name: "OttlaBrokerRestarts: fires for four restarts, but not for three, or for another product"
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="ottla", instance="a"}', values: 1 2 3 4 5x9}
      - {series: 'ottla_build_info{job="ottla", instance="a"}', values: 1x12}
      - {series: 'process_start_time_seconds{job="ottla", instance="b"}', values: 1 2 3 4x9}
      - {series: 'ottla_build_info{job="ottla", instance="b"}', values: 1x12}
      - {series: 'process_start_time_seconds{job="node", instance="a"}', values: 1+1x12}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaBrokerRestarts", alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaPartitionsOffline: fires if a replica stays offline"
    interval: 1m
    input_series:
      - {series: 'ottla_partitions_offline{job="ottla", instance="a"}', values: 1x60}
      - {series: 'ottla_partitions_offline{job="ottla", instance="b"}', values: 0x60}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaPartitionsOffline", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaDiskLow: fires at 14% free, but not at 16%"
    interval: 1m
    input_series:
      - {series: 'ottla_disk_free_bytes{job="ottla", instance="a"}', values: 14x60}
      - {series: 'ottla_disk_free_bytes{job="ottla", instance="b"}', values: 16x60}
      - {series: 'ottla_disk_size_bytes{job="ottla", instance="a"}', values: 100x60}
      - {series: 'ottla_disk_size_bytes{job="ottla", instance="b"}', values: 100x60}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaDiskLow", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaDiskFull: fires if the disk counts as full, or if writes are rejected"
    interval: 30s
    input_series:
      - {series: 'ottla_disk_free_bytes{job="ottla", instance="a"}', values: 16000000x9}
      - {series: 'ottla_disk_free_bytes{job="ottla", instance="b"}', values: 17000000x9}
      - {series: 'ottla_disk_size_bytes{job="ottla", instance="a"}', values: 1000000000x60}
      - {series: 'ottla_disk_size_bytes{job="ottla", instance="b"}', values: 1000000000x60}
      - {series: 'ottla_log_storage_full_total{job="ottla", instance="c"}', values: 0+1x18}
      - {series: 'ottla_disk_full{job="ottla", instance="d"}', values: 1x9}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaDiskFull", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}
          - {labels: '{job="ottla", instance="c"}', value: 1}
          - {labels: '{job="ottla", instance="d"}', value: 1}

  - name: "OttlaDiskSlow: fires if 2% of fsyncs are slow, but not 0.5%"
    interval: 1m
    input_series:
      - {series: 'ottla_log_flush_duration_seconds_bucket{job="ottla", instance="a", le="0.5"}', values: 0+196x30}
      - {series: 'ottla_log_flush_duration_seconds_bucket{job="ottla", instance="a", le="1.0"}', values: 0+200x30}
      - {series: 'ottla_log_flush_duration_seconds_bucket{job="ottla", instance="a", le="+Inf"}', values: 0+200x30}
      - {series: 'ottla_log_flush_duration_seconds_bucket{job="ottla", instance="b", le="0.5"}', values: 0+199x30}
      - {series: 'ottla_log_flush_duration_seconds_bucket{job="ottla", instance="b", le="1.0"}', values: 0+200x30}
      - {series: 'ottla_log_flush_duration_seconds_bucket{job="ottla", instance="b", le="+Inf"}', values: 0+200x30}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaDiskSlow", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaCorruptionDetected: fires for an hour after detection at runtime or startup, but not for a restart alone"
    interval: 1m
    input_series:
      - {series: 'ottla_log_corrupt_ranges_total{job="ottla", instance="a"}', values: 0x4 1x90}
      - {series: 'ottla_log_rewritten_entries_total{job="ottla", instance="a"}', values: 0x95}
      - {series: 'process_start_time_seconds{job="ottla", instance="a"}', values: 1x95}
      - {series: 'ottla_log_corrupt_ranges_total{job="ottla", instance="b"}', values: 1x95}
      - {series: 'ottla_log_rewritten_entries_total{job="ottla", instance="b"}', values: 0x95}
      - {series: 'process_start_time_seconds{job="ottla", instance="b"}', values: 1x4 2x90}
      - {series: 'ottla_log_corrupt_ranges_total{job="ottla", instance="c"}', values: 0x95}
      - {series: 'ottla_log_rewritten_entries_total{job="ottla", instance="c"}', values: 0x4 1x90}
      - {series: 'process_start_time_seconds{job="ottla", instance="c"}', values: 1x95}
      - {series: 'ottla_log_corrupt_ranges_total{job="ottla", instance="d"}', values: 0x95}
      - {series: 'ottla_log_rewritten_entries_total{job="ottla", instance="d"}', values: 0x95}
      - {series: 'process_start_time_seconds{job="ottla", instance="d"}', values: 1x4 2x90}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaCorruptionDetected", alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}
          - {labels: '{job="ottla", instance="b"}', value: 1}
          - {labels: '{job="ottla", instance="c"}', value: 1}
      - expr: *firing
        eval_time: 70m
        exp_samples: []

  - name: "OttlaCorruptionNotRepaired: fires if corruption persists, but not if it is repaired within a minute"
    interval: 1m
    input_series:
      - {series: 'ottla_log_unrepaired_ranges{job="ottla", instance="a"}', values: 1x9}
      - {series: 'ottla_log_unrepaired_ranges{job="ottla", instance="b"}', values: 0 1 0x7}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaCorruptionNotRepaired", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaCompactionBlocked: fires if a log stays blocked"
    interval: 1m
    input_series:
      - {series: 'ottla_compaction_blocked{job="ottla", instance="a"}', values: 1x60}
      - {series: 'ottla_compaction_blocked{job="ottla", instance="b"}', values: 0x60}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaCompactionBlocked", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaConnectionsRefused: fires for sustained refusals, but not for a burst"
    interval: 1m
    input_series:
      - {series: 'ottla_kafka_connections_refused_total{job="ottla", instance="a"}', values: 0+5x20}
      - {series: 'ottla_kafka_connections_refused_total{job="ottla", instance="b"}', values: 0 0 50x18}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaConnectionsRefused", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaGroupStuck: fires for a stalled group, but not for an active one, or for the lag of one marker"
    interval: 1m
    input_series:
      - {series: 'ottla_group_lag_max_records{job="ottla", instance="a", group="g", topic="t"}', values: 2x20}
      - {series: 'ottla_group_committed_records{job="ottla", instance="a", group="g", topic="t"}', values: 7x20}
      - {series: 'ottla_group_lag_max_records{job="ottla", instance="a", group="reads", topic="t"}', values: 500x20}
      - {series: 'ottla_group_committed_records{job="ottla", instance="a", group="reads", topic="t"}', values: 7+1x20}
      - {series: 'ottla_group_lag_max_records{job="ottla", instance="a", group="marker", topic="t"}', values: 1x20}
      - {series: 'ottla_group_committed_records{job="ottla", instance="a", group="marker", topic="t"}', values: 7x20}
    promql_expr_test:
      - expr: &firing group by (job, group, topic) (ALERTS{alertname="OttlaGroupStuck", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{job="ottla", group="g", topic="t"}', value: 1}

  - name: "OttlaGroupFarBehind: fires for eleven minutes of lag, but not for nine, or for a stuck group"
    interval: 1m
    input_series:
      - {series: 'ottla_group_lag_records{job="ottla", instance="a", group="g", topic="t"}', values: 1100x40}
      - {series: 'ottla_group_committed_records{job="ottla", instance="a", group="g", topic="t"}', values: 0+100x40}
      - {series: 'ottla_group_lag_records{job="ottla", instance="a", group="near", topic="t"}', values: 900x40}
      - {series: 'ottla_group_committed_records{job="ottla", instance="a", group="near", topic="t"}', values: 0+100x40}
      - {series: 'ottla_group_lag_records{job="ottla", instance="a", group="stuck", topic="t"}', values: 1100x40}
      - {series: 'ottla_group_committed_records{job="ottla", instance="a", group="stuck", topic="t"}', values: 7x40}
    promql_expr_test:
      - expr: &firing group by (job, group, topic) (ALERTS{alertname="OttlaGroupFarBehind", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 24m
        exp_samples:
          - {labels: '{job="ottla", group="g", topic="t"}', value: 1}

  - name: "OttlaTransactionHangs: fires above the maximum transaction timeout"
    interval: 1m
    input_series:
      - {series: 'ottla_last_stable_held_max_seconds{job="ottla", instance="a"}', values: 901x60}
      - {series: 'ottla_last_stable_held_max_seconds{job="ottla", instance="b"}', values: 900x60}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaTransactionHangs", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaTransactionUnfinished: fires above the maximum transaction timeout"
    interval: 1m
    input_series:
      - {series: 'ottla_transactions_oldest_age_seconds{job="ottla", instance="a"}', values: 901x60}
      - {series: 'ottla_transactions_oldest_age_seconds{job="ottla", instance="b"}', values: 900x60}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaTransactionUnfinished", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaDeadLettersBlocked: fires if dead letters stay blocked, even across a failover, but not briefly"
    interval: 1m
    input_series:
      - {series: 'ottla_queue_dead_letters_blocked{job="ottla", instance="a", group="blocked", topic="t"}', values: 1x2 0x9}
      - {series: 'ottla_queue_dead_letters_blocked{job="ottla", instance="b", group="blocked", topic="t"}', values: 0x2 1x9}
      - {series: 'ottla_queue_dead_letters_blocked{job="ottla", instance="a", group="brief", topic="t"}', values: 0x2 1 1 1 0x9}
    promql_expr_test:
      - expr: &firing group by (job, group) (ALERTS{alertname="OttlaDeadLettersBlocked", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", group="blocked"}', value: 1}

  - name: "OttlaQueueRecordsLost: fires for an hour after a loss, but not for a failover with an old loss"
    interval: 1m
    input_series:
      - {series: 'ottla_queue_lost_records{job="ottla", instance="a", group="losing", topic="t"}', values: 0x79 5x80}
      - {series: 'ottla_queue_lost_records{job="ottla", instance="a", group="new", topic="t"}', values: _x80 5x80}
      - {series: 'ottla_queue_lost_records{job="ottla", instance="a", group="gap", topic="t"}', values: 7x79 stale}
      - {series: 'ottla_queue_lost_records{job="ottla", instance="b", group="gap", topic="t"}', values: _x82 7x80}
      - {series: 'ottla_queue_lost_records{job="ottla", instance="a", group="overlap", topic="t"}', values: 7x79}
      - {series: 'ottla_queue_lost_records{job="ottla", instance="b", group="overlap", topic="t"}', values: _x80 7x80}
    promql_expr_test:
      - expr: &firing group by (job, group) (ALERTS{alertname="OttlaQueueRecordsLost", alertstate="firing"})
        eval_time: 83m
        exp_samples: []
      - expr: *firing
        eval_time: 91m
        exp_samples:
          - {labels: '{job="ottla", group="losing"}', value: 1}
          - {labels: '{job="ottla", group="new"}', value: 1}
      - expr: *firing
        eval_time: 141m
        exp_samples: []
      - expr: *firing
        eval_time: 155m
        exp_samples: []

  - name: "OttlaQueueRecordsDiscarded: fires for an hour after a discard, but not for a failover or deleted records"
    interval: 1m
    input_series:
      - {series: 'ottla_queue_discarded_records{job="ottla", instance="a", group="failing", topic="t", cause="rejected"}', values: 0x79 5x80}
      - {series: 'ottla_queue_discarded_records{job="ottla", instance="a", group="trimmed", topic="t", cause="deleted"}', values: 0x79 5x80}
      - {series: 'ottla_queue_discarded_records{job="ottla", instance="a", group="moved", topic="t", cause="rejected"}', values: 7x79}
      - {series: 'ottla_queue_discarded_records{job="ottla", instance="b", group="moved", topic="t", cause="rejected"}', values: _x80 7x80}
    promql_expr_test:
      - expr: &firing group by (job, group) (ALERTS{alertname="OttlaQueueRecordsDiscarded", alertstate="firing"})
        eval_time: 83m
        exp_samples: []
      - expr: *firing
        eval_time: 91m
        exp_samples:
          - {labels: '{job="ottla", group="failing"}', value: 1}
      - expr: *firing
        eval_time: 141m
        exp_samples: []

  - name: "OttlaQueueHoldsRetention: fires for an abandoned group, but not for one that catches up"
    interval: 1m
    input_series:
      - {series: 'ottla_queue_holds_retention{job="ottla", instance="a", group="abandoned", topic="t"}', values: 1x70}
      - {series: 'ottla_queue_holds_retention{job="ottla", instance="a", group="busy", topic="t"}', values: 1x50 0x20}
    promql_expr_test:
      - expr: &firing group by (job, group) (ALERTS{alertname="OttlaQueueHoldsRetention", alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: *firing
        eval_time: 61m
        exp_samples:
          - {labels: '{job="ottla", group="abandoned"}', value: 1}

  - name: "OttlaQueueLookAheadFull: fires if the look-ahead stays full, but not for a burst"
    interval: 1m
    input_series:
      - {series: 'ottla_queue_look_ahead_full{job="ottla", instance="a", group="full", topic="t"}', values: 1x20}
      - {series: 'ottla_queue_look_ahead_full{job="ottla", instance="b", group="full", topic="t"}', values: 0x20}
      - {series: 'ottla_queue_look_ahead_full{job="ottla", instance="a", group="burst", topic="t"}', values: 0x5 1x9 0x5}
    promql_expr_test:
      - expr: &firing group by (job, group) (ALERTS{alertname="OttlaQueueLookAheadFull", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{job="ottla", group="full"}', value: 1}

  - name: "OttlaUploadsOverdue: fires if uploads stay overdue, but not for a short outage"
    interval: 1m
    input_series:
      - {series: 'ottla_storage_overdue_partitions{job="ottla", instance="a"}', values: 3x20}
      - {series: 'ottla_storage_overdue_partitions{job="ottla", instance="b"}', values: 0x5 3x9 0x5}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaUploadsOverdue", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaTieredReadsFailing: fires while loads keep failing, but not for one failure"
    interval: 1m
    input_series:
      - {series: 'ottla_storage_cache_failures_total{job="ottla", instance="a"}', values: 0+2x20}
      - {series: 'ottla_storage_cache_failures_total{job="ottla", instance="b"}', values: 0 1x20}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaTieredReadsFailing", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 13m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaStorageTaskFailing: fires if a task keeps failing, but not if it recovers"
    interval: 1m
    input_series:
      - {series: 'ottla_storage_problems{job="ottla", instance="a"}', values: 1x20}
      - {series: 'ottla_storage_problems{job="ottla", instance="b"}', values: 1x5 0x15}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaStorageTaskFailing", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaStorageFenced: fires unless a take-over follows at once"
    interval: 1m
    input_series:
      - {series: 'ottla_storage_fenced{job="ottla", instance="a"}', values: 1x10}
      - {series: 'ottla_storage_fenced{job="ottla", instance="b"}', values: 1 0x9}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaStorageFenced", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaBackupDamaged: fires unless the damage is repaired"
    interval: 1m
    input_series:
      - {series: 'ottla_storage_damaged_partitions{job="ottla", instance="a"}', values: 2x10}
      - {series: 'ottla_storage_damaged_partitions{job="ottla", instance="b"}', values: 2x2 0x8}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaBackupDamaged", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaBackupStale: fires if the time stays old or unknown, but not after a leader change"
    interval: 1m
    input_series:
      - {series: 'ottla_storage_restorable_timestamp_seconds{job="ottla", instance="a"}', values: 60x100}
      - {series: 'ottla_storage_restorable_timestamp_seconds{job="ottla", instance="b"}', values: 0x100}
      - {series: 'ottla_storage_restorable_timestamp_seconds{job="ottla", instance="c"}', values: 0+60x84 0x10 5760+60x5}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaBackupStale", alertstate="firing"})
        eval_time: 89m
        exp_samples: []
      - expr: *firing
        eval_time: 95m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}
          - {labels: '{job="ottla", instance="b"}', value: 1}

  - name: "OttlaRegistryNearlyFull: fires above 80% of the limit, which brokers do not add up to"
    interval: 1m
    input_series:
      - {series: 'ottla_registry_size_bytes{job="ottla", instance="a"}', values: 108000000x20}
      - {series: 'ottla_registry_size_bytes{job="ottla-other", instance="a"}', values: 107000000x20}
      - {series: 'ottla_registry_size_bytes{job="ottla-other", instance="b"}', values: 107000000x20}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaRegistryNearlyFull", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}

  - name: "OttlaSchemaValidationRejects: fires while rejections continue, but not for one burst"
    interval: 1m
    input_series:
      - {series: 'ottla_registry_rejected_batches_total{job="ottla", instance="a"}', values: 0+1x20 20x20}
      - {series: 'ottla_registry_rejected_batches_total{job="ottla-other", instance="a"}', values: 0x2 500x38}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaSchemaValidationRejects", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 14m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples: []

  - name: "OttlaCertificateExpires: fires 13 days before expiry, but not 15, or without a certificate"
    interval: 1m
    input_series:
      - {series: 'ottla_security_certificate_expiry_timestamp_seconds{job="ottla", instance="a"}', values: 1123200x60}
      - {series: 'ottla_security_certificate_expiry_timestamp_seconds{job="ottla", instance="b"}', values: 1296000x60}
      - {series: 'ottla_security_certificate_expiry_timestamp_seconds{job="ottla", instance="c"}', values: 0x9}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaCertificateExpires", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaSecretsUnusable: fires if files stay unusable"
    interval: 1m
    input_series:
      - {series: 'ottla_security_files_unusable{job="ottla", instance="a"}', values: 1x60}
      - {series: 'ottla_security_files_unusable{job="ottla", instance="b"}', values: 0x60}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaSecretsUnusable", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaIssuerUnreachable: fires if fetches keep failing"
    interval: 1m
    input_series:
      - {series: 'ottla_security_keys_unreachable{job="ottla", instance="a"}', values: 1x60}
      - {series: 'ottla_security_keys_unreachable{job="ottla", instance="b"}', values: 0x60}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaIssuerUnreachable", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaAuditLinesDropped: fires for recent drops, but not for old ones"
    interval: 1m
    input_series:
      - {series: 'ottla_audit_dropped_total{job="ottla", instance="a"}', values: 0x4 3x30}
      - {series: 'ottla_audit_dropped_total{job="ottla", instance="b"}', values: 3x35}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaAuditLinesDropped", alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}
      - expr: *firing
        eval_time: 25m
        exp_samples: []

  - name: "OttlaDiskStalled: fires for a lasting stall, but not for a short one"
    interval: 1m
    input_series:
      - {series: 'ottla_disk_stalled{job="ottla", instance="a"}', values: 1x9}
      - {series: 'ottla_disk_stalled{job="ottla", instance="b"}', values: 0 0 1 0x6}
      - {series: 'ottla_disk_pending_io_age_seconds{job="ottla", instance="c"}', values: 20+60x9}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaDiskStalled", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}
          - {labels: '{job="ottla", instance="c"}', value: 1}

  - name: "OttlaClockSkew: fires for a clock that stays ahead or behind"
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_clock_skew_seconds{job="ottla", instance="a"}', values: -7200x9}
      - {series: 'ottla_cluster_clock_skew_seconds{job="ottla", instance="b"}', values: 0 90 0x7}
    promql_expr_test:
      - expr: group by (job, instance) (ALERTS{alertname="OttlaClockSkew", alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaReplicasMissing: fires while partitions wait, but not for a replaced disk"
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_missing_replicas{job="ottla", instance="a"}', values: 3x9}
      - {series: 'ottla_cluster_missing_replicas{job="ottla", instance="b"}', values: 0 0 40 0x6}
    promql_expr_test:
      - expr: group by (job, instance) (ALERTS{alertname="OttlaReplicasMissing", alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaPoorLinks: fires for a slow link, but not during a network partition"
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_poor_links{job="ottla", instance="a"}', values: 1x9}
      - {series: 'ottla_cluster_poor_links{job="ottla-other", instance="a"}', values: 1x9}
      - {series: 'ottla_cluster_peer_reachable{job="ottla-other", instance="b"}', values: 0x9}
    promql_expr_test:
      - expr: &firing group by (job, instance) (ALERTS{alertname="OttlaPoorLinks", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", instance="a"}', value: 1}

  - name: "OttlaRackViolations: fires for partitions or the controller, but not after a repair"
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_rack_violations{job="ottla", instance="a"}', values: 3x70}
      - {series: 'ottla_cluster_controller_rack_violation{job="ottla", instance="a"}', values: 0x70}
      - {series: 'ottla_cluster_rack_violations{job="ottla-other", instance="a"}', values: 0x70}
      - {series: 'ottla_cluster_controller_rack_violation{job="ottla-other", instance="a"}', values: 1x70}
      - {series: 'ottla_cluster_rack_violations{job="ottla-repaired", instance="a"}', values: 3x30 0x40}
      - {series: 'ottla_cluster_controller_rack_violation{job="ottla-repaired", instance="a"}', values: 0x70}
    promql_expr_test:
      - expr: &firing group by (job) (ALERTS{alertname="OttlaRackViolations", alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: *firing
        eval_time: 61m
        exp_samples:
          - {labels: '{job="ottla"}', value: 1}
          - {labels: '{job="ottla-other"}', value: 1}

  - name: "OttlaMirrorStopped: fires while any fault lasts, but not for a short outage or a pause"
    interval: 1m
    input_series:
      - {series: 'ottla_link_partitions{job="ottla", instance="a", link="old", state="waiting"}', values: 1x2 stale}
      - {series: 'ottla_link_partitions{job="ottla", instance="a", link="old", state="failed"}', values: _ _ _ 1x9}
      - {series: 'ottla_link_partitions{job="ottla", instance="a", link="deleted", state="source-deleted"}', values: 1x9}
      - {series: 'ottla_link_partitions{job="ottla", instance="a", link="diverged", state="diverged"}', values: 1x9}
      - {series: 'ottla_link_partitions{job="ottla", instance="a", link="brief", state="waiting"}', values: 1x2 stale}
      - {series: 'ottla_link_partitions{job="ottla", instance="a", link="paused", state="paused"}', values: 1x9}
    promql_expr_test:
      - expr: &firing group by (job, link) (ALERTS{alertname="OttlaMirrorStopped", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", link="old"}', value: 1}
          - {labels: '{job="ottla", link="deleted"}', value: 1}
          - {labels: '{job="ottla", link="diverged"}', value: 1}

  - name: "OttlaMirrorStale: fires for a stale mirror, but not for a healthy one"
    interval: 1m
    input_series:
      - {series: 'ottla_link_partitions{job="ottla", instance="a", link="old", state="stale"}', values: 1x9}
      - {series: 'ottla_link_partitions{job="ottla", instance="a", link="healthy", state="mirroring"}', values: 1x9}
    promql_expr_test:
      - expr: &firing group by (job, link) (ALERTS{alertname="OttlaMirrorStale", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla", link="old"}', value: 1}

  - name: "OttlaMirrorLagging: fires above five minutes, but not if the mirror catches up"
    interval: 1m
    input_series:
      - {series: 'ottla_link_lag_seconds{job="ottla", instance="a", link="old"}', values: 301x20}
      - {series: 'ottla_link_lag_seconds{job="ottla", instance="a", link="near"}', values: 300x20}
      - {series: 'ottla_link_lag_seconds{job="ottla", instance="a", link="recovered"}', values: 600x10 0x9}
    promql_expr_test:
      - expr: &firing group by (job, link) (ALERTS{alertname="OttlaMirrorLagging", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{job="ottla", link="old"}', value: 1}

  - name: "OttlaMirrorMissedOffsets: fires for any missed offset"
    interval: 1m
    input_series:
      - {series: 'ottla_link_missed_offsets{job="ottla", instance="a", link="old"}', values: 1x9}
      - {series: 'ottla_link_missed_offsets{job="ottla", instance="a", link="healthy"}', values: 0x9}
    promql_expr_test:
      - expr: &firing group by (job, link) (ALERTS{alertname="OttlaMirrorMissedOffsets", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{job="ottla", link="old"}', value: 1}

  - name: "OttlaMirrorHoldsRecords: fires once for a link, but not for a hold that ends soon"
    interval: 1m
    input_series:
      - {series: 'ottla_link_held_bytes{job="ottla", instance="a", link="old"}', values: 1+1000x20}
      - {series: 'ottla_link_held_bytes{job="ottla", instance="b", link="old"}', values: 0x20}
      - {series: 'ottla_link_held_bytes{job="ottla", instance="a", link="expired"}', values: 5000x10 0x9}
      - {series: 'ottla_link_held_bytes{job="ottla", instance="a", link="healthy"}', values: 0x20}
    promql_expr_test:
      - expr: &firing count by (job, link) (ALERTS{alertname="OttlaMirrorHoldsRecords", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{job="ottla", link="old"}', value: 1}

  - name: "OttlaLinkSyncFailing: fires while a sync keeps failing, but not if it also succeeds, or only waits"
    interval: 1m
    input_series:
      - {series: 'ottla_link_sync_age_seconds{job="ottla", instance="a", link="old", kind="acls"}', values: 60+60x20}
      - {series: 'ottla_link_errors_total{job="ottla", instance="a", link="old", kind="acls"}', values: 1+12x20}
      - {series: 'ottla_link_sync_age_seconds{job="ottla", instance="a", link="flaky", kind="acls"}', values: 10x20}
      - {series: 'ottla_link_errors_total{job="ottla", instance="a", link="flaky", kind="acls"}', values: 1+1x20}
      - {series: 'ottla_link_sync_age_seconds{job="ottla", instance="a", link="copying", kind="offsets"}', values: 60+60x20}
      - {series: 'ottla_link_errors_total{job="ottla", instance="a", link="copying", kind="offsets"}', values: 1x20}
      - {series: 'ottla_link_errors_total{job="ottla", instance="a", link="copying", kind="fetch"}', values: 1+1x20}
    promql_expr_test:
      - expr: &firing group by (job, link) (ALERTS{alertname="OttlaLinkSyncFailing", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{job="ottla", link="old"}', value: 1}

  - name: "OttlaSourceWritesAfterPromotion: fires for the first write"
    interval: 1m
    input_series:
      - {series: 'ottla_link_source_writes_after_promotion{job="ottla", instance="a", link="old"}', values: 0 1x9}
      - {series: 'ottla_link_source_writes_after_promotion{job="ottla", instance="a", link="healthy"}', values: 0x9}
    promql_expr_test:
      - expr: &firing group by (job, link) (ALERTS{alertname="OttlaSourceWritesAfterPromotion", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{job="ottla", link="old"}', value: 1}

  - name: "OttlaTableStopped: fires for a stopped table, but not for a disabled one"
    interval: 1m
    input_series:
      - {series: 'ottla_table_state{job="ottla", instance="a", table="orders", state="diverged"}', values: 1x10}
      - {series: 'ottla_table_state{job="ottla", instance="a", table="old", state="disabled"}', values: 1x10}
    promql_expr_test:
      - expr: &firing group by (job, table) (ALERTS{alertname="OttlaTableStopped", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{job="ottla", table="orders"}', value: 1}

  - name: "OttlaTableLagging: allows for the commit interval"
    interval: 1m
    input_series:
      - {series: 'ottla_table_lag_seconds{job="ottla", instance="a", table="orders"}', values: 60+60x20}
      - {series: 'ottla_table_commit_interval_seconds{job="ottla", instance="a", table="orders"}', values: 5x20}
      - {series: 'ottla_table_lag_seconds{job="ottla", instance="a", table="hourly"}', values: 60+60x20}
      - {series: 'ottla_table_commit_interval_seconds{job="ottla", instance="a", table="hourly"}', values: 3600x20}
    promql_expr_test:
      - expr: &firing group by (job, table) (ALERTS{alertname="OttlaTableLagging", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{job="ottla", table="orders"}', value: 1}

  - name: "OttlaTableBadRecords: fires for new ones, but not for a new committer"
    interval: 1m
    input_series:
      - {series: 'ottla_table_bad_records{job="ottla", instance="a", table="orders"}', values: 3x70 5x20}
      - {series: 'ottla_table_bad_records{job="ottla", instance="a", table="moved"}', values: 3x65 stale}
      - {series: 'ottla_table_bad_records{job="ottla", instance="b", table="moved"}', values: _x65 3x25}
    promql_expr_test:
      - expr: &firing group by (job, table) (ALERTS{alertname="OttlaTableBadRecords", alertstate="firing"})
        eval_time: 69m
        exp_samples: []
      - expr: *firing
        eval_time: 72m
        exp_samples:
          - {labels: '{job="ottla", table="orders"}', value: 1}

  - name: "OttlaTableLostOffsets: fires for new ones, but not for a new committer"
    interval: 1m
    input_series:
      - {series: 'ottla_table_lost_offsets{job="ottla", instance="a", table="orders"}', values: 3x70 5x20}
      - {series: 'ottla_table_lost_offsets{job="ottla", instance="a", table="moved"}', values: 3x65 stale}
      - {series: 'ottla_table_lost_offsets{job="ottla", instance="b", table="moved"}', values: _x65 3x25}
    promql_expr_test:
      - expr: &firing group by (job, table) (ALERTS{alertname="OttlaTableLostOffsets", alertstate="firing"})
        eval_time: 69m
        exp_samples: []
      - expr: *firing
        eval_time: 72m
        exp_samples:
          - {labels: '{job="ottla", table="orders"}', value: 1}
