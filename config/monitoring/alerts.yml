# Alerts for Ottla. Each cluster is one job, with "ottla" in its name: see docs/guides/monitoring.md.
#
# critical: clients fail now, or records are at stake. warning: clients are served, and something needs a hand.
# Where a rule has a range and a `for`, the `for` is the longer one, so that a single event raises no alarm.
groups:
  - name: ottla-cluster
    rules:
      - alert: OttlaClusterDown
        # Brokers that push, and pods that are gone, have no `up`: their earlier metrics stand in for it.
        expr: |
          (group by (job) (up{job=~".*ottla.*"}) or group by (job) (last_over_time(ottla_build_info[1h])))
          unless group by (job) (ottla_build_info)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No broker of {{ $labels.job }} reports"
          description: All brokers are down, or their metrics do not reach Prometheus. Other alerts cannot fire meanwhile.
          action: Run `ottla cluster status`. If it answers, mend the way of the metrics. If not, start the brokers with their data.

      - alert: OttlaBrokerDown
        expr: up{job=~".*ottla.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not answer"
          description: The broker has ended, hangs or waits for its cluster, or its admin port refuses Prometheus.
          action: Read its log and its exit code, and start it. If it runs, Prometheus's page of targets has the error.

      - alert: OttlaBrokerNotHeard
        expr: count by (job, broker) (ottla_cluster_peer_heard == 0)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.broker }} of {{ $labels.job }} is not heard by {{ $value }} of the others"
          description: It is down, or the network between the brokers is cut. A broker that is cut off reports all others.
          action: Start it, or open the way to its `cluster.listen`. If it is gone for good, `ottla cluster drain` and `remove` it.

      - alert: OttlaNoController
        expr: max by (job) (ottla_cluster_controller) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The metadata of {{ $labels.job }} has no leader"
          description: Most of its voters are away, unless its leader just does not report. No topic can be changed, and a broker that restarts waits.
          action: Start the missing brokers with their data, and never empty their disks. If those are lost, see `ottla cluster unsafe-recover --help`.

      - alert: OttlaPartitionsLeaderless
        # The least of all brokers: one that is cut off knows no leader, while the others serve everything.
        expr: min by (job) (ottla_cluster_partitions_leaderless) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader"
          description: Most of their replicas are away or offline. They are neither written nor read.
          action: Run `ottla cluster status`, which names them and their brokers. Bring those back.

      - alert: OttlaPartitionsUnderReplicated
        # A partition that moves lacks its new replica, but still has the old one, unless that was lost.
        expr: |
          sum by (job) (
            clamp_min(ottla_partitions_under_replicated - ottla_partitions_moving, 0) + ottla_partitions_rebuilding
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} lack a replica"
          description: A replica is away, behind, or being filled on a new disk. These partitions are served, and may not bear another loss.
          action: Run `ottla cluster status`, which names the broker. Restart no other one until it has caught up.

      - alert: OttlaTooFewReplicas
        expr: sum by (job) (rate(ottla_kafka_request_errors_total{error=~"NOT_ENOUGH_REPLICAS.*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} refuses writes for lack of replicas"
          description: A topic has fewer replicas there than its `min.insync.replicas`, and producers with acks=all fail.
          action: Bring the missing broker back, or lower that config. A majority is needed for each write anyway.

      - alert: OttlaMoveTakesLong
        expr: sum by (job) (ottla_partitions_moving) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Replicas of {{ $labels.job }} have been moving for six hours"
          description: A move waits for a broker that is away, or there is much to copy, as for a broker with a new disk.
          action: Run `ottla cluster status`. Start the target, cancel the move, or raise `cluster.move_bytes_per_second`.

      - alert: OttlaClusterIdsDiffer
        expr: count by (job) (group by (job, cluster_id) (last_over_time(ottla_broker_info[1h]))) > 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has shown {{ $value }} cluster ids within an hour"
          description: A broker has found its data directory empty and founded a new cluster, or one job has two clusters.
          action: Look at `ottla_broker_info`. Stop that broker and mount its volume, or give each cluster a job of its own.

  - name: ottla-broker
    rules:
      - alert: OttlaBrokerRestarts
        expr: changes(process_start_time_seconds[1h]) > 3 and on (job, instance) last_over_time(ottla_build_info[1h])
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has started {{ $value }} times within an hour"
          description: It ends again and again, and is back too soon to count as down.
          action: Read the end of each run in its log. A run without last words was killed, mostly for lack of memory.

      - alert: OttlaPartitionsOffline
        expr: ottla_partitions_offline > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not serve {{ $value }} of its replicas"
          description: Their logs cannot be opened or written. Other replicas serve these partitions, if there are any.
          action: Search its log for `a partition is offline`, which gives the reason and the command.

      - alert: OttlaDiskLow
        expr: ottla_disk_free_bytes / ottla_disk_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} has {{ $value | humanizePercentage }} free"
          description: Writes are refused when it is full. By default retention keeps seven days, whatever their size.
          action: Set `retention.bytes` or a shorter `retention.ms` on large topics, enlarge the disk, or add a broker.

      - alert: OttlaDiskFull
        # What the broker keeps for itself, or refusals: a large batch needs more than that.
        expr: |
          ottla_disk_free_bytes <= clamp_max(ottla_disk_size_bytes / 32, 16 * 1024 * 1024)
          or rate(ottla_log_storage_full_total[1m]) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} is full"
          description: Producers get KAFKA_STORAGE_ERROR from it. Reads and retention go on.
          action: Make room, or shorten the retention of a large topic. Writes go on by themselves. Remove no file of the broker.

      - alert: OttlaDiskSlow
        expr: histogram_quantile(0.99, rate(ottla_log_flush_duration_seconds_bucket[5m])) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Syncs of {{ $labels.instance }} of {{ $labels.job }} take up to {{ $value | humanizeDuration }}"
          description: One sync in a hundred takes more than half a second, and producers wait for syncs.
          action: Look at the device's load and limits with `iostat -x`, and at the kernel's log. `ottla bench disk` measures it.

      - alert: OttlaDamageFound
        # The counters begin anew at a start, which itself finds damage: `increase` would miss that.
        expr: |
          (ottla_log_corrupt_ranges_total + ottla_log_rewritten_entries_total > 0)
          and (
            changes(ottla_log_corrupt_ranges_total[1h]) + changes(ottla_log_rewritten_entries_total[1h])
            + changes(process_start_time_seconds[1h]) > 0
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has found damage on its disk"
          description: Stored bytes have changed. They are never served, and other replicas mend them.
          action: Once is chance. If it happens again, replace the disk.

      - alert: OttlaDamageNotMended
        expr: ottla_log_damaged_ranges > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has {{ $value }} damaged ranges that no replica mends"
          description: Consumers that come to such a range on this broker get CORRUPT_MESSAGE.
          action: Bring the other replicas back. If the partition has none, stop the broker and run `ottla repair`.

      - alert: OttlaCompactionBlocked
        expr: ottla_compaction_blocked > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot clean {{ $value }} logs"
          description: Their cleaning waits for room on the disk or for a repair, and they grow meanwhile.
          action: Run `ottla topic describe`, which says what each partition waits for.

      - alert: OttlaConnectionsRefused
        expr: rate(ottla_kafka_connections_refused_total[2m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} turns clients away"
          description: It has `limits.connections` open, or no file descriptor left.
          action: Find the client that leaks connections with `ss -tn`, or raise that key and the limit of open files.

  - name: ottla-clients
    rules:
      - alert: OttlaGroupStuck
        # A transaction's marker takes an offset, so a group that has read everything may be one behind.
        expr: |
          max by (job, group, topic) (ottla_group_lag_max_records) > 1
          and max by (job, group, topic) (changes(ottla_group_committed_records[5m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} of {{ $labels.job }} does not read {{ $labels.topic }}"
          description: Records wait, and its committed offsets stand still. Its consumers are gone, or fail at one record.
          action: Run `ottla group describe`, and read the consumers' logs. If the group is given up, `ottla group delete` it.

      - alert: OttlaGroupFarBehind
        expr: |
          max by (job, group, topic) (ottla_group_lag_records)
          > (sum by (job, group, topic) (delta(ottla_group_committed_records[10m])) > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} of {{ $labels.job }} is {{ $value | humanize }} records behind in {{ $labels.topic }}"
          description: It reads, but more records wait than it has read in ten minutes. Retention does not wait for it.
          action: Run `ottla group lag`. Add consumers, up to one for each partition, or make them faster.

      - alert: OttlaTransactionHangs
        # 900 is the default of transactions.timeout_max_ms, here and in the next rule.
        expr: ottla_last_stable_held_max_seconds > 900
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A transaction has held consumers of {{ $labels.job }} back for {{ $value | humanizeDuration }}"
          description: It is open for longer than any timeout allows, and read_committed consumers stop before it.
          action: Run `ottla txn list --hanging`, then `ottla txn abort --hanging TOPIC`. If none hangs, its coordinator has no leader or cannot end it.

      - alert: OttlaTransactionUnfinished
        expr: ottla_transactions_oldest_age_seconds > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot end a transaction"
          description: One of its partitions takes no marker, for lack of a leader or of room. Its producer cannot go on.
          action: Run `ottla txn list --state PrepareCommit,PrepareAbort` and `ottla cluster status`, and bring that partition back.

  - name: ottla-security
    rules:
      - alert: OttlaCertificateExpires
        expr: (ottla_security_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} of {{ $labels.job }} has less than two weeks left"
          description: Once it has expired, clients and the other brokers refuse this one.
          action: Replace its files, as `ottla cluster certs` does. The broker takes them up without a restart.

      - alert: OttlaSecretsUnusable
        expr: ottla_security_files_unusable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot use a certificate, secret or key"
          description: Its files have changed and are no good. The last good ones stay in use, but the next start will fail.
          action: Search its log for `changed files cannot be used`, which names the key and the reason.

      - alert: OttlaIssuerUnreachable
        expr: ottla_security_keys_unreachable > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot fetch the keys of tokens"
          description: The last keys stay in use. Tokens that are signed with a newer one are refused.
          action: Search its log for `oauth.jwks cannot be fetched`, and try that URL from its machine.

      - alert: OttlaAuditLinesDropped
        expr: increase(ottla_audit_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The audit log of {{ $labels.instance }} of {{ $labels.job }} has a gap"
          description: Lines came faster than they could be written, and some were dropped.
          action: See that its file or topic takes writes, and look in it for a client that is refused again and again.
