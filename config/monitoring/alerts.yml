# Alerting rules for Ottla 0.2.0 or later. Use one job per cluster, with "ottla" in its name.
# See docs/guides/monitoring.md.
#
# critical: clients are failing, or data is at risk. warning: clients are served, but something needs attention.
# If a rule has both a range and a `for`, the `for` is longer, so that a single event does not fire the alert.
groups:
  - name: ottla-cluster
    rules:
      - alert: OttlaClusterDown
        # Brokers that push metrics and deleted pods have no `up` series, so their earlier metrics are used instead.
        expr: |
          (group by (job) (up{job=~".*ottla.*"}) or group by (job) (last_over_time(ottla_build_info[1h])))
          unless group by (job) (ottla_build_info)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No broker of {{ $labels.job }} is reporting metrics"
          description: All brokers are down, or their metrics are not reaching Prometheus. Other alerts cannot fire in this state.
          action: Run `ottla cluster status`. If the cluster responds, fix metrics collection. If not, start the brokers with their existing data.

      - alert: OttlaBrokerDown
        expr: up{job=~".*ottla.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot be scraped"
          description: The broker has exited, is hung or is waiting for its cluster, or its admin port rejects Prometheus.
          action: Check the broker's log and exit code, and restart it. If it is running, see the error on the Prometheus targets page.

      - alert: OttlaBrokerUnreachable
        expr: count by (job, broker) (ottla_cluster_peer_reachable == 0)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.broker }} of {{ $labels.job }} is unreachable from {{ $value }} other brokers"
          description: The broker is down, or there is a network partition. An isolated broker reports all other brokers as unreachable.
          action: Start the broker, or restore connectivity to its `cluster.listen` address. If it is permanently lost, run `ottla cluster drain` and then `ottla cluster remove`.

      - alert: OttlaPoorLinks
        # A one-way link is also poor, but OttlaBrokerUnreachable already reports it.
        expr: ottla_cluster_poor_links > 0 unless on (job) ottla_cluster_peer_reachable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has poor links to {{ $value }} brokers"
          description: The links are too slow for the failure timeout, or drop large packets. A broker with mostly poor links loses its leaderships.
          action: Run `ottla cluster status` to identify the broker or link, and check its latency and MTU. If all links are slow, raise `cluster.failure_timeout_ms`.

      - alert: OttlaClockSkew
        expr: ottla_cluster_clock_skew_seconds != 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} of {{ $labels.job }} is off by {{ $value | humanizeDuration }}"
          description: Data expires only by a time that most brokers have reached. Certificates and the broker's log use the wrong clock.
          action: Repair the time synchronization of that machine.

      - alert: OttlaReplicasMissing
        expr: ottla_cluster_missing_replicas > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions wait for another data directory of {{ $labels.instance }} of {{ $labels.job }}"
          description: The broker has started with an empty, another or an older directory, and other replicas may lack acknowledged records.
          action: Start the broker with its previous directory. If that is gone, run `ottla cluster accept-loss`.

      - alert: OttlaNoController
        expr: max by (job) (ottla_cluster_controller) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no active controller"
          description: A majority of the controller voters are offline, or the controller leader is not reporting metrics. Topics cannot be changed, and restarted brokers wait.
          action: Start the missing brokers with their existing data, and never wipe their disks. If the disks are lost, see `ottla cluster unsafe-recover --help`.

      - alert: OttlaPartitionsLeaderless
        # Use the minimum: an isolated broker sees no leaders, even though the other brokers serve all partitions.
        expr: min by (job) (ottla_cluster_partitions_leaderless) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader"
          description: A majority of their replicas are unreachable or offline. Clients cannot produce to or consume from these partitions.
          action: Run `ottla cluster status` to list the partitions and their brokers, and bring those brokers back online.

      - alert: OttlaPartitionsUnderReplicated
        # During a reassignment the old replica still exists, so the partition counts only if that replica was lost.
        expr: |
          sum by (job) (
            clamp_min(ottla_partitions_under_replicated - ottla_partitions_reassigning, 0) + ottla_partitions_rebuilding
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are under-replicated"
          description: A replica is offline, lagging, or being rebuilt on a new disk. The partitions are available, but may not survive another failure.
          action: Run `ottla cluster status` to identify the broker. Do not restart any other broker until it has caught up.

      - alert: OttlaTooFewReplicas
        expr: sum by (job) (rate(ottla_kafka_request_errors_total{error=~"NOT_ENOUGH_REPLICAS.*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} is rejecting writes because too few replicas are available"
          description: A topic has fewer available replicas than its `min.insync.replicas`, so producers with acks=all fail.
          action: Bring the missing broker back online, or lower `min.insync.replicas`. Every write needs a majority of replicas regardless of that setting.

      - alert: OttlaReassignmentSlow
        expr: sum by (job) (ottla_partitions_reassigning) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Reassignments in {{ $labels.job }} have been running for six hours"
          description: A reassignment is waiting for an offline broker, or has a lot of data to copy, for example to a broker with a new disk.
          action: Run `ottla cluster status`. Start the target broker, cancel the reassignment, or raise `cluster.move_bytes_per_second`.

      - alert: OttlaRackViolations
        expr: min by (job) (ottla_cluster_rack_violations + ottla_cluster_controller_rack_violation) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} Raft groups of {{ $labels.job }} would not survive the loss of a rack"
          description: One rack holds too many replicas of a partition, or too many of the controller's voters.
          action: Run `ottla cluster balance` to see the repair. Move manually assigned partitions with `ottla partition reassign`.

      - alert: OttlaClusterIdsDiffer
        expr: count by (job) (group by (job, cluster_id) (last_over_time(ottla_broker_info[1h]))) > 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has reported {{ $value }} cluster ids within an hour"
          description: A broker started with an empty data directory and bootstrapped a new cluster, or one job scrapes two clusters.
          action: Query `ottla_broker_info` to identify the broker. Stop it and mount its volume, or give each cluster its own job.

  - name: ottla-broker
    rules:
      - alert: OttlaBrokerRestarts
        expr: changes(process_start_time_seconds[1h]) > 3 and on (job, instance) last_over_time(ottla_build_info[1h])
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has restarted {{ $value }} times within an hour"
          description: The broker exits repeatedly, and restarts too quickly to be reported as down.
          action: Check the end of each run in the broker's log. If a run ends without a message, the process was killed, usually because it ran out of memory.

      - alert: OttlaPartitionsOffline
        expr: ottla_partitions_offline > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has {{ $value }} offline replicas"
          description: The broker cannot open or write their logs. Other replicas, if there are any, serve these partitions.
          action: Search the broker's log for `a partition is offline`. The message gives the reason and the command to run.

      - alert: OttlaDiskLow
        expr: ottla_disk_free_bytes / ottla_disk_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} has {{ $value | humanizePercentage }} free"
          description: The broker rejects writes when the disk is full. By default, retention keeps seven days of data regardless of size.
          action: Set `retention.bytes` or a shorter `retention.ms` on large topics, enlarge the disk, or add a broker.

      - alert: OttlaDiskFull
        # A large batch can fail before the disk counts as full. Brokers of 0.3.0 lack the last metric.
        expr: |
          ottla_disk_free_bytes <= clamp_max(ottla_disk_size_bytes / 32, 16 * 1024 * 1024)
          or rate(ottla_log_storage_full_total[1m]) > 0
          or ottla_disk_full == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} is full"
          description: The broker returns KAFKA_STORAGE_ERROR to producers. Reads and retention continue.
          action: Free disk space, or shorten the retention of a large topic. Writes resume automatically. Do not delete any of the broker's files.

      - alert: OttlaDiskStalled
        # The age also works below cluster version 12, where brokers do not become degraded.
        expr: ottla_disk_stalled > 0 or ottla_disk_pending_io_age_seconds > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} has stalled"
          description: Reads, writes or fsyncs do not return. Partitions without a healthy majority on other brokers reject writes.
          action: Check the kernel log and the volume's status. The broker recovers when the disk does. Do not restart any other broker meanwhile.

      - alert: OttlaDiskSlow
        expr: histogram_quantile(0.99, rate(ottla_log_flush_duration_seconds_bucket[5m])) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency of {{ $labels.instance }} of {{ $labels.job }} is {{ $value | humanizeDuration }}"
          description: More than 1% of fsyncs take longer than half a second, and producers wait for fsyncs.
          action: Check the load and limits of the device with `iostat -x`, and check the kernel log. Measure the disk with `ottla bench disk`.

      - alert: OttlaCorruptionDetected
        # `increase` would miss corruption that is detected during startup, because a restart resets the counters.
        expr: |
          (ottla_log_corrupt_ranges_total + ottla_log_rewritten_entries_total > 0)
          and (
            changes(ottla_log_corrupt_ranges_total[1h]) + changes(ottla_log_rewritten_entries_total[1h])
            + changes(process_start_time_seconds[1h]) > 0
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has detected corruption on its disk"
          description: Stored data is corrupt. The broker never serves corrupt data, and repairs it from other replicas.
          action: A single occurrence can be a random error. If it happens again, replace the disk.

      - alert: OttlaCorruptionNotRepaired
        expr: ottla_log_unrepaired_ranges > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has {{ $value }} corrupt ranges that no replica has repaired"
          description: Consumers that reach a corrupt range on this broker get CORRUPT_MESSAGE.
          action: Bring the other replicas back online. If the partition has no other replica, stop the broker and run `ottla repair`.

      - alert: OttlaCompactionBlocked
        expr: ottla_compaction_blocked > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot compact {{ $value }} logs"
          description: Compaction is waiting for disk space or for a repair, and the logs keep growing.
          action: Run `ottla topic describe` to see what each partition is waiting for.

      - alert: OttlaConnectionsRefused
        expr: rate(ottla_kafka_connections_refused_total[2m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is refusing client connections"
          description: The broker has reached `limits.connections`, or has run out of file descriptors.
          action: Use `ss -tn` to find the client that leaks connections, or raise `limits.connections` and the open file limit.

  - name: ottla-clients
    rules:
      - alert: OttlaGroupStuck
        # A transaction marker occupies an offset, so a group that has read everything can have a lag of one.
        expr: |
          max by (job, group, topic) (ottla_group_lag_max_records) > 1
          and max by (job, group, topic) (changes(ottla_group_committed_records[5m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} of {{ $labels.job }} has stopped consuming {{ $labels.topic }}"
          description: The group has lag, and its committed offsets are not advancing. Its consumers have stopped, or keep failing on one record.
          action: Run `ottla group describe`, and check the consumers' logs. If the group is no longer used, remove it with `ottla group delete`.

      - alert: OttlaGroupFarBehind
        expr: |
          max by (job, group, topic) (ottla_group_lag_records)
          > (sum by (job, group, topic) (delta(ottla_group_committed_records[10m])) > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} of {{ $labels.job }} is {{ $value | humanize }} records behind in {{ $labels.topic }}"
          description: The group is consuming, but its lag exceeds what it consumed in the last ten minutes. Retention may delete records before the group reads them.
          action: Run `ottla group lag`. Add consumers, up to one per partition, or make them faster.

      - alert: OttlaTransactionHangs
        # 900 seconds, here and in the next rule, is the default of transactions.timeout_max_ms.
        expr: ottla_last_stable_held_max_seconds > 900
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A transaction has blocked consumers of {{ $labels.job }} for {{ $value | humanizeDuration }}"
          description: The transaction has been open for longer than the maximum timeout, and read_committed consumers cannot read past it.
          action: Run `ottla txn list --hanging`, then `ottla txn abort --hanging TOPIC`. If no transaction is hanging, the coordinator has no leader or cannot complete the transaction.

      - alert: OttlaTransactionUnfinished
        expr: ottla_transactions_oldest_age_seconds > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot complete a transaction"
          description: The coordinator cannot write a marker to a partition that has no leader or no disk space. The producer is blocked.
          action: Run `ottla txn list --state PrepareCommit,PrepareAbort` and `ottla cluster status`, and bring the partition back online.

  - name: ottla-queues
    rules:
      - alert: OttlaDeadLettersBlocked
        expr: max by (job, group, topic) (ottla_queue_dead_letters_blocked) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.group }} of {{ $labels.job }} cannot write dead letters for {{ $labels.topic }}"
          description: The dead-letter topic is missing, is misconfigured or rejects writes, or the user who configured it has lost a permission. The failed records wait in the source topic.
          action: Run `ottla queue describe` to see the reason. The dead letters are written automatically once it is fixed.

      - alert: OttlaQueueRecordsLost
        # The metric is a running total that moves between brokers with partition leadership, so `increase` would
        # report a failover as a loss. The `for` outlasts a failover, in which a partition is counted twice or not at all.
        expr: |
          sum by (job, group, topic) (ottla_queue_lost_records) - (
            sum by (job, group, topic) (ottla_queue_lost_records offset 1h)
            or sum by (job, group, topic) (ottla_queue_lost_records) * 0
          ) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Share group {{ $labels.group }} of {{ $labels.job }} has lost {{ $value | humanize }} records of {{ $labels.topic }} within an hour"
          description: Retention or a DeleteRecords request removed records that the group had not finished.
          action: Add workers, lengthen the topic's retention, or set `ottla.retention.wait.for.queues`. If the group is no longer used, remove it with `ottla group delete`.

      - alert: OttlaQueueRecordsDiscarded
        # A running total, as in the previous alert, which covers the deleted records.
        expr: |
          sum by (job, group, topic, cause) (ottla_queue_discarded_records{cause!="deleted"}) - (
            sum by (job, group, topic, cause) (ottla_queue_discarded_records offset 1h)
            or sum by (job, group, topic, cause) (ottla_queue_discarded_records) * 0
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.group }} of {{ $labels.job }} has discarded {{ $value | humanize }} records of {{ $labels.topic }} within an hour ({{ $labels.cause }})"
          description: Records failed or expired in a group without a dead-letter topic, or compaction removed them before they were finished.
          action: Run `ottla queue describe`, which names the configs that lose records and the commands that fix them.

      - alert: OttlaQueueHoldsRetention
        expr: max by (job, group, topic) (ottla_queue_holds_retention) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.group }} of {{ $labels.job }} holds back the retention of {{ $labels.topic }}"
          description: The group has unfinished records that are older than `retention.ms`. The topic grows until they are finished.
          action: Run `ottla queue describe`, and start or fix the workers. If the group is no longer used, remove it with `ottla group delete`.

      - alert: OttlaQueueLookAheadFull
        expr: max by (job, group, topic) (ottla_queue_look_ahead_full) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.group }} of {{ $labels.job }} cannot look further ahead in {{ $labels.topic }}"
          description: More records are delayed or are waiting for an earlier record with the same key than `queues.waiting_records` allows. Later records are not delivered, even to idle workers.
          action: Run `ottla queue describe`. Fix the failing or slow key, or move records that are scheduled far ahead to a topic of their own.

  - name: ottla-schemas
    rules:
      - alert: OttlaRegistryNearlyFull
        # The limit is 128 MiB. Every broker has the whole registry.
        expr: max by (job) (ottla_registry_size_bytes) / (128 * 1024 * 1024) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The schema registry of {{ $labels.job }} is {{ $value | humanizePercentage }} full"
          description: At its limit of 128 MiB, the registry rejects new schemas. Soft-deleted versions count toward the limit.
          action: Look for a client that keeps registering new versions. Soft-delete unused subjects, and then delete them permanently.

      - alert: OttlaSchemaValidationRejects
        expr: sum by (job) (rate(ottla_registry_rejected_batches_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Schema validation keeps rejecting produced batches in {{ $labels.job }}"
          description: A producer sends records that name no schema of the topic's subject, or that do not decode. Its batches are not written.
          action: Find the producer that gets INVALID_RECORD. The error message names the record and the reason. Fix its serializer, or register its schema.

  - name: ottla-storage
    rules:
      - alert: OttlaUploadsOverdue
        expr: ottla_storage_overdue_partitions > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is behind with the uploads of {{ $value | humanize }} partitions"
          description: The newest records of these partitions have no backup. Tiered topics keep their local files until they are uploaded, so the disk fills up.
          action: Run `ottla cluster storage` to see the partitions and the reasons. Uploads resume automatically once the cause is fixed.

      - alert: OttlaTieredReadsFailing
        expr: rate(ottla_storage_cache_failures_total[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot read tiered records"
          description: The object store is unreachable, denies access, or has a missing or corrupt object. Consumers of records that are only in the store make no progress.
          action: Find the object and the error in the broker's log. Check the store, the broker's credentials, and the bucket's lifecycle rules.

      - alert: OttlaStorageTaskFailing
        expr: ottla_storage_problems > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A storage task of {{ $labels.instance }} of {{ $labels.job }} keeps failing"
          description: The cluster does not own its prefix of the object store, or it cannot write its backup, delete objects or finish a restore.
          action: Run `ottla cluster storage` to see the error. If another cluster owns the prefix, correct `storage.url`, or take the prefix over with `ottla cluster restore --take-over`.

      - alert: OttlaStorageFenced
        expr: ottla_storage_fenced > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not own its prefix of the object store"
          description: Another cluster, or a copy of this one, owns the prefix. This cluster backs up nothing, and the owner may delete the tiered records that it serves.
          action: Run `ottla cluster storage` to see the reason. If this cluster should own the prefix, stop the other one and run `ottla cluster restore --take-over`.

      - alert: OttlaBackupDamaged
        expr: ottla_storage_damaged_partitions > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} leads {{ $value | humanize }} partitions with a damaged backup"
          description: Objects are missing or corrupt, and the broker has not repaired them. A restore would be incomplete.
          action: Run `ottla cluster verify` to see the offsets, and check the bucket's lifecycle rules. Recover the objects, or skip the offsets with `ottla cluster verify --accept-loss`.

      # After a leader change, the time can be too old or unknown (0) for one upload interval.
      - alert: OttlaBackupStale
        expr: time() - ottla_storage_restorable_timestamp_seconds > 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The restorable time of {{ $labels.instance }} of {{ $labels.job }} is over an hour old or unknown"
          description: A restore may lack the records, group offsets and metadata that were written since that time.
          action: Run `ottla cluster backup`, which reports what it is waiting for.

  - name: ottla-links
    rules:
      - alert: OttlaMirrorStopped
        expr: sum by (job, link) (ottla_link_partitions{state=~"waiting|failed|source-deleted|diverged"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize }} partitions of link {{ $labels.link }} of {{ $labels.job }} are not being mirrored"
          description: The source is unavailable or refuses the link, or its topic was deleted or truncated. Its retention may delete records before they are mirrored.
          action: Run `ottla link describe {{ $labels.link }}` to see the cause and the fix.

      - alert: OttlaMirrorStale
        expr: sum by (job, link) (ottla_link_partitions{state="stale"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} partitions of link {{ $labels.link }} of {{ $labels.job }} may have missed tombstones"
          description: A compacted mirror was behind for longer than `delete.retention.ms`, so it may keep keys that the source has deleted.
          action: Run `ottla link describe {{ $labels.link }}` to see the topics. Check them with `ottla link verify`, or copy them again with `ottla link resync`.

      - alert: OttlaMirrorLagging
        expr: max by (job, link) (ottla_link_lag_seconds) > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A mirror of link {{ $labels.link }} of {{ $labels.job }} was last caught up {{ $value | humanizeDuration }} ago"
          description: The mirror lacks recent records, and the sync of group offsets may be waiting for it. This is expected during the initial copy and a pause.
          action: Run `ottla link describe {{ $labels.link }}`. If the lag does not shrink, check the link's `--rate`, the source's quotas and the network.

      - alert: OttlaMirrorMissedOffsets
        expr: sum by (job, link) (ottla_link_missed_offsets) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The mirrors of link {{ $labels.link }} of {{ $labels.job }} have missed {{ $value | humanize }} offsets"
          description: The source deleted records before they were mirrored.
          action: Run `ottla link describe {{ $labels.link }}` to see the topics, and raise their retention at the source or the link's `--rate`. Then use `ottla link resync`, or promote with `--accept-incomplete`.

      - alert: OttlaMirrorHoldsRecords
        expr: sum by (job, link) (ottla_link_held_bytes) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The mirrors of link {{ $labels.link }} of {{ $labels.job }} hold {{ $value | humanize1024 }}B that the source has deleted"
          description: The source deleted records while the link was disconnected. If it was rolled back, the mirrors have the only copy, so they delete nothing and keep growing.
          action: Run `ottla link describe {{ $labels.link }}` to see the topics. Export them if the source was rolled back. Then run `ottla link release {{ $labels.link }} --all --apply`.

      - alert: OttlaLinkSyncFailing
        # The age alone is no failure, because group offsets wait until the mirrors have caught up.
        expr: max by (job, link, kind) (ottla_link_sync_age_seconds > 60 and increase(ottla_link_errors_total[5m]) > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} task of link {{ $labels.link }} of {{ $labels.job }} keeps failing"
          description: Changes of the source's topics, configs, groups, quotas, ACLs or schemas do not reach this cluster, or a promotion cannot finish or be watched.
          action: Run `ottla link describe {{ $labels.link }}` to see the error.

      - alert: OttlaSourceWritesAfterPromotion
        # Every broker reports the same value.
        expr: max by (job, link) (ottla_link_source_writes_after_promotion) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize }} offsets were written at the source of link {{ $labels.link }} of {{ $labels.job }} after a promotion"
          description: A producer has written to the source of a promoted topic. Those records are not mirrored, so consumers of this cluster do not see them.
          action: Run `ottla link describe {{ $labels.link }}` to see the topics. Move the producer to this cluster, and copy its records.

  - name: ottla-tables
    rules:
      - alert: OttlaTableStopped
        expr: max by (job, table, state) (ottla_table_state{state!~"starting|running|failing|disabled|topic-deleted|dropping"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Table {{ $labels.table }} of {{ $labels.job }} has stopped as {{ $labels.state }}"
          description: The table gets no new records, because it could skip or repeat some. Retention by time may wait for it, so the topic can grow.
          action: Run `ottla table describe {{ $labels.table }}` to see the cause and the fix.

      - alert: OttlaTableLagging
        expr: max by (job, table) (ottla_table_lag_seconds > 2 * ottla_table_commit_interval_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Table {{ $labels.table }} of {{ $labels.job }} is {{ $value | humanizeDuration }} behind"
          description: The store or the catalog is unavailable, or the brokers have no CPU left for the table. Retention by time waits for it.
          action: Run `ottla table describe {{ $labels.table }}` to see the error, and watch disk space.

      - alert: OttlaTableBadRecords
        # The series moves with the committer, so `increase` would miss it.
        expr: |
          max by (job, table) (ottla_table_bad_records)
          > (max by (job, table) (ottla_table_bad_records offset 1h) or 0 * max by (job, table) (ottla_table_bad_records))
        labels: {severity: warning}
        annotations:
          summary: "Table {{ $labels.table }} of {{ $labels.job }} has new records that could not be decoded"
          description: Their rows have only `_kafka_value` and `_kafka_error`, so queries of the other columns miss them.
          action: Run `ottla table describe {{ $labels.table }}` to see the last error. Fix the producer or the schema.

      - alert: OttlaTableLostOffsets
        expr: |
          max by (job, table) (ottla_table_lost_offsets)
          > (max by (job, table) (ottla_table_lost_offsets offset 1h) or 0 * max by (job, table) (ottla_table_lost_offsets))
        labels: {severity: critical}
        annotations:
          summary: "Table {{ $labels.table }} of {{ $labels.job }} lacks records that were deleted from its topic"
          description: A size limit or a trim removed the records before they reached the table.
          action: Run `ottla table describe {{ $labels.table }}`, and raise `retention.bytes` of the topic.

  - name: ottla-security
    rules:
      - alert: OttlaCertificateExpires
        expr: (ottla_security_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} of {{ $labels.job }} expires in less than two weeks"
          description: Once the certificate has expired, clients and other brokers reject this broker.
          action: Replace the certificate files, for example with `ottla cluster certs`. The broker reloads them without a restart.

      - alert: OttlaSecretsUnusable
        expr: ottla_security_files_unusable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot load a certificate, secret or key"
          description: The files have changed and are invalid. The last valid version stays in use, but the next start will fail.
          action: Search the broker's log for `failed to reload changed files`. The message gives the config key and the reason.

      - alert: OttlaIssuerUnreachable
        expr: ottla_security_keys_unreachable > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot fetch the OAuth signing keys"
          description: The previous keys stay in use. Tokens signed with a newer key are rejected.
          action: Search the broker's log for `failed to fetch oauth.jwks`, and test that URL from the broker's host.

      - alert: OttlaAuditLinesDropped
        expr: increase(ottla_audit_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The audit log of {{ $labels.instance }} of {{ $labels.job }} has a gap"
          description: Audit lines were generated faster than they could be written, and some were dropped.
          action: Check that the audit file or topic accepts writes, and search it for a client that is rejected repeatedly.
