# Unit tests of the rules: `promtool test rules deploy/monitoring/rules.test.yml`.
# Each check lists every alert that fires at its time, so it also shows that no other does.
rule_files: [recording.rules.yml, alerts.rules.yml]
evaluation_interval: 1m
group_eval_order:
  - portolan.recording
  - portolan.errors
  - portolan.latency
  - portolan.traffic
  - portolan.regions
  - portolan.budgets
  - portolan.predictions
  - portolan.certificates
  - portolan.nodes
  - portolan.content
tests:
  - name: clients' errors and a few failures of an idle model raise nothing
    interval: 1m
    input_series:
      - &alive {series: portolan_tasks, values: 1x240}
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0+600x60}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0x60}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="client"}', values: 0+6000x60}
      - {series: 'portolan_calls_total{region="eu", model="idle", outcome="complete"}', values: 0x60}
      - {series: 'portolan_call_errors_total{region="eu", model="idle", cause="service"}', values: 0x10 0+1x2 2x50}
    promql_expr_test:
      - eval_time: 15m
        expr: &firing count without (alertstate, severity, signal, scope, case, job) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 50m
        expr: *firing
        exp_samples: []

  - name: two failures in an idle mesh do not burn the error budget
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0+1x40}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0x5 2x35}
    promql_expr_test:
      - eval_time: 9m
        expr: *firing
        exp_samples: []
      - eval_time: 30m
        expr: *firing
        exp_samples: []

  - name: an error share of 19 % burns the error budget, but is below the first threshold
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0+81x20}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0+19x20}
    promql_expr_test:
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanErrorBudgetBurnFast"}', value: 1}

  - name: an error share of 25 % warns for its model and its region
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0+75x20}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0+25x20}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanErrorShareHigh", model="m"}', value: 1}
          - {labels: '{alertname="PortolanErrorShareHigh", region="eu"}', value: 1}
          - {labels: '{alertname="PortolanErrorBudgetBurnFast"}', value: 1}
    alert_rule_test:
      - eval_time: 10m
        alertname: PortolanErrorShareHigh
        exp_alerts:
          - exp_labels: {severity: warning, signal: errors, scope: model, model: m}
            exp_annotations: {summary: 25% of requests fail at model m, runbook: 'docs/operate/monitoring.md#portolanerrorsharehigh'}
          - exp_labels: {severity: warning, signal: errors, scope: region, region: eu}
            exp_annotations: {summary: 25% of requests fail at region eu, runbook: 'docs/operate/monitoring.md#portolanerrorsharehigh'}

  - name: an error share of 60 % is critical, and resolves five minutes after the errors end
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0+40x10 500+100x20}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0+60x10 600x20}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanErrorShareHigh", model="m"}', value: 1}
          - {labels: '{alertname="PortolanErrorShareHigh", region="eu"}', value: 1}
          - {labels: '{alertname="PortolanErrorShareCritical", model="m"}', value: 1}
          - {labels: '{alertname="PortolanErrorShareCritical", region="eu"}', value: 1}
          - {labels: '{alertname="PortolanErrorBudgetBurnFast"}', value: 1}
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanErrorBudgetBurnSlow"}', value: 1}

  - name: an error share of 1 % burns the error budget slowly
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0+990x40}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0+10x40}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanErrorBudgetBurnSlow"}', value: 1}

  - name: a rising error share is predicted before it reaches 20 %
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0 990 1970 2940 3900 4850 5790 6720 7640 8550 9450 10340 11220 12090 12950 13800 14640 15470 16290 17100}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0 10 30 60 100 150 210 280 360 450 550 660 780 910 1050 1200 1360 1530 1710 1900}
    promql_expr_test:
      - eval_time: 19m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanErrorShareRising", model="m"}', value: 1}
          - {labels: '{alertname="PortolanErrorShareRising", region="eu"}', value: 1}
          - {labels: '{alertname="PortolanErrorBudgetBurnFast"}', value: 1}
          - {labels: '{alertname="PortolanErrorBudgetBurnSlow"}', value: 1}

  - name: a provider is blamed for its own errors only
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_provider_attempts_total{provider="a", result="ok"}', values: 0+70x30}
      - {series: 'portolan_provider_attempts_total{provider="a", result="upstream_timeout"}', values: 0+30x30}
      - {series: 'portolan_provider_attempts_total{provider="b", result="ok"}', values: 0+10x30}
      - {series: 'portolan_provider_attempts_total{provider="b", result="invalid_request"}', values: 0+90x30}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanProviderFailing", provider="a"}', value: 1}

  - name: a provider key is out only if no node uses it
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_provider_key_serving{provider="a", key="k1", instance="c1"}', values: 0x30}
      - {series: 'portolan_provider_key_serving{provider="a", key="k1", instance="c2"}', values: 0x30}
      - {series: 'portolan_provider_key_serving{provider="a", key="k2", instance="c1"}', values: 0x30}
      - {series: 'portolan_provider_key_serving{provider="a", key="k2", instance="c2"}', values: 1x30}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanProviderKeyOut", provider="a", key="k1"}', value: 1}

  - name: a model is slow compared with its own past
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_first_byte_seconds_bucket{model="m", le="0.4"}', values: 0+60x90 5400x30}
      - {series: 'portolan_first_byte_seconds_bucket{model="m", le="6.4"}', values: 0+60x120}
      - {series: 'portolan_first_byte_seconds_bucket{model="m", le="+Inf"}', values: 0+60x120}
      - {series: 'portolan_first_byte_seconds_count{model="m"}', values: 0+60x120}
      - {series: 'portolan_first_byte_seconds_bucket{model="slow", le="0.4"}', values: 0x120}
      - {series: 'portolan_first_byte_seconds_bucket{model="slow", le="6.4"}', values: 0+60x120}
      - {series: 'portolan_first_byte_seconds_bucket{model="slow", le="+Inf"}', values: 0+60x120}
      - {series: 'portolan_first_byte_seconds_count{model="slow"}', values: 0+60x120}
    promql_expr_test:
      - eval_time: 90m
        expr: *firing
        exp_samples: []
      - eval_time: 115m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanFirstByteSlow", model="m"}', value: 1}

  - name: a rising time to first byte is predicted
    interval: 1m
    input_series:
      - *alive
      - {series: 'model:portolan_first_byte_seconds:p95_5m{model="m"}', values: 0.5+0.05x30}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []
      - eval_time: 22m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanFirstByteRising", model="m"}', value: 1}

  - name: a long queue wait counts for interactive requests only
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_queue_wait_seconds_bucket{region="eu", queue="server", priority="interactive", le="6.4"}', values: 0x30}
      - {series: 'portolan_queue_wait_seconds_bucket{region="eu", queue="server", priority="interactive", le="12.8"}', values: 0+60x30}
      - {series: 'portolan_queue_wait_seconds_bucket{region="eu", queue="server", priority="interactive", le="+Inf"}', values: 0+60x30}
      - {series: 'portolan_queue_wait_seconds_bucket{region="us", queue="server", priority="batch", le="6.4"}', values: 0x30}
      - {series: 'portolan_queue_wait_seconds_bucket{region="us", queue="server", priority="batch", le="12.8"}', values: 0+60x30}
      - {series: 'portolan_queue_wait_seconds_bucket{region="us", queue="server", priority="batch", le="+Inf"}', values: 0+60x30}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanQueueWaitHigh", region="eu"}', value: 1}

  - name: a model is overloaded, an edge withdraws, and a tenant exceeds its own limit
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_queue_shed_total{region="eu", queue="server"}', values: 0+60x30}
      - {series: 'portolan_queue_shed_total{region="us", queue="limit"}', values: 0+60x30}
      - {series: 'portolan_edge_withdrawn{region="eu"}', values: 1x30}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanShedding", region="eu", queue="server"}', value: 1}
          - {labels: '{alertname="PortolanEdgeWithdrawn", region="eu"}', value: 1}

  - name: traffic drops
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0+600x90 54060+60x30}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0x120}
    promql_expr_test:
      - eval_time: 90m
        expr: *firing
        exp_samples: []
      - eval_time: 110m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanTrafficDropped"}', value: 1}

  - name: traffic surges
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_calls_total{region="eu", model="m", outcome="complete"}', values: 0+600x90 60000+6000x30}
      - {series: 'portolan_call_errors_total{region="eu", model="m", cause="service"}', values: 0x120}
    promql_expr_test:
      - eval_time: 90m
        expr: *firing
        exp_samples: []
      - eval_time: 105m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanTrafficSurge"}', value: 1}

  - name: a region is down by the leader's view
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_raft_is_leader{instance="c1"}', values: 1x240}
      - {series: 'portolan_raft_is_leader{instance="c2"}', values: 0x30}
      - {series: 'portolan_region_down{instance="c1", site="ap"}', values: 0x5 1x5 0x10}
      - {series: 'portolan_region_down{instance="c2", site="eu"}', values: 1x30}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples: []
      - eval_time: 7m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanRegionDown", site="ap"}', value: 1}
      - eval_time: 13m
        expr: *firing
        exp_samples: []

  - name: one node is down, then its whole region; other programs' targets do not count
    interval: 1m
    input_series:
      - *alive
      - {series: 'up{instance="e1", region="eu"}', values: 1x5 0x30}
      - {series: 'portolan_tasks{instance="e1", region="eu"}', values: 1x5 stale}
      - {series: 'up{instance="e2", region="eu"}', values: 1x15 0x30}
      - {series: 'portolan_tasks{instance="e2", region="eu"}', values: 1x15 stale}
      - {series: 'up{instance="db", region="us"}', values: 0x30}
    promql_expr_test:
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanNodeDown", instance="e1", region="eu"}', value: 1}
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanNodeDown", instance="e1", region="eu"}', value: 1}
          - {labels: '{alertname="PortolanNodeDown", instance="e2", region="eu"}', value: 1}
          - {labels: '{alertname="PortolanRegionUnreachable", region="eu"}', value: 1}

  - name: headroom is short after a loss, shrinks, and runs out
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_raft_is_leader{instance="c1"}', values: 1x240}
      - {series: 'portolan_headroom_tokens_per_second{instance="c1", model="m", case="now"}', values: 1000-20x70}
      - {series: 'portolan_headroom_tokens_per_second{instance="c1", model="m", case="after_loss"}', values: -100x70}
      - {series: 'portolan_headroom_tokens_per_second{instance="c1", model="fine", case="now"}', values: 1000x70}
      - {series: 'portolan_headroom_tokens_per_second{instance="c1", model="fine", case="after_loss"}', values: 500x70}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples: []
      - eval_time: 40m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanHeadroomLow", model="m"}', value: 1}
          - {labels: '{alertname="PortolanCapacityWillRunOut", model="m"}', value: 1}
      - eval_time: 60m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanHeadroomLow", model="m"}', value: 1}
          - {labels: '{alertname="PortolanCapacityDeficit", model="m"}', value: 1}

  - name: GPU memory fills
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_replica_memory_ratio{region="eu", model="m"}', values: 0.5+0.01x49 0.99x30}
      - {series: 'portolan_replica_memory_ratio{region="eu", model="steady"}', values: 0.9x80}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples: []
      - eval_time: 40m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanGpuMemoryWillFill", region="eu", model="m"}', value: 1}
      - eval_time: 60m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanGpuMemoryHigh", region="eu", model="m"}', value: 1}

  - name: a rollout is aborted and a model stays latched
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_rollout_aborts_total', values: 0x5 1x60}
      - {series: 'portolan_site_models{site="eu", status="latched"}', values: 1x60}
      - {series: 'portolan_site_models{site="us", status="up"}', values: 1x60}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanRolloutAborted"}', value: 1}
      - eval_time: 40m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanModelLatched", site="eu"}', value: 1}

  - name: a budget is predicted to run out, is nearly used, and is used up
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_raft_is_leader{instance="c1"}', values: 1x240}
      - {series: 'portolan_budget_limit{instance="c1", budget="day"}', values: 1000x240}
      - {series: 'portolan_budget_spent{instance="c1", budget="day"}', values: 0+5x200 1000x40}
      - {series: 'portolan_budget_window_end_timestamp_seconds{instance="c1", budget="day"}', values: 86400x240}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []
      - eval_time: 60m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanBudgetWillRunOut", budget="day"}', value: 1}
      - eval_time: 190m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanBudgetWillRunOut", budget="day"}', value: 1}
          - {labels: '{alertname="PortolanBudgetNearlyUsed", budget="day"}', value: 1}
      - eval_time: 220m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanBudgetNearlyUsed", budget="day"}', value: 1}
          - {labels: '{alertname="PortolanBudgetExhausted", budget="day"}', value: 1}

  - name: reserved credit is reported above a twentieth of the limit
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_raft_is_leader{instance="c1"}', values: 1x100}
      - {series: 'portolan_budget_limit{instance="c1", budget="day"}', values: 1000x100}
      - {series: 'portolan_budget_stranded{instance="c1", budget="day"}', values: 40x50 60x50}
      - {series: 'portolan_budget_window_end_timestamp_seconds{instance="c1", budget="day"}', values: 86400x100}
    promql_expr_test:
      - eval_time: 50m
        expr: *firing
        exp_samples: []
      - eval_time: 90m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanBudgetReserved", budget="day"}', value: 1}

  - name: a budget whose window ends first, or lasts a minute, raises nothing; one without a window does
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_raft_is_leader{instance="c1"}', values: 1x240}
      - {series: 'portolan_budget_limit{instance="c1", budget="resets"}', values: 1000x240}
      - {series: 'portolan_budget_spent{instance="c1", budget="resets"}', values: 0+5x100}
      - {series: 'portolan_budget_window_end_timestamp_seconds{instance="c1", budget="resets"}', values: 7200x100}
      - {series: 'portolan_budget_limit{instance="c1", budget="minute"}', values: 1000x240}
      - {series: 'portolan_budget_spent{instance="c1", budget="minute"}', values: 1000x100}
      - {series: 'portolan_budget_window_end_timestamp_seconds{instance="c1", budget="minute"}', values: 60+60x100}
      - {series: 'portolan_budget_limit{instance="c1", budget="total"}', values: 1000x240}
      - {series: 'portolan_budget_spent{instance="c1", budget="total"}', values: 0+5x100}
    promql_expr_test:
      - eval_time: 60m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanBudgetWillRunOut", budget="total"}', value: 1}

  - name: a tenant's spending jumps
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_tenant_cost_nanousd_total{tenant="a"}', values: 0+100000000x120 14000000000+2000000000x60}
      - {series: 'portolan_tenant_cost_nanousd_total{tenant="steady"}', values: 0+2000000000x180}
    promql_expr_test:
      - eval_time: 120m
        expr: *firing
        exp_samples: []
      - eval_time: 145m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanSpendBurnRateHigh", tenant="a"}', value: 1}

  - name: charges are estimated, input tokens deviate, and a counter is unknown
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_cost_nanousd_total{model="a"}', values: 0+100x60}
      - {series: 'portolan_estimated_cost_nanousd_total{model="a"}', values: 0+50x60}
      - {series: 'portolan_cost_nanousd_total{model="b"}', values: 0+100x60}
      - {series: 'portolan_estimated_cost_nanousd_total{model="b"}', values: 0+5x60}
      - {series: 'portolan_input_deviates{model="a"}', values: 0x60}
      - {series: 'portolan_input_deviates{model="b"}', values: 1x60}
      - {series: 'portolan_usage_unknown_counters_total{model="a", counter="new"}', values: 0+1x60}
      - {series: 'portolan_usage_unknown_counters_total{model="b", counter="old"}', values: 5x60}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples: []
      - eval_time: 45m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanBillingEstimated", model="a"}', value: 1}
          - {labels: '{alertname="PortolanInputTokensDeviate", model="b"}', value: 1}
          - {labels: '{alertname="PortolanUsageCounterUnknown", model="a", counter="new"}', value: 1}

  - name: certificates expire in 60 days, 10 days and a day
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_node_certificate_expiry_timestamp_seconds{instance="e1"}', values: 5184000x90}
      - {series: 'portolan_node_certificate_expiry_timestamp_seconds{instance="e2"}', values: 86400x90}
      - {series: 'portolan_listener_certificate_expiry_timestamp_seconds{instance="e1", file="a.pem"}', values: 864000x90}
      - {series: 'portolan_acme_expiry_timestamp_seconds{instance="e1", certificate="api"}', values: 36000x90}
      - {series: 'portolan_acme_expiry_timestamp_seconds{instance="e1", certificate="new"}', values: 0x90}
      - {series: 'portolan_acme_failing{certificate="api"}', values: 1x90}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanCertificateAboutToExpire", instance="e2"}', value: 1}
          - {labels: '{alertname="PortolanCertificateAboutToExpire", instance="e1", certificate="api"}', value: 1}
      - eval_time: 70m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanCertificateAboutToExpire", instance="e2"}', value: 1}
          - {labels: '{alertname="PortolanCertificateAboutToExpire", instance="e1", certificate="api"}', value: 1}
          - {labels: '{alertname="PortolanNodeCertificateExpiring", instance="e2"}', value: 1}
          - {labels: '{alertname="PortolanListenerCertificateExpiring", instance="e1", file="a.pem"}', value: 1}
          - {labels: '{alertname="PortolanAcmeRenewalFailing", certificate="api"}', value: 1}

  - name: nothing is scraped
    interval: 1m
    input_series:
      - {series: 'up{instance="db"}', values: 1x10}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanMetricsAbsent"}', value: 1}

  - name: central loses its leader, so an edge is detached and keeps its receipts
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_raft_is_leader{instance="c1"}', values: 1x5 0x40}
      - {series: 'portolan_raft_is_leader{instance="c2"}', values: 0x45}
      - {series: 'portolan_config_age_seconds{instance="e1"}', values: 1x5 60+60x40}
      - {series: 'portolan_spool_pending{instance="e1"}', values: 5x5 6000+6000x40}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples: []
      - eval_time: 8m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanCentralNoLeader"}', value: 1}
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanCentralNoLeader"}', value: 1}
          - {labels: '{alertname="PortolanEdgeDetached", instance="e1"}', value: 1}
          - {labels: '{alertname="PortolanReceiptsBacklog", instance="e1"}', value: 1}

  - name: a member stops applying, a clock jumps, and a relay loses its provider
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_raft_committed_index{instance="c1"}', values: 100+100x20}
      - {series: 'portolan_raft_applied_index{instance="c1"}', values: 90+100x20}
      - {series: 'portolan_raft_applied_index{instance="c2"}', values: 90+100x5 9x15}
      - {series: 'portolan_clock_skew_seconds{instance="c1"}', values: 1x20}
      - {series: 'portolan_clock_jump_seconds{instance="c1"}', values: 0x5 86400x15}
      - {series: 'portolan_unreachable_providers{instance="c2"}', values: 0x5 1x15}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples: []
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanMemberLagging", instance="c2"}', value: 1}
          - {labels: '{alertname="PortolanClockWrong", instance="c1"}', value: 1}
          - {labels: '{alertname="PortolanProviderUnreachable", instance="c2"}', value: 1}

  - name: the usage store fails, and spans and records are dropped
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_usage_failing{instance="c1"}', values: 1x30}
      - {series: 'portolan_spans_dropped_total{instance="e1"}', values: 0+5x30}
      - {series: 'portolan_records_dropped_total{instance="e1"}', values: 0x30}
      - {series: 'portolan_spans_dropped_total{instance="e2"}', values: 9x30}
      - {series: 'portolan_records_dropped_total{instance="e3"}', values: 0+5x30}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanUsageStoreFailing", instance="c1"}', value: 1}
          - {labels: '{alertname="PortolanTelemetryDropped", instance="e1"}', value: 1}
          - {labels: '{alertname="PortolanTelemetryDropped", instance="e3"}', value: 1}

  - name: an export and a webhook fail
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_kafka_failing{instance="c1"}', values: 0x60}
      - {series: 'portolan_clickhouse_failing{instance="c1"}', values: 1x60}
      - {series: 'portolan_webhook_pending_events{webhook="chat"}', values: 3x60}
      - {series: 'portolan_webhook_pending_events{webhook="fine"}', values: 1x5 0x55}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []
      - eval_time: 40m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanReceiptExportFailing"}', value: 1}
          - {labels: '{alertname="PortolanWebhookBacklog", webhook="chat"}', value: 1}

  - name: a disk fills, another is nearly full, and receipts are lost
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_disk_full_in_seconds{instance="e1"}', values: 432000x60}
      - {series: 'portolan_disk_full_in_seconds{instance="e2"}', values: 315360000x30 86400x5 315360000x25}
      - {series: 'portolan_usage_refusing{instance="c1"}', values: 1x60}
      - {series: 'portolan_usage_lost_entries{instance="c1"}', values: 9x60}
    promql_expr_test:
      - eval_time: 35m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanDiskFilling", instance="e1"}', value: 1}
          - {labels: '{alertname="PortolanUsageStoreFailing", instance="c1"}', value: 1}
          - {labels: '{alertname="PortolanReceiptsLost"}', value: 1}

  - name: two members list one problem and a notice, and another problem has closed
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_problems{instance="c1", kind="spend_surge", severity="critical"}', values: 0x2 1x3}
      - {series: 'portolan_problems{instance="c2", kind="spend_surge", severity="critical"}', values: 0x2 1x3}
      - {series: 'portolan_problems{instance="c1", kind="configuration", severity="notice"}', values: 1x6}
      - {series: 'portolan_problems{instance="c1", kind="clock", severity="warning"}', values: 1 0x5}
    promql_expr_test:
      - eval_time: 3m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="PortolanProblem", alertstate="firing", kind="spend_surge", severity="critical"}', value: 1}

  - name: a disk hangs, and another is slow once
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_disk_oldest_write_age_seconds{instance="c1"}', values: 0x3 30+60x5}
      - {series: 'portolan_disk_oldest_write_age_seconds{instance="e1"}', values: 0x5 3 0x3}
    promql_expr_test:
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanDiskHanging", instance="c1"}', value: 1}

  - name: a guard and an MCP server fail
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_guardrail_checks_total{guardrail="names"}', values: 0+100x30}
      - {series: 'portolan_guardrail_errors_total{guardrail="names", reason="timeout"}', values: 0+10x30}
      - {series: 'portolan_guardrail_checks_total{guardrail="pii"}', values: 0+100x30}
      - {series: 'portolan_guardrail_errors_total{guardrail="pii", reason="timeout"}', values: 0+1x30}
      - {series: 'portolan_guardrail_errors_total{guardrail="pii", reason="uninspectable"}', values: 0+50x30}
      - {series: 'portolan_mcp_server_up{server="wiki", instance="e1"}', values: 0x30}
      - {series: 'portolan_mcp_server_up{server="wiki", instance="e2"}', values: 1x30}
      - {series: 'portolan_mcp_server_up{server="search", instance="e1"}', values: 1x12 0x3 1x15}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanGuardrailFailing", guardrail="names"}', value: 1}
          - {labels: '{alertname="PortolanMcpServerDown", server="wiki"}', value: 1}

  - name: nodes that cannot share limits
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_shared_limit_unreachable_nodes{instance="e1"}', values: 1x30}
      - {series: 'portolan_shared_limit_unreachable_nodes{instance="e2"}', values: 0x30}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanLimitsPartitioned"}', value: 1}

  - name: a bucket that fails once, and later for good
    interval: 1m
    input_series:
      - *alive
      - {series: 'portolan_bucket_requests_total{result="failed"}', values: 0x3 1x10 11+10x15}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="PortolanBucketFailing"}', value: 1}
