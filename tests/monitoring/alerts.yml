# promtool test rules tests/monitoring/alerts.yml
#
# Each case checks the complete set of firing alerts.
rule_files: [../../utils/monitoring/alerts.yml]
evaluation_interval: 1m

tests:
  - name: backlog alerts fire for a stalled queue, and not for dead-letter queues
    interval: 1m
    input_series:
      - &scraped { series: disque_build_info, values: 1x90 }
      - { series: 'disque_queue_jobs{queue="mail"}', values: 1x90 }
      - { series: 'disque_queue_jobs_out_total{queue="mail"}', values: 7x90 }
      - { series: 'disque_queue_paused{queue="mail",direction="out"}', values: 0x90 }
      - { series: 'disque_queue_oldest_job_age_seconds{queue="mail"}', values: 0+60x90 }
      - { series: 'disque_queue_jobs{queue="mail.dead"}', values: 1x90 }
      - { series: 'disque_queue_jobs_out_total{queue="mail.dead"}', values: 0x90 }
      - { series: 'disque_queue_paused{queue="mail.dead",direction="out"}', values: 0x90 }
      - { series: 'disque_queue_oldest_job_age_seconds{queue="mail.dead"}', values: 0+60x90 }
      - { series: 'disque_queue_jobs{queue="failed"}', values: 1x90 }
      - { series: 'disque_queue_jobs_out_total{queue="failed"}', values: 0x90 }
      - { series: 'disque_queue_paused{queue="failed",direction="out"}', values: 0x90 }
      - { series: 'disque_queue_oldest_job_age_seconds{queue="failed"}', values: 0+60x90 }
      - { series: 'disque_dead_letter_queue{queue="failed"}', values: 1x90 }
    promql_expr_test:
      - expr: &firing count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="DisqueQueueStands",queue="mail"}', value: 1 }
          - { labels: '{alertname="DisqueQueueLate",queue="mail"}', value: 1 }

  - name: a failing schedule fires for an hour, and a refused one while it is refused
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_schedule_last_dead_letter_timestamp_seconds{instance="a",schedule="nightly"}', values: _x10 600x80 }
      - { series: 'disque_schedule_refused{instance="a",schedule="hourly"}', values: _x10 1x20 stale }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DisqueScheduleFailing"}', value: 1 }
          - { labels: '{alertname="DisqueScheduleRefused"}', value: 1 }
      - { expr: *firing, eval_time: 75m, exp_samples: [] }

  - name: missing replicas are summed over the nodes, and a removed node is named
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_jobs_under_replicated{instance="a"}', values: 0x90 }
      - { series: 'disque_jobs_under_replicated{instance="b"}', values: 5x90 }
      - { series: 'disque_condition{instance="a",code="removed"}', values: 0x90 }
      - { series: 'disque_condition{instance="c",code="removed"}', values: 1x90 }
      - { series: 'disque_condition{instance="b",code="disk-stalled"}', values: 1x90 }
      - { series: 'disque_condition{instance="a",code="peer-lagging"}', values: 1x90 }
      - { series: 'disque_condition{instance="b",code="peer-lagging"}', values: 0x78 1 0x11 }
      - { series: 'disque_condition{instance="a",code="peer-unstable"}', values: 0x77 1 0x12 }
    promql_expr_test:
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="DisqueJobsUnderReplicated"}', value: 1 }
          - { labels: '{alertname="DisqueNodeRemoved"}', value: 1 }
          - { labels: '{alertname="DisqueDiskStalled"}', value: 1 }
          - { labels: '{alertname="DisquePeerLagging"}', value: 1 }
          - { labels: '{alertname="DisquePeerUnstable"}', value: 1 }

  - name: conditions without a metric of their own fire, and a failing AOF fires once
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_condition{instance="a",code="aof-damaged"}', values: 1x20 }
      - { series: 'disque_condition{instance="a",code="clock-skew"}', values: 1x20 }
      - { series: 'disque_condition{instance="b",code="clock-skew"}', values: 0x12 1x8 }
      - { series: 'disque_condition{instance="a",code="duplicate-id"}', values: 1x20 }
      - { series: 'disque_condition{instance="a",code="not-joined"}', values: 1x20 }
      - { series: 'disque_condition{instance="a",code="not-ready"}', values: 1x20 }
      - { series: 'disque_condition{instance="a",code="disk-failing"}', values: 1x20 }
      - { series: 'disque_aof_write_failing{instance="a"}', values: 0x20 }
      - { series: 'disque_condition{instance="b",code="disk-failing"}', values: 1x20 }
      - { series: 'disque_aof_write_failing{instance="b"}', values: 1x20 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="DisqueAofDamaged",instance="a"}', value: 1 }
          - { labels: '{alertname="DisqueClockSkew",instance="a"}', value: 1 }
          - { labels: '{alertname="DisqueDuplicateId",instance="a"}', value: 1 }
          - { labels: '{alertname="DisqueNodeNotJoined",instance="a"}', value: 1 }
          - { labels: '{alertname="DisqueNodeNotReady",instance="a"}', value: 1 }
          - { labels: '{alertname="DisqueNodeTableFailing",instance="a"}', value: 1 }
          - { labels: '{alertname="DisqueAofFailing",instance="b"}', value: 1 }

  - name: the records of a healthy Celery are no backlog
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_queue_jobs{queue="celery.results"}', values: 0+100x90 }
      - { series: 'disque_queue_oldest_job_age_seconds{queue="celery.results"}', values: 0+60x90 }
      - { series: 'disque_queue_jobs_out_total{queue="celery.results"}', values: 0x90 }
      - { series: 'disque_queue_paused{queue="celery.results",direction="out"}', values: 0x90 }
      - { series: 'disque_queue_jobs{queue="shop:kombu.bindings/celery.pidbox"}', values: 2x90 }
      - { series: 'disque_queue_jobs_out_total{queue="shop:kombu.bindings/celery.pidbox"}', values: 0x90 }
      - { series: 'disque_queue_paused{queue="shop:kombu.bindings/celery.pidbox",direction="out"}', values: 0x90 }
    promql_expr_test:
      - expr: *firing
        eval_time: 80m
        exp_samples: []

  - name: a paused queue is not stalled, and a busy one can still grow
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_queue_jobs{queue="paused"}', values: 5x90 }
      - { series: 'disque_queue_jobs_out_total{queue="paused"}', values: 0x90 }
      - { series: 'disque_queue_paused{queue="paused",direction="out"}', values: 1x90 }
      - { series: 'disque_queue_jobs{queue="busy"}', values: 0+100x90 }
      - { series: 'disque_queue_jobs_out_total{queue="busy"}', values: 0+50x90 }
      - { series: 'disque_queue_paused{queue="busy",direction="out"}', values: 0x90 }
    promql_expr_test:
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="DisqueQueuePaused",queue="paused"}', value: 1 }
          - { labels: '{alertname="DisqueQueueGrows",queue="busy"}', value: 1 }

  - name: the pause of a prefix fires only under the name that PAUSE understands
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_queue_paused{queue="sync/*",direction="out"}', values: 1x90 }
      - { series: 'disque_queue_paused{queue="sync/*.dead",direction="out"}', values: 1x90 }
      - { series: 'disque_queue_paused{queue="mail.dead",direction="out"}', values: 1x90 }
    promql_expr_test:
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="DisqueQueuePaused",queue="sync/*"}', value: 1 }
          - { labels: '{alertname="DisqueQueuePaused",queue="mail.dead"}', value: 1 }

  - name: a queue is failing by its share of failed deliveries on all nodes, unless they are very few
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_queue_jobs_delivered_total{instance="a",queue="failing"}', values: 0+100x60 }
      - { series: 'disque_queue_deliveries_failed_total{instance="b",queue="failing",reason="nacked"}', values: 0+6x60 }
      - { series: 'disque_queue_deliveries_failed_total{instance="a",queue="failing",reason="timed-out"}', values: 0+6x60 }
      - { series: 'disque_queue_jobs_delivered_total{instance="a",queue="healthy"}', values: 0+100x60 }
      - { series: 'disque_queue_deliveries_failed_total{instance="a",queue="healthy",reason="nacked"}', values: 0+9x60 }
      - { series: 'disque_queue_jobs_delivered_total{instance="a",queue="rare"}', values: 0x20 1x40 }
      - { series: 'disque_queue_deliveries_failed_total{instance="a",queue="rare",reason="nacked"}', values: 0x20 1x40 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="DisqueJobsFailing",queue="failing"}', value: 1 }

  - name: dead letters are noticed however their series begins, and the alert ends
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_queue_jobs_ended_total{instance="a",queue="rises",reason="dead"}', values: 0x29 1x40 }
      - { series: 'disque_queue_jobs_ended_total{instance="a",queue="starts-at-1",reason="dead"}', values: _x30 1x40 }
      - { series: 'disque_queue_jobs_ended_total{instance="a",queue="returns-at-1",reason="dead"}', values: 1x22 stale _x6 1x40 }
      - { series: 'disque_queue_jobs_ended_total{instance="a",queue="old",reason="dead"}', values: 4x70 }
      - { series: 'disque_jobs_ended_total{instance="a",reason="dead"}', values: 5x29 8x40 }
      - { series: 'disque_queue_jobs_ended_total{instance="b",queue="new-node",reason="dead"}', values: _x30 1x40 }
      - { series: 'disque_jobs_ended_total{instance="b",reason="dead"}', values: _x30 1x40 }
      - { series: 'disque_uptime_seconds{instance="b"}', values: _x30 10+60x40 }
    promql_expr_test:
      - { expr: *firing, eval_time: 29m, exp_samples: [] }
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="DisqueDeadLetters",queue="rises"}', value: 1 }
          - { labels: '{alertname="DisqueDeadLetters",queue="starts-at-1"}', value: 1 }
          - { labels: '{alertname="DisqueDeadLetters",queue="returns-at-1"}', value: 1 }
          - { labels: '{alertname="DisqueDeadLetters",queue="new-node"}', value: 1 }
      - { expr: *firing, eval_time: 50m, exp_samples: [] }

  - name: failed scrapes do not turn old dead letters into new ones
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_queue_jobs_ended_total{instance="a",queue="old",reason="dead"}', values: 4x22 stale _x6 4x40 }
      - { series: 'disque_jobs_ended_total{instance="a",reason="dead"}', values: 4x22 stale _x6 4x40 }
      - { series: 'disque_uptime_seconds{instance="a"}', values: 90000+60x70 }
    promql_expr_test:
      - { expr: *firing, eval_time: 35m, exp_samples: [] }

  - name: certificates warn two weeks before they expire, and become critical on the last day
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_tls_certificate_expiry_timestamp_seconds{instance="in-30-days"}', values: 2592000x10 }
      - { series: 'disque_tls_certificate_expiry_timestamp_seconds{instance="in-7-days"}', values: 604800x10 }
      - { series: 'disque_tls_certificate_expiry_timestamp_seconds{instance="in-1-hour"}', values: 3600x10 }
      - { series: 'disque_tls_certificate_expiry_timestamp_seconds{instance="expired"}', values: 60x10 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="DisqueCertificateExpiresSoon",instance="in-7-days"}', value: 1 }
          - { labels: '{alertname="DisqueCertificateExpiring",instance="in-1-hour"}', value: 1 }
          - { labels: '{alertname="DisqueCertificateExpiring",instance="expired"}', value: 1 }

  - name: a disk warns below twice its reserve, and is critical at the reserve
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_aof_disk_free_bytes{instance="ample"}', values: 200x20 }
      - { series: 'disque_aof_disk_reserve_bytes{instance="ample"}', values: 100x20 }
      - { series: 'disque_aof_disk_low{instance="ample"}', values: 0x20 }
      - { series: 'disque_aof_disk_free_bytes{instance="near"}', values: 199x20 }
      - { series: 'disque_aof_disk_reserve_bytes{instance="near"}', values: 100x20 }
      - { series: 'disque_aof_disk_low{instance="near"}', values: 0x20 }
      - { series: 'disque_aof_disk_free_bytes{instance="low"}', values: 99x20 }
      - { series: 'disque_aof_disk_reserve_bytes{instance="low"}', values: 100x20 }
      - { series: 'disque_aof_disk_low{instance="low"}', values: 1x20 }
      - { series: 'disque_aof_disk_free_bytes{instance="no-aof"}', values: 0x20 }
      - { series: 'disque_aof_disk_reserve_bytes{instance="no-aof"}', values: 0x20 }
      - { series: 'disque_aof_disk_low{instance="no-aof"}', values: 0x20 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="DisqueDiskNearReserve",instance="near"}', value: 1 }
          - { labels: '{alertname="DisqueDiskLow",instance="low"}', value: 1 }

  - name: node alerts are silent at first, and fire when everything fails after 20 minutes
    interval: 1m
    input_series:
      - *scraped
      - { series: 'up{job="disque",instance="a"}', values: 1x20 0x40 }
      - { series: 'disque_aof_write_failing{instance="a"}', values: 0x20 1x40 }
      - { series: 'disque_aof_rewrite_failed{instance="a"}', values: 0x20 1x40 }
      - { series: 'disque_cluster_nodes{instance="a",state="failing"}', values: 0x20 1x40 }
      - { series: 'disque_cluster_nodes{instance="a",state="suspected"}', values: 0x20 1x40 }
      - { series: 'disque_cluster_size{instance="a"}', values: 3x60 }
      - { series: 'disque_cluster_reachable_nodes{instance="a"}', values: 2x20 0x40 }
      - { series: 'disque_memory_max_bytes{instance="a"}', values: 100x60 }
      - { series: 'disque_memory_used_bytes{instance="a"}', values: 70x20 96x40 }
      - { series: 'disque_memory_max_bytes{instance="unlimited"}', values: 0x60 }
      - { series: 'disque_memory_used_bytes{instance="unlimited"}', values: 500x60 }
      - { series: 'disque_connections_rejected_total{instance="a"}', values: 0x20 1+1x40 }
      - { series: 'disque_spill_max_bytes{instance="a"}', values: 100x60 }
      - { series: 'disque_spill_disk_bytes{instance="a"}', values: 50x20 90x40 }
      - { series: 'disque_spill_blocked{instance="a"}', values: 0x20 1x40 }
      - { series: 'disque_spill_corrupt_bodies_total{instance="a"}', values: 0x50 1x10 }
      - { series: 'process_max_fds{job="disque",instance="a"}', values: 100x60 }
      - { series: 'process_open_fds{job="disque",instance="a"}', values: 50x20 95x40 }
      - { series: 'disque_loop_turn_seconds_bucket{instance="a",le="0.01"}', values: 0+100x20 2000x40 }
      - { series: 'disque_loop_turn_seconds_bucket{instance="a",le="1"}', values: 0+100x60 }
      - { series: 'disque_loop_turn_seconds_bucket{instance="a",le="+Inf"}', values: 0+100x60 }
      - { series: 'process_start_time_seconds{job="disque",instance="a"}', values: 0x20 1+1x40 }
      - { series: 'disque_cluster_links_cut_total{instance="a",reason="garbage"}', values: 0x20 1+1x40 }
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [] }
      - expr: *firing
        eval_time: 58m
        exp_samples:
          - { labels: '{alertname="DisqueDown"}', value: 1 }
          - { labels: '{alertname="DisqueAofFailing"}', value: 1 }
          - { labels: '{alertname="DisqueAofRewriteFailed"}', value: 1 }
          - { labels: '{alertname="DisqueSpillNearLimit"}', value: 1 }
          - { labels: '{alertname="DisqueSpillBlocked"}', value: 1 }
          - { labels: '{alertname="DisqueSpillDamaged"}', value: 1 }
          - { labels: '{alertname="DisqueNodeFailing"}', value: 1 }
          - { labels: '{alertname="DisqueNodeSuspected"}', value: 1 }
          - { labels: '{alertname="DisqueTooFewNodesForCopies"}', value: 1 }
          - { labels: '{alertname="DisqueMemoryHigh"}', value: 1 }
          - { labels: '{alertname="DisqueMemoryCritical"}', value: 1 }
          - { labels: '{alertname="DisqueConnectionsRejected"}', value: 1 }
          - { labels: '{alertname="DisqueDescriptorsShort"}', value: 1 }
          - { labels: '{alertname="DisqueSlow"}', value: 1 }
          - { labels: '{alertname="DisqueRestarts"}', value: 1 }
          - { labels: '{alertname="DisqueLinksCut"}', value: 1 }

  - name: a cluster whose pods have all vanished fires, and one whose pods are replaced does not
    interval: 1m
    input_series:
      - { series: 'disque_build_info{job="disque",namespace="production",instance="a"}', values: 1x10 stale }
      - { series: 'disque_build_info{job="disque",namespace="production",instance="b"}', values: 1x20 stale }
      - { series: 'disque_build_info{job="disque",namespace="staging",instance="a"}', values: 1x10 stale }
      - { series: 'disque_build_info{job="disque",namespace="staging",instance="b"}', values: _x12 1x50 }
    promql_expr_test:
      - expr: &by_namespace count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: *by_namespace
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="DisqueClusterDown",namespace="production"}', value: 1 }

  - name: no metrics at all are an outage
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="DisqueClusterDown"}', value: 1 }

  - name: a working cluster hides no trouble of a queue with the same name in another, and a cluster fires once
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_queue_jobs{namespace="production",queue="mail"}', values: 9x40 }
      - { series: 'disque_queue_jobs_out_total{namespace="production",queue="mail"}', values: 7x40 }
      - { series: 'disque_queue_paused{namespace="production",queue="mail",direction="out"}', values: 0x40 }
      - { series: 'disque_queue_jobs{namespace="staging",queue="mail"}', values: 1x40 }
      - { series: 'disque_queue_jobs_out_total{namespace="staging",queue="mail"}', values: 0+900x40 }
      - { series: 'disque_queue_paused{namespace="staging",queue="mail",direction="out"}', values: 0x40 }
      - { series: 'disque_queue_jobs_delivered_total{namespace="production",queue="sms"}', values: 0+10x40 }
      - { series: 'disque_queue_deliveries_failed_total{namespace="production",queue="sms"}', values: 0+10x40 }
      - { series: 'disque_queue_jobs_delivered_total{namespace="staging",queue="sms"}', values: 0+900x40 }
      - { series: 'disque_queue_oldest_job_age_seconds{namespace="production",queue="failed"}', values: 9000x40 }
      - { series: 'disque_dead_letter_queue{namespace="staging",queue="failed"}', values: 1x40 }
      - { series: 'disque_cluster_nodes{namespace="production",instance="a",pod="a",state="failing"}', values: 1x40 }
      - { series: 'disque_cluster_nodes{namespace="production",instance="b",pod="b",state="failing"}', values: 1x40 }
    promql_expr_test:
      - expr: *by_namespace
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="DisqueQueueStands",namespace="production"}', value: 1 }
          - { labels: '{alertname="DisqueJobsFailing",namespace="production"}', value: 1 }
          - { labels: '{alertname="DisqueQueueLate",namespace="production"}', value: 1 }
          - { labels: '{alertname="DisqueNodeFailing",namespace="production"}', value: 1 }

  - name: two dead nodes of three are an outage, and no partial partition
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_cluster_size{instance="a"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="good"}', values: 1x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="suspected"}', values: 2x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="failing"}', values: 0x10 }
      - { series: 'disque_cluster_reachable_nodes{instance="a"}', values: 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="DisqueNodeFailing"}', value: 1 }
          - { labels: '{alertname="DisqueTooFewNodesForCopies"}', value: 1 }

  - name: a node that dies after the majority is gone counts too
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_cluster_size{instance="a"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="good"}', values: 1x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="suspected"}', values: 1x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="failing"}', values: 1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="DisqueNodeFailing"}', value: 1 }
    alert_rule_test:
      - alertname: DisqueNodeFailing
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: 2 nodes are down or cut off from the cluster.
              description: disque --cluster check names them. Remove a node that will not return with disque --cluster remove ID.

  - name: an outbox is stuck if a row is old or no worker can read the table
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_worker_outbox_oldest_row_age_seconds{job="refused"}', values: 0+60x10 }
      - { series: 'disque_worker_outbox_last_check_age_seconds{job="refused"}', values: 1x10 }
      - { series: 'disque_worker_outbox_last_check_age_seconds{job="missing"}', values: 0+60x10 }
      - { series: 'disque_worker_outbox_oldest_row_age_seconds{job="covered",instance="a"}', values: 0x10 }
      - { series: 'disque_worker_outbox_last_check_age_seconds{job="covered",instance="a"}', values: 1x10 }
      - { series: 'disque_worker_outbox_oldest_row_age_seconds{job="covered",instance="b"}', values: 0x10 }
      - { series: 'disque_worker_outbox_last_check_age_seconds{job="covered",instance="b"}', values: 0+60x10 }
      - { series: 'disque_worker_outbox_oldest_row_age_seconds{job="burst"}', values: 0x7 70 0x2 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="DisqueOutboxStuck",job="refused"}', value: 1 }
          - { labels: '{alertname="DisqueOutboxStuck",job="missing"}', value: 1 }

  - name: a broken link is a partial partition, and no outage
    interval: 1m
    input_series:
      - *scraped
      - { series: 'disque_cluster_size{instance="a"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="good"}', values: 2x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="suspected"}', values: 1x10 }
      - { series: 'disque_cluster_size{instance="b"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="b",state="good"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="b",state="suspected"}', values: 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="DisqueNodeSuspected"}', value: 1 }

  - name: the alerts about memory name the longest queues of their node
    interval: 1m
    input_series:
      - { series: 'disque_memory_used_bytes{instance="a"}', values: 99x15 }
      - { series: 'disque_memory_max_bytes{instance="a"}', values: 100x15 }
      - { series: 'disque_queue_jobs{instance="a",queue="mail"}', values: 7x15 }
      - { series: 'disque_queue_jobs{instance="a",queue="import.dead"}', values: 9000x15 }
      - { series: 'disque_queue_jobs{instance="a",queue="empty"}', values: 0x15 }
      - { series: 'disque_queue_jobs{instance="a",rest="true"}', values: 50x15 }
      - { series: 'disque_queue_jobs{instance="b",queue="elsewhere"}', values: 20000x15 }
    alert_rule_test:
      - eval_time: 12m
        alertname: DisqueMemoryHigh
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a uses 99% of maxmemory and accepts no new replicas.
              description: "Add workers or nodes, or raise maxmemory. The longest queues are: import.dead mail"
      - eval_time: 12m
        alertname: DisqueMemoryCritical
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: a uses 99% of maxmemory and refuses new jobs (OOM).
              description: >-
                CONFIG SET maxmemory helps at once if the machine has memory to spare. Then serve or purge the queues that
                grow. The longest queues are: import.dead mail
