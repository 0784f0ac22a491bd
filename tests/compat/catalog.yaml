# Every kind of object, for the frozen data directories. The secrets are made up. UPSTREAM is replaced when recording.
tenants:
  - {name: acme, weight: 3, limits: {concurrency: 200, tokens_per_day: 50000000}}
  - {name: crashed}
apps:
  - {tenant: acme, name: chat, limits: {concurrency: 100}}
  - {tenant: crashed, name: chat}
keys:
  - {name: acme, tenant: acme, app: chat, secret: sk-compat-acme-00000000000000000000, debug: true}
  - {name: leaked, tenant: acme, app: chat, secret: sk-compat-leaked-000000000000000000, models: [smart], priority: batch}
  - {name: crashed, tenant: crashed, app: chat, secret: sk-compat-crashed-00000000000000000}
providers:
  - name: vendor
    base_url: UPSTREAM
    keys:
      - {name: team-a, credential: sk-compat-vendor-a, weight: 3, concurrency: 50, requests_per_min: 500}
      - {name: team-b, credential: sk-compat-vendor-b}
models:
  - name: local
    upstream_model: meta/llama-3
    price: {input: 3, cached_input: 0.3, cache_write: 3.75, output: 15}
    context: 8192
    output_cap: 64
    replicas: [{name: a, region: eu, url: UPSTREAM, concurrency: 80}]
  - {name: hosted, price: {input: 2.5, output: 10, call: 0.001}, context: 8192, output_cap: 64, provider: vendor}
groups:
  - {name: chat, models: [local, hosted]}
routes:
  - {name: smart, aliases: [smartest], targets: [chat], stale_if_error_s: 60}
budgets:
  - {name: acme, tenant: acme, unit: usd, window: total, limit: 12.50}
  - {name: crashed, tenant: crashed, unit: usd, window: total, limit: 10}
  - {name: vendor, provider: vendor, unit: usd, window: total, limit: 9}
  - {name: daily, tenant: acme, app: chat, unit: tokens, window: day, time_zone: Asia/Kolkata, limit: 10000000}
  - {name: rolling, key: acme, unit: requests, window: rolling 24h, limit: 500000}
  - {name: each, tenant: acme, app: chat, each: user, unit: usd, window: total, limit: 5}
  - name: soft
    tenant: acme
    unit: usd
    window: month
    limit: 100
    mode: soft
    overdraft: 2.5
    thresholds: [{at: 0.8, do: warn}, {at: 0.95, do: downgrade, output_cap: 32}]
