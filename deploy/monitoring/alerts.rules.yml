# Alerts for a Portolan mesh. They need recording.rules.yml, and docs/operate/monitoring.md#runbook has an entry for each.
groups:
  - name: portolan.errors
    rules:
      - alert: PortolanErrorShareHigh
        expr: portolan:service_errors:ratio_rate5m > 0.2
        for: 1m
        labels: {severity: warning, signal: errors}
        annotations:
          summary: '{{ $value | humanizePercentage }} of requests fail at {{ $labels.scope }} {{ $labels.model }}{{ $labels.region }}'
          runbook: docs/operate/monitoring.md#portolanerrorsharehigh
      - alert: PortolanErrorShareCritical
        expr: portolan:service_errors:ratio_rate5m > 0.5
        for: 1m
        labels: {severity: critical, signal: errors}
        annotations:
          summary: '{{ $value | humanizePercentage }} of requests fail at {{ $labels.scope }} {{ $labels.model }}{{ $labels.region }}'
          runbook: docs/operate/monitoring.md#portolanerrorsharecritical
      - alert: PortolanErrorBudgetBurnFast
        expr: |
          mesh:portolan_error_budget:burnrate1h > 14.4 and mesh:portolan_error_budget:burnrate5m > 14.4
            and mesh:portolan_service_errors:rate5m >= 5 / 300
        for: 2m
        labels: {severity: critical, signal: errors}
        annotations:
          summary: 'The mesh uses its error budget {{ $value | printf "%.0f" }} times too fast'
          runbook: docs/operate/monitoring.md#portolanerrorbudgetburnfast
      - alert: PortolanErrorBudgetBurnSlow
        expr: |
          mesh:portolan_error_budget:burnrate6h > 6 and mesh:portolan_error_budget:burnrate30m > 6
            and avg_over_time(mesh:portolan_service_errors:rate5m[30m]) >= 10 / 1800
        for: 15m
        labels: {severity: warning, signal: errors}
        annotations:
          summary: 'The mesh uses its error budget {{ $value | printf "%.0f" }} times too fast'
          runbook: docs/operate/monitoring.md#portolanerrorbudgetburnslow
      - alert: PortolanProviderFailing
        expr: |
          sum by (provider) (rate(portolan_provider_attempts_total{result=~"upstream_.*|model_.*"}[5m]))
            / (sum by (provider) (rate(portolan_provider_attempts_total[5m])) >= 10 / 300) > 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of attempts fail at provider {{ $labels.provider }}'
          runbook: docs/operate/monitoring.md#portolanproviderfailing
      - alert: PortolanProviderKeyOut
        expr: max by (provider, key) (portolan_provider_key_serving) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Key {{ $labels.key }} of provider {{ $labels.provider }} is out of service'
          runbook: docs/operate/monitoring.md#portolanproviderkeyout

  - name: portolan.latency
    rules:
      - alert: PortolanFirstByteSlow
        expr: |
          model:portolan_first_byte_seconds:p95_5m > 1
            and model:portolan_first_byte_seconds:p95_5m
              > 2 * quantile_over_time(0.5, model:portolan_first_byte_seconds:p95_5m[1d] offset 15m)
        for: 10m
        labels: {severity: warning, signal: latency}
        annotations:
          summary: 'The p95 time to first byte of {{ $labels.model }} is {{ $value | humanizeDuration }}'
          runbook: docs/operate/monitoring.md#portolanfirstbyteslow
      - alert: PortolanQueueWaitHigh
        expr: |
          histogram_quantile(0.95,
            sum by (region, le) (rate(portolan_queue_wait_seconds_bucket{queue="server", priority!="batch"}[5m]))
          ) > 5
        for: 10m
        labels: {severity: warning, signal: latency}
        annotations:
          summary: 'Requests in region {{ $labels.region }} wait {{ $value | humanizeDuration }} for a model server'
          runbook: docs/operate/monitoring.md#portolanqueuewaithigh
      - alert: PortolanShedding
        expr: |
          sum by (region, queue) (rate(portolan_queue_shed_total{queue!="limit"}[5m]) or rate(portolan_relay_shed_total[5m])) > 0.1
        for: 10m
        labels: {severity: warning, signal: errors}
        annotations:
          summary: 'The {{ $labels.queue }} queues of region {{ $labels.region }} shed {{ $value | humanize }} requests a second'
          runbook: docs/operate/monitoring.md#portolanshedding
      - alert: PortolanEdgeWithdrawn
        expr: sum by (region) (portolan_edge_withdrawn) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} edges of region {{ $labels.region }} cannot serve, and leave their clients to the others'
          runbook: docs/operate/monitoring.md#portolanedgewithdrawn

  - name: portolan.traffic
    rules:
      - alert: PortolanTrafficDropped
        expr: |
          mesh:portolan_valid_calls:rate5m
            / (avg_over_time(mesh:portolan_valid_calls:rate5m[1h] offset 15m) > 0.5) < 0.3
        for: 10m
        labels: {severity: warning, signal: traffic}
        annotations:
          summary: 'Traffic fell to {{ $value | humanizePercentage }} of the hour before'
          runbook: docs/operate/monitoring.md#portolantrafficdropped
      - alert: PortolanTrafficSurge
        expr: |
          mesh:portolan_valid_calls:rate5m
            / (avg_over_time(mesh:portolan_valid_calls:rate5m[1h] offset 15m) > 0.5) > 3
        for: 10m
        labels: {severity: warning, signal: traffic}
        annotations:
          summary: 'Traffic rose to {{ $value | printf "%.1f" }} times the hour before'
          runbook: docs/operate/monitoring.md#portolantrafficsurge

  - name: portolan.regions
    rules:
      - alert: PortolanRegionDown
        expr: site:portolan_region_down:leader == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'Central declared {{ $labels.site }} down'
          runbook: docs/operate/monitoring.md#portolanregiondown
      - alert: PortolanRegionUnreachable
        expr: max by (region) (instance:portolan_node:up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'No node of region {{ $labels.region }} can be scraped'
          runbook: docs/operate/monitoring.md#portolanregionunreachable
      - alert: PortolanCapacityDeficit
        expr: model_case:portolan_headroom_tokens_per_second:leader{case="now"} < 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Demand for {{ $labels.model }} exceeds its capacity'
          runbook: docs/operate/monitoring.md#portolancapacitydeficit
      - alert: PortolanHeadroomLow
        expr: model_case:portolan_headroom_tokens_per_second:leader{case="after_loss"} < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.model }} would not survive the loss of a site'
          runbook: docs/operate/monitoring.md#portolanheadroomlow
      - alert: PortolanGpuMemoryHigh
        expr: max by (region, model) (portolan_replica_memory_ratio) > 0.95
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'A replica of {{ $labels.model }} in {{ $labels.region }} uses {{ $value | humanizePercentage }} of its GPU memory'
          runbook: docs/operate/monitoring.md#portolangpumemoryhigh
      - alert: PortolanModelLatched
        expr: max by (site) (portolan_site_models{status="latched"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'A model is cordoned at {{ $labels.site }}'
          runbook: docs/operate/monitoring.md#portolanmodellatched
      - alert: PortolanRolloutAborted
        expr: sum(increase(portolan_rollout_aborts_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: 'A canary rollout was aborted automatically'
          runbook: docs/operate/monitoring.md#portolanrolloutaborted

  - name: portolan.budgets
    rules:
      - alert: PortolanBudgetNearlyUsed
        expr: |
          budget:portolan_budget_used:ratio > 0.9
            unless budget:portolan_budget_window_left:seconds < 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Budget {{ $labels.budget }} is {{ $value | humanizePercentage }} used'
          runbook: docs/operate/monitoring.md#portolanbudgetnearlyused
      - alert: PortolanBudgetExhausted
        expr: |
          budget:portolan_budget_used:ratio >= 0.99
            unless budget:portolan_budget_window_left:seconds < 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Budget {{ $labels.budget }} is used up'
          runbook: docs/operate/monitoring.md#portolanbudgetexhausted
      - alert: PortolanBudgetReserved
        expr: |
          max by (budget) (
            portolan_budget_stranded / (portolan_budget_limit > 0) and on (job, instance) portolan_raft_is_leader == 1
          ) > 0.05 and budget:portolan_budget_window_left:seconds > 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of budget {{ $labels.budget }} is reserved for lost edges'
          runbook: docs/operate/monitoring.md#portolanbudgetreserved
      - alert: PortolanSpendBurnRateHigh
        expr: |
          tenant:portolan_spend_usd:per_hour > 10
            and tenant:portolan_spend_usd:per_hour > 5 * avg_over_time(tenant:portolan_spend_usd:per_hour[1d] offset 30m)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Tenant {{ $labels.tenant }} spends ${{ $value | printf "%.0f" }} an hour'
          runbook: docs/operate/monitoring.md#portolanspendburnratehigh
      - alert: PortolanBillingEstimated
        expr: |
          sum by (model) (rate(portolan_estimated_cost_nanousd_total[1h]))
            / (sum by (model) (rate(portolan_cost_nanousd_total[1h])) > 0) > 0.2
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the charges for {{ $labels.model }} are estimates'
          runbook: docs/operate/monitoring.md#portolanbillingestimated
      - alert: PortolanInputTokensDeviate
        expr: max by (model) (portolan_input_deviates) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.model }} reports other input tokens than the gateway counts'
          runbook: docs/operate/monitoring.md#portolaninputtokensdeviate
      - alert: PortolanUsageCounterUnknown
        expr: sum by (model, counter) (rate(portolan_usage_unknown_counters_total[1h])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.model }} reports the usage counter {{ $labels.counter }}, which has no rate'
          runbook: docs/operate/monitoring.md#portolanusagecounterunknown

  - name: portolan.predictions
    rules:
      - alert: PortolanBudgetWillRunOut
        expr: |
          budget:portolan_budget_runs_out:seconds < 3 * 86400
            unless budget:portolan_budget_runs_out:seconds >= budget:portolan_budget_window_left:seconds
            unless budget:portolan_budget_window_left:seconds < 600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Budget {{ $labels.budget }} will run out in {{ $value | humanizeDuration }}'
          runbook: docs/operate/monitoring.md#portolanbudgetwillrunout
      - alert: PortolanErrorShareRising
        expr: |
          portolan:service_errors:ratio_rate5m > 0.05 <= 0.2
            and predict_linear(portolan:service_errors:ratio_rate5m[15m], 900) > 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The error share at {{ $labels.scope }} {{ $labels.model }}{{ $labels.region }} is {{ $value | humanizePercentage }} and rising'
          runbook: docs/operate/monitoring.md#portolanerrorsharerising
      - alert: PortolanFirstByteRising
        expr: |
          model:portolan_first_byte_seconds:p95_5m > 1
            and predict_linear(model:portolan_first_byte_seconds:p95_5m[30m], 1800) > 1.5 * model:portolan_first_byte_seconds:p95_5m
            and model:portolan_first_byte_seconds:p95_5m > 1.2 * model:portolan_first_byte_seconds:p95_5m offset 10m
        for: 10m
        labels: {severity: warning, signal: latency}
        annotations:
          summary: 'The p95 time to first byte of {{ $labels.model }} is {{ $value | humanizeDuration }} and rising'
          runbook: docs/operate/monitoring.md#portolanfirstbyterising
      - alert: PortolanCapacityWillRunOut
        expr: |
          model_case:portolan_headroom_tokens_per_second:leader{case="now"} >= 0
            and predict_linear(model_case:portolan_headroom_tokens_per_second:leader{case="now"}[30m], 1800) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Demand for {{ $labels.model }} will exceed its capacity within 30 minutes'
          runbook: docs/operate/monitoring.md#portolancapacitywillrunout
      - alert: PortolanGpuMemoryWillFill
        expr: |
          max by (region, model) (
            portolan_replica_memory_ratio > 0.7 <= 0.95 and predict_linear(portolan_replica_memory_ratio[30m], 1800) > 1
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The GPU memory of {{ $labels.model }} in {{ $labels.region }} will be full within 30 minutes'
          runbook: docs/operate/monitoring.md#portolangpumemorywillfill

  - name: portolan.certificates
    rules:
      - alert: PortolanNodeCertificateExpiring
        expr: portolan_node_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The mesh certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          runbook: docs/operate/monitoring.md#portolannodecertificateexpiring
      - alert: PortolanListenerCertificateExpiring
        expr: portolan_listener_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.file }} at {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          runbook: docs/operate/monitoring.md#portolanlistenercertificateexpiring
      - alert: PortolanAcmeRenewalFailing
        expr: max by (certificate) (portolan_acme_failing) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'Ordering the certificate {{ $labels.certificate }} fails'
          runbook: docs/operate/monitoring.md#portolanacmerenewalfailing
      - alert: PortolanCertificateAboutToExpire
        expr: |
          (portolan_node_certificate_expiry_timestamp_seconds > 0) - time() < 2 * 86400
            or portolan_listener_certificate_expiry_timestamp_seconds - time() < 2 * 86400
            or (portolan_acme_expiry_timestamp_seconds > 0) - time() < 12 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          runbook: docs/operate/monitoring.md#portolancertificateabouttoexpire

  - name: portolan.nodes
    rules:
      - alert: PortolanMetricsAbsent
        expr: absent(portolan_tasks)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus has no metrics of Portolan'
          runbook: docs/operate/monitoring.md#portolanmetricsabsent
      - alert: PortolanNodeDown
        expr: instance:portolan_node:up == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot be scraped'
          runbook: docs/operate/monitoring.md#portolannodedown
      - alert: PortolanCentralNoLeader
        expr: max(portolan_raft_is_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Central has no leader'
          runbook: docs/operate/monitoring.md#portolancentralnoleader
      # Central has already waited for the problem to last.
      - alert: PortolanProblem
        expr: max by (kind, severity) (portolan_problems{severity!="notice"}) > 0
        annotations:
          summary: 'A problem of the kind {{ $labels.kind }} is open; `portolan status` has its cause'
          runbook: docs/operate/monitoring.md#portolanproblem
      - alert: PortolanMemberLagging
        expr: portolan_raft_applied_index < scalar(max(portolan_raft_committed_index offset 2m))
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is behind the other central nodes'
          runbook: docs/operate/monitoring.md#portolanmemberlagging
      - alert: PortolanClockWrong
        expr: portolan_clock_skew_seconds > 60 or portolan_clock_jump_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} sees a wrong clock'
          runbook: docs/operate/monitoring.md#portolanclockwrong
      - alert: PortolanProviderUnreachable
        expr: portolan_unreachable_providers > 0
        for: 6m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot connect to a provider'
          runbook: docs/operate/monitoring.md#portolanproviderunreachable
      - alert: PortolanEdgeDetached
        expr: portolan_config_age_seconds > 120
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has lost contact with central'
          runbook: docs/operate/monitoring.md#portolanedgedetached
      - alert: PortolanReceiptsBacklog
        expr: portolan_spool_pending > 10000 and deriv(portolan_spool_pending[10m]) >= 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} holds {{ $value | humanize }} receipts that central has not applied'
          runbook: docs/operate/monitoring.md#portolanreceiptsbacklog
      - alert: PortolanUsageStoreFailing
        expr: portolan_usage_failing == 1 or portolan_usage_refusing == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot write its usage store'
          runbook: docs/operate/monitoring.md#portolanusagestorefailing
      - alert: PortolanDiskFilling
        expr: portolan_disk_full_in_seconds / 86400 < 7
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} will be full in {{ $value | printf "%.1f" }} days'
          runbook: docs/operate/monitoring.md#portolandiskfilling
      - alert: PortolanDiskHanging
        expr: portolan_disk_oldest_write_age_seconds >= 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.instance }} does not finish its writes'
          runbook: docs/operate/monitoring.md#portolandiskhanging
      - alert: PortolanReceiptsLost
        expr: max(portolan_usage_lost_entries) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No central node has the receipts of some period
          runbook: docs/operate/monitoring.md#portolanreceiptslost
      - alert: PortolanReceiptExportFailing
        expr: max(portolan_kafka_failing) == 1 or max(portolan_clickhouse_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The export of receipts fails'
          runbook: docs/operate/monitoring.md#portolanreceiptexportfailing
      - alert: PortolanWebhookBacklog
        expr: max by (webhook) (portolan_webhook_pending_events) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'Events wait for webhook {{ $labels.webhook }}'
          runbook: docs/operate/monitoring.md#portolanwebhookbacklog
      - alert: PortolanTelemetryDropped
        expr: rate(portolan_spans_dropped_total[5m]) > 0 or rate(portolan_records_dropped_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} drops trace spans or request records'
          runbook: docs/operate/monitoring.md#portolantelemetrydropped

  - name: portolan.content
    rules:
      - alert: PortolanGuardrailFailing
        # Content that cannot be inspected is left out, so that a client cannot raise the alert with it.
        expr: |
          sum by (guardrail) (rate(portolan_guardrail_errors_total{reason!~"uninspectable|signed_reasoning|too_large"}[5m]))
            / sum by (guardrail) (rate(portolan_guardrail_checks_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Guardrail {{ $labels.guardrail }} gives no verdict in {{ $value | humanizePercentage }} of its checks'
          runbook: docs/operate/monitoring.md#portolanguardrailfailing
      - alert: PortolanMcpServerDown
        expr: min by (server) (portolan_mcp_server_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'An edge cannot fetch the lists of MCP server {{ $labels.server }}'
          runbook: docs/operate/monitoring.md#portolanmcpserverdown

  - name: portolan.limits
    rules:
      - alert: PortolanLimitsPartitioned
        expr: max(portolan_shared_limit_unreachable_nodes) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Some nodes cannot reach each other to share rate and concurrency limits'
          runbook: docs/operate/monitoring.md#portolanlimitspartitioned

  - name: portolan.bucket
    rules:
      - alert: PortolanBucketFailing
        expr: sum(rate(portolan_bucket_requests_total{result="failed"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Requests to a bucket keep failing, so files, batches and stored responses are unavailable'
          runbook: docs/operate/monitoring.md#portolanbucketfailing
