# tests/monitoring/panels.py runs this.
rule_files: [rules.json]
evaluation_interval: 1m

tests:
  - name: three nodes vanish, one every ten minutes
    interval: 1m
    input_series:
      - { series: 'disque_build_info{instance="a"}', values: 1x29 stale }
      - { series: 'disque_build_info{instance="b"}', values: 1x19 stale }
      - { series: 'disque_build_info{instance="c"}', values: 1x9 stale }
      - { series: 'disque_cluster_size{instance="a"}', values: 3x29 stale }
      - { series: 'disque_cluster_nodes{instance="a",state="good"}', values: 3x9 2x9 1x9 stale }
      - { series: 'disque_cluster_nodes{instance="a",state="suspected"}', values: 0x19 1x9 stale }
      - { series: 'disque_cluster_nodes{instance="a",state="failing"}', values: 0x9 1x19 stale }
      - { series: 'disque_cluster_size{instance="b"}', values: 3x19 stale }
      - { series: 'disque_cluster_nodes{instance="b",state="good"}', values: 3x9 2x9 stale }
      - { series: 'disque_cluster_size{instance="c"}', values: 3x9 stale }
      - { series: 'disque_cluster_nodes{instance="c",state="good"}', values: 3x9 stale }
      - { series: 'disque_jobs{instance="a",state="queued"}', values: 5x29 stale }
      - { series: 'disque_jobs{instance="a",state="active"}', values: 2x29 stale }
      - { series: 'disque_jobs{instance="b",state="queued"}', values: 2x19 stale }
      - { series: 'disque_queue_jobs_delivered_total{instance="a"}', values: 0+120x29 stale }
      - { series: 'disque_queue_oldest_job_age_seconds{instance="a",queue="mail"}', values: 30x29 stale }
      - { series: 'disque_queue_oldest_job_age_seconds{instance="a",queue="mail.dead"}', values: 900x29 stale }
      - { series: 'disque_memory_used_bytes{instance="a"}', values: 50x29 stale }
      - { series: 'disque_memory_max_bytes{instance="a"}', values: 100x29 stale }
    promql_expr_test:
      - expr: panel
        eval_time: 5m
        exp_samples:
          - { labels: 'panel{title="Nodes scraped"}', value: 3 }
          - { labels: 'panel{title="Nodes down"}', value: 0 }
          - { labels: 'panel{title="Jobs in queues"}', value: 7 }
          - { labels: 'panel{title="Jobs delivered per second"}', value: 2 }
          - { labels: 'panel{title="Oldest waiting job"}', value: 30 }
          - { labels: 'panel{title="Most memory in use"}', value: 0.5 }
      - expr: panel{title="Nodes down"}
        eval_time: 15m
        exp_samples:
          - { labels: 'panel{title="Nodes down"}', value: 1 }
      - expr: panel
        eval_time: 25m
        exp_samples:
          - { labels: 'panel{title="Nodes scraped"}', value: 1 }
          - { labels: 'panel{title="Nodes down"}', value: 2 }
          - { labels: 'panel{title="Jobs in queues"}', value: 5 }
          - { labels: 'panel{title="Jobs delivered per second"}', value: 2 }
          - { labels: 'panel{title="Oldest waiting job"}', value: 30 }
          - { labels: 'panel{title="Most memory in use"}', value: 0.5 }
      - expr: panel
        eval_time: 35m
        exp_samples:
          - { labels: 'panel{title="Nodes scraped"}', value: 0 }
          - { labels: 'panel{title="Nodes down"}', value: 3 }

  - name: two nodes die together, so that no majority marks them as failed
    interval: 1m
    input_series:
      - { series: 'disque_cluster_size{instance="a"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="good"}', values: 1x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="suspected"}', values: 2x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="failing"}', values: 0x10 }
    promql_expr_test:
      - expr: panel{title="Nodes down"}
        eval_time: 5m
        exp_samples:
          - { labels: 'panel{title="Nodes down"}', value: 2 }

  - name: neither a node that is cut off nor one that is alone speaks for the cluster
    interval: 1m
    input_series:
      - { series: 'disque_cluster_size{instance="a"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="good"}', values: 2x10 }
      - { series: 'disque_cluster_nodes{instance="a",state="failing"}', values: 1x10 }
      - { series: 'disque_cluster_size{instance="b"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="b",state="good"}', values: 2x10 }
      - { series: 'disque_cluster_nodes{instance="b",state="failing"}', values: 1x10 }
      - { series: 'disque_cluster_size{instance="c"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{instance="c",state="good"}', values: 1x10 }
      - { series: 'disque_cluster_nodes{instance="c",state="suspected"}', values: 2x10 }
      - { series: 'disque_cluster_size{instance="d"}', values: 1x10 }
      - { series: 'disque_cluster_nodes{instance="d",state="good"}', values: 1x10 }
    promql_expr_test:
      - expr: panel{title="Nodes down"}
        eval_time: 5m
        exp_samples:
          - { labels: 'panel{title="Nodes down"}', value: 1 }

  - name: a removed node does not count, also in a later outage
    interval: 1m
    input_series:
      - { series: 'disque_cluster_size{instance="a"}', values: 4x9 3x9 stale }
      - { series: 'disque_cluster_nodes{instance="a",state="good"}', values: 4x9 3x9 stale }
      - { series: 'disque_cluster_size{instance="d"}', values: 4x9 stale }
      - { series: 'disque_cluster_nodes{instance="d",state="good"}', values: 4x9 stale }
    promql_expr_test:
      - expr: panel{title="Nodes down"}
        eval_time: 15m
        exp_samples:
          - { labels: 'panel{title="Nodes down"}', value: 0 }
      - expr: panel{title="Nodes down"}
        eval_time: 25m
        exp_samples:
          - { labels: 'panel{title="Nodes down"}', value: 3 }

  - name: the clusters add up
    interval: 1m
    input_series:
      - { series: 'disque_cluster_size{namespace="healthy"}', values: 5x10 }
      - { series: 'disque_cluster_nodes{namespace="healthy",state="good"}', values: 5x10 }
      - { series: 'disque_cluster_size{namespace="degraded"}', values: 3x10 }
      - { series: 'disque_cluster_nodes{namespace="degraded",state="good"}', values: 2x10 }
      - { series: 'disque_cluster_size{namespace="vanished"}', values: 3x2 stale }
      - { series: 'disque_cluster_nodes{namespace="vanished",state="good"}', values: 3x2 stale }
    promql_expr_test:
      - expr: panel{title="Nodes down"}
        eval_time: 5m
        exp_samples:
          - { labels: 'panel{title="Nodes down"}', value: 4 }
