# Prometheus alerts for disque. In prometheus.yml:
#
#   rule_files: [alerts.yml]
#   scrape_configs:
#     - job_name: disque
#       static_configs: [{ targets: ["10.0.0.5:8711", "10.0.0.6:8711"] }]
#       # If the server has a password:
#       # authorization: { credentials_file: /etc/prometheus/disque-password }
#
# The servers need http-port, and an http-bind address that Prometheus can reach: the default is 127.0.0.1.
# docs/operations/security.md shows a scrape with TLS and a user for monitoring.
#
# Several clusters are told apart by the labels job, namespace, service, cluster and env. If another label names yours, add it to
# each list of these labels, or a working cluster can hide a stalled queue of the same name in another.
#
# Queue thresholds depend on your workload: change them, or select queues in the expressions.
# Dead-letter queues have no workers, so the backlog alerts skip them.
groups:
  - name: disque
    rules:
      - alert: DisqueDown
        expr: up{job="disque"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: "Prometheus's list of targets has the error; 401 and 403 mean a wrong user or password. If the node is down, jobs without a replica on a running node wait until it is back."

      # Pods that have vanished are no targets, so DisqueDown misses them. A cluster is remembered for a day, also one that
      # was removed on purpose. After that, the alert lasts only if no other cluster is scraped either.
      - alert: DisqueClusterDown
        expr: >
          (
            count by (job, namespace, service, cluster, env) (last_over_time(disque_build_info[1d]))
            unless count by (job, namespace, service, cluster, env) (disque_build_info)
          )
          or absent_over_time(disque_build_info[1d])
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No node of this cluster can be scraped."
          description: "Check that its nodes or pods exist and run, and that Prometheus finds them and can log in. If you have removed the cluster, silence this for a day."

      - alert: DisqueAofFailing
        expr: disque_aof_write_failing == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its AOF and refuses new jobs."
          description: "The log has the reason, usually a full, read-only or failed disk. The node recovers as soon as writes succeed."

      - alert: DisqueNodeTableFailing
        expr: disque_condition{code="disk-failing"} == 1 unless ignoring (code) disque_aof_write_failing == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot save nodes.conf."
          description: "A restart would lose changes of policies, users and members. The log has the reason, usually a full, read-only or failed disk."

      - alert: DisqueAofDamaged
        expr: disque_condition{code="aof-damaged"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has skipped damage in its AOF, so jobs may be missing and backups fail."
          description: "Save its files and check the disk, then remove the damage with BGREWRITEAOF."

      - alert: DisqueDiskNearReserve
        expr: disque_aof_disk_free_bytes < 2 * disque_aof_disk_reserve_bytes and disque_aof_disk_low == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has less than twice its reserve left."
          description: "Add workers or disk space. When only the reserve is left, new jobs are refused (MISCONF)."

      - alert: DisqueDiskLow
        expr: disque_aof_disk_low == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has only its disk reserve left and refuses new jobs."
          description: "Add workers or free disk space. Workers continue, and the node recovers by itself."

      - alert: DisqueAofRewriteFailed
        expr: disque_aof_rewrite_failed == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not rewrite its AOF, which keeps growing."
          description: "A rewrite needs disk space for a second copy of the data. BGREWRITEAOF retries it."

      - alert: DisqueSpillNearLimit
        expr: disque_spill_disk_bytes / (disque_spill_max_bytes > 0) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The bodies on the disk of {{ $labels.instance }} take {{ $value | humanizePercentage }} of spill-max-bytes."
          description: "Add workers, or raise spill-max-bytes. At the limit the memory fills, and new jobs are refused (OOM)."

      - alert: DisqueSpillBlocked
        expr: disque_spill_blocked == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot move bodies to disk, so its memory fills."
          description: "spill_status in INFO persistence has the reason: spill-max-bytes, a full disk or failing writes."

      - alert: DisqueSpillDamaged
        expr: increase(disque_spill_corrupt_bodies_total[15m]) > 0 or increase(disque_spill_read_errors_total[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} found corrupt or unreadable bodies on its disk."
          description: "The log names the jobs. Those with other replicas are restored. Check the disk, and replace the node if it is failing."

      - alert: DisqueJobsUnderReplicated
        expr: sum by (job, namespace, service, cluster, env) (disque_jobs_under_replicated) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} jobs have fewer replicas than they should."
          description: "disque --cluster check says which node is down or full. Take no node away until disque --cluster wait returns."

      - alert: DisqueDiskStalled
        expr: disque_condition{code="disk-stalled"} == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} does not answer."
          description: "The node refuses new jobs while its writes are stuck. Repair the disk, or drain the node and replace it."

      - alert: DisquePeerLagging
        expr: avg_over_time(disque_condition{code="peer-lagging"}[2m]) > 0.5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} gets no answers in time from another node."
          description: "New jobs get their third replica late. disque --cluster check names the node; look at its load, disk and network."

      - alert: DisquePeerUnstable
        expr: max_over_time(disque_condition{code="peer-unstable"}[5m]) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen another node crash soon after a restart."
          description: "The log of this node names the other. Look for the cause in that node's log, and for a kill for lack of memory."

      - alert: DisqueNodeRemoved
        expr: disque_condition{code="removed"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} was removed from its cluster, but is still running."
          description: "It refuses new jobs and holds back its replicated ones. Stop it."

      - alert: DisqueNodeNotJoined
        expr: disque_condition{code="not-joined"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} runs alone with a new ID, where its cluster expects a member."
          description: "Its jobs have no replicas. disque --cluster check prints the command that adds it to the cluster."

      - alert: DisqueDuplicateId
        expr: disque_condition{code="duplicate-id"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has the same ID as one of its seeds, and cannot join it."
          description: "Keep one of these nodes. Stop the others, and delete their nodes.conf before you start them again."

      - alert: DisqueNodeNotReady
        expr: disque_condition{code="not-ready"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} still waits for its replicas, which stops a rollout."
          description: "/health/ready says what it waits for. Take no other node away meanwhile."

      - alert: DisqueClockSkew
        expr: disque_condition{code="clock-skew"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is more than five seconds from another node's."
          description: "Synchronize the clocks with NTP. Until then, schedules and AT are off by that time. disque --cluster check names the nodes."

      # Only a majority marks a node as failing, so this first counts the members that even the best-connected node misses.
      - alert: DisqueNodeFailing
        expr: >
          max by (job, namespace, service, cluster, env) (disque_cluster_size)
          - max by (job, namespace, service, cluster, env) (disque_cluster_nodes{state="good"}) > 0
          or max by (job, namespace, service, cluster, env) (disque_cluster_nodes{state="failing"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes are down or cut off from the cluster."
          description: "disque --cluster check names them. Remove a node that will not return with disque --cluster remove ID."

      - alert: DisqueNodeSuspected
        expr: >
          disque_cluster_nodes{state="suspected"} > 0
          unless ignoring (state) (
            disque_cluster_nodes{state="good"} == on (job, namespace, service, cluster, env) group_left
            max by (job, namespace, service, cluster, env) (disque_cluster_nodes{state="good"})
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes, and another node reaches more than it does."
          description: "This is usually a partial network partition. The client port and the cluster bus port must both be open between nodes."

      - alert: DisqueTooFewNodesForCopies
        expr: disque_cluster_reachable_nodes < disque_cluster_size - 1 and disque_cluster_reachable_nodes < 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $value }} other nodes, so jobs with REPLICATE 3 are refused (NOREPL)."
          description: "Bring nodes back, or free memory on those that are too full to accept replicas."

      - alert: DisqueMemoryHigh
        expr: disque_memory_used_bytes / (disque_memory_max_bytes > 0) > 0.75
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxmemory and accepts no new replicas."
          description: "Add workers or nodes, or raise maxmemory.{{ with printf `sort_desc(topk(3, disque_queue_jobs{instance=%q,queue!=''} > 0))` $labels.instance | query }} The longest queues are:{{ range . }} {{ .Labels.queue }}{{ end }}{{ end }}"

      - alert: DisqueMemoryCritical
        expr: disque_memory_used_bytes / (disque_memory_max_bytes > 0) > 0.95
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxmemory and refuses new jobs (OOM)."
          description: "CONFIG SET maxmemory helps at once if the machine has memory to spare. Then serve or purge the queues that grow.{{ with printf `sort_desc(topk(3, disque_queue_jobs{instance=%q,queue!=''} > 0))` $labels.instance | query }} The longest queues are:{{ range . }} {{ .Labels.queue }}{{ end }}{{ end }}"

      # Celery keeps its results and bindings as jobs that nobody fetches.
      - alert: DisqueQueueStands
        expr: >
          sum by (job, namespace, service, cluster, env, queue) (disque_queue_jobs{queue!="",queue!~".*\\.dead|celery\\.results|.*celery\\.inspections|.*kombu\\.bindings/.*"}) > 0
          and sum by (job, namespace, service, cluster, env, queue) (rate(disque_queue_jobs_out_total[15m])) == 0
          and sum by (job, namespace, service, cluster, env, queue) (disque_queue_paused{direction="out"}) == 0
          unless on (job, namespace, service, cluster, env, queue) disque_dead_letter_queue
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.queue }} is stalled: {{ $value }} jobs wait, and none was delivered for at least 15 minutes."
          description: "Check that its workers are running and fetch from this queue name."

      - alert: DisqueJobsFailing
        expr: >
          sum by (job, namespace, service, cluster, env, queue) (increase(disque_queue_deliveries_failed_total{queue!=""}[15m]))
          / clamp_min(sum by (job, namespace, service, cluster, env, queue) (increase(disque_queue_jobs_delivered_total{queue!=""}[15m])), 1) > 0.1
          and sum by (job, namespace, service, cluster, env, queue) (increase(disque_queue_deliveries_failed_total{queue!=""}[15m])) >= 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the deliveries of {{ $labels.queue }} fail."
          description: "The dashboard's Retrying tab and disque --cluster stuck show the errors. If leases expire, raise RETRY or send WORKING."

      # A queue's series disappear while it is idle, and increase() misses one that reappears with a value above 0. The
      # second term catches those. It checks the node's own counter, because series also reappear after a failed scrape.
      - alert: DisqueDeadLetters
        expr: >
          sum by (job, namespace, service, cluster, env, queue) (
            increase(disque_queue_jobs_ended_total{queue!="",reason="dead"}[15m]) > 0
            or (
              max_over_time((
                disque_queue_jobs_ended_total{queue!="",reason="dead"} > 0
                unless disque_queue_jobs_ended_total{reason="dead"} offset 2m
              )[15m:1m])
              and on (job, namespace, service, cluster, env, instance) (
                increase(disque_jobs_ended_total{reason="dead"}[15m]) > 0 or disque_uptime_seconds < 900
              )
            )
          )
        labels: { severity: warning }
        annotations:
          summary: "About {{ $value | humanize }} jobs of {{ $labels.queue }} were dead-lettered in 15 minutes."
          description: "disque --cluster failed lists them with their last error. Fix the workers, then redrive them in the dashboard, or with ENQUEUE IN {{ $labels.queue }} STATE dead. CANCEL IN {{ $labels.queue }} STATE dead deletes them."

      - alert: DisqueScheduleFailing
        expr: time() - max by (job, namespace, service, cluster, env, schedule) (disque_schedule_last_dead_letter_timestamp_seconds) < 3600
        labels: { severity: warning }
        annotations:
          summary: "A job of the schedule {{ $labels.schedule }} was dead-lettered {{ $value | humanizeDuration }} ago."
          description: "The dashboard's Schedules tab shows the error, and links to the dead letters. Fix the worker, then redrive them."

      - alert: DisqueScheduleRefused
        expr: max by (job, namespace, service, cluster, env, schedule) (disque_schedule_refused) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The schedule {{ $labels.schedule }} cannot add its job."
          description: "CRON GET shows the reason as last-error, such as a paused or full queue. The job is added once that is resolved."

      - alert: DisqueQueueLate
        expr: >
          max by (job, namespace, service, cluster, env, queue) (disque_queue_oldest_job_age_seconds{queue!="",queue!~".*\\.dead|celery\\.results"}) > 3600
          unless on (job, namespace, service, cluster, env, queue) disque_dead_letter_queue
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The oldest job in {{ $labels.queue }} was created {{ $value | humanizeDuration }} ago."
          description: "Either the workers cannot keep up, or a job keeps failing. disque --cluster stuck says which, and the dashboard shows the job."

      # These metrics come from disque-worker --health-port. Scrape the workers under another job name than the nodes.
      - alert: DisqueOutboxStuck
        expr: >
          max by (job, namespace, service, cluster, env) (disque_worker_outbox_oldest_row_age_seconds) > 60
          or min by (job, namespace, service, cluster, env) (disque_worker_outbox_last_check_age_seconds) > 60
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The outbox of {{ $labels.job }} has had an unsent row, or could not be read, for {{ $value | humanizeDuration }}."
          description: "Committed tasks are not running. The workers' log says why, and so does the table's column error."

      - alert: DisqueQueueGrows
        expr: >
          sum by (job, namespace, service, cluster, env, queue) (disque_queue_jobs{queue!="",queue!="celery.results"}) > 1000
          and sum by (job, namespace, service, cluster, env, queue) (deriv(disque_queue_jobs{queue!=""}[30m])) > 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.queue }} has grown for at least 30 minutes and holds {{ $value }} jobs."
          description: "Jobs arrive faster than they are processed, and will fill the memory."

      # The pause of a prefix such as sync/* also shows in the series of its dead letters, sync/*.dead. That series is skipped,
      # because PAUSE with its name resumes nothing.
      - alert: DisqueQueuePaused
        expr: max by (job, namespace, service, cluster, env, queue, direction) (disque_queue_paused{queue!="",queue!~".*\\*\\.dead"}) == 1
        for: 1h
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.queue }} has been paused ({{ $labels.direction }}) for an hour."
          description: "PAUSE {{ $labels.queue }} none bcast resumes it on all nodes. If its topic or single partitions are paused, disque --cluster stuck prints their commands."

      - alert: DisqueConnectionsRejected
        expr: increase(disque_connections_rejected_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refused {{ $value | humanize }} connections because of maxclients."
          description: "CLIENT LIST shows the connections. CONFIG SET maxclients admits more."

      - alert: DisqueDescriptorsShort
        expr: process_open_fds{job="disque"} / process_max_fds{job="disque"} > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          description: "Raise the open-file limit (LimitNOFILE in systemd, or ulimit -n)."

      - alert: DisqueSlow
        expr: histogram_quantile(0.99, sum by (job, namespace, service, cluster, env, instance, le) (rate(disque_loop_turn_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The p99 event loop latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          description: "SLOWLOG GET lists slow commands. If there are none, the machine is overloaded or swapping."

      - alert: DisqueRestarts
        expr: changes(process_start_time_seconds{job="disque"}[1h]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times within an hour."
          description: "Each run's log ends with the reason. The kernel log shows processes that were killed for lack of memory."

      - alert: DisqueLinksCut
        expr: sum by (job, namespace, service, cluster, env, instance, reason) (increase(disque_cluster_links_cut_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} closed cluster bus links: {{ $labels.reason }}."
          description: "The log names the peers. Usually another program connects to the bus port, or a peer has stopped reading."

      - alert: DisqueCertificateExpiresSoon
        expr: disque_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400 >= 86400
        labels: { severity: warning }
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "Renew it, or its issuer's certificate. The server reloads changed files. For short-lived certificates, lower this threshold."

      - alert: DisqueCertificateExpiring
        expr: disque_tls_certificate_expiry_timestamp_seconds - time() < 86400
        labels: { severity: critical }
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} has expired or expires within a day."
          description: "Clients and other nodes refuse an expired certificate. If you have replaced the files, the log says why they were not loaded."
