# tests/deployment/chart runs this with the rules of the release disque in the namespace jobs.
rule_files: [rules.yml]
tests:
  - name: a release alerts only for its own pods
    interval: 1m
    input_series:
      - { series: 'disque_build_info{namespace="jobs",service="disque"}', values: 1x5 }
      - { series: 'up{job="disque",namespace="jobs",service="disque"}', values: 0x5 }
      - { series: 'up{job="disque",namespace="staging",service="disque"}', values: 0x5 }
      - { series: 'disque_aof_write_failing{namespace="jobs",service="disque"}', values: 1x5 }
      - { series: 'disque_aof_write_failing{namespace="jobs",service="other-disque"}', values: 1x5 }
    promql_expr_test:
      - expr: count by (namespace, service) (ALERTS)
        eval_time: 5m
        exp_samples: [{ labels: '{namespace="jobs",service="disque"}', value: 2 }]

  - name: a release alerts for the workers in its namespace
    interval: 1m
    input_series:
      - { series: 'disque_build_info{namespace="jobs",service="disque"}', values: 1x5 }
      - { series: 'disque_worker_outbox_oldest_row_age_seconds{namespace="jobs",service="shop"}', values: 90x5 }
      - { series: 'disque_worker_outbox_oldest_row_age_seconds{namespace="staging",service="shop"}', values: 90x5 }
    promql_expr_test:
      - expr: count by (namespace, service) (ALERTS)
        eval_time: 5m
        exp_samples: [{ labels: '{namespace="jobs",service="shop"}', value: 1 }]
