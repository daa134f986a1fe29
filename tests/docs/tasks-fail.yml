# The rule of docs/partitions/monitoring.md, for the cases in alert-cases.yml. A test compares it with that page.
groups:
  - name: gateway
    rules:
      - alert: TasksFail
        expr: |
          sum by (namespace, group, instance) (n_and_i_failing_tasks{group="gateway"})
            / sum by (namespace, group, instance) (n_and_i_tasks{group="gateway"}) > 0.2
          or sum by (namespace, group, instance) (
            increase(n_and_i_job_loads_total{group="gateway", outcome="failed"}[10m])) > 0
        for: 5m
        labels: { severity: warn }
        annotations: { summary: "On {{ $labels.instance }}, many tasks keep failing, or a load has failed" }
