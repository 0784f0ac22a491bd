# An example of Alertmanager's configuration for Portolan's alerts. Replace the receivers with your own.
route:
  receiver: team
  group_by: [alertname]
  group_wait: 30s
  routes:
    - receiver: on-call
      matchers: [severity="critical"]
      group_wait: 10s

receivers:
  - name: team
    webhook_configs:
      - url: https://hooks.example/team
  - name: on-call
    webhook_configs:
      - url: https://hooks.example/on-call

inhibit_rules:
  # Errors come before latency, and latency before traffic.
  - source_matchers: [alertname=~"PortolanErrorShare(High|Critical)", model!=""]
    target_matchers: [signal="latency"]
    equal: [model]
  - source_matchers: [alertname=~"PortolanErrorShareCritical|PortolanFirstByteSlow"]
    target_matchers: [signal="traffic"]
  # An alert replaces its milder form.
  - source_matchers: [alertname="PortolanErrorShareCritical"]
    target_matchers: [alertname="PortolanErrorShareHigh"]
    equal: [model, region]
  - source_matchers: [alertname="PortolanErrorBudgetBurnFast"]
    target_matchers: [alertname="PortolanErrorBudgetBurnSlow"]
  - source_matchers: [alertname="PortolanBudgetExhausted"]
    target_matchers: [alertname=~"PortolanBudget(NearlyUsed|WillRunOut)"]
    equal: [budget]
  - source_matchers: [alertname="PortolanCapacityDeficit"]
    target_matchers: [alertname="PortolanHeadroomLow"]
    equal: [model]
  # A cause replaces its consequences.
  - source_matchers: [alertname="PortolanRegionUnreachable"]
    target_matchers: [alertname="PortolanNodeDown"]
    equal: [region]
  - source_matchers: [alertname="PortolanCentralNoLeader"]
    target_matchers: [alertname=~"PortolanEdgeDetached|PortolanReceiptsBacklog"]
