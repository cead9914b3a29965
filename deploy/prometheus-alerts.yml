# Alert rules for the metrics of a gateway. Name this file under `rule_files`, and call the scrape job
# `remuda`. Several gateways of one cluster give the same figures, so each rule takes their maximum.
groups:
  - name: remuda
    rules:
      - alert: RemudaNotScraped
        expr: absent(up{job="remuda"} == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No gateway gives metrics. It may be down, or its token may have ended.
      - alert: RemudaUnreachable
        expr: max by (job) (remuda_reachable) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No master answers the gateway.
      - alert: RemudaTierDown
        expr: max by (job, tier) (remuda_health{state="down"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The tier {{ $labels.tier }} does not work. See: remuda health"
      - alert: RemudaTierDegraded
        expr: max by (job, tier) (remuda_health{state="degraded"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The tier {{ $labels.tier }} needs attention. See: remuda health"
      - alert: RemudaNodeSilent
        expr: max by (job, tier) (remuda_nodes{state="silent"}) > 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} nodes of the tier {{ $labels.tier }} do not answer. See: remuda nodes"
      - alert: RemudaWarnings
        expr: max by (job) (remuda_warnings) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A disk is filling up, or deletion is paused. See: remuda health"
      - alert: RemudaBlocksLacking
        expr: max by (job, name) (remuda_storage_lacking_blocks) > 0
        for: 1h
        labels: { severity: critical }
        annotations:
          summary: "Blocks of {{ $labels.name }} have too few replicas. See: remuda ring lacking"
      - alert: RemudaDataMissing
        expr: max by (job, state) (remuda_data_findings{state=~"lost|away"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Data of {{ $value }} names and jobs is {{ $labels.state }}. See: remuda check"
      - alert: RemudaLeaderUnsteady
        expr: max by (job) (changes(remuda_master_term[30m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "The masters keep electing. See: remuda events --kind takeover"
      - alert: RemudaWorkStalled
        expr: >-
          max by (job) (remuda_tasks{state="queued"}) > 0
          and max by (job) (remuda_tasks{state="running"}) == 0
          and max by (job) (rate(remuda_tasks_ended_total[5m])) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Tasks wait, and none runs. See: remuda explain JOB"
