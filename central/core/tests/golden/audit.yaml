# The input of audit.jsonl.
tenants:
  - name: acme
    limits: {requests_per_s: 100, tokens_per_min: 200000, concurrency: 50, streams: 20}
    allow_shadow: true
  - name: bank
    residency: [eu, ch]
    callers: [{from: [CH, LI], residency: [ch]}]
apps:
  - {tenant: acme, name: chat, limits: {requests_per_min: 600}}
keys:
  - {name: web, tenant: acme, app: chat, secret: sk-0123456789abcdef0123456789, models: [smart]}
providers:
  - name: vendor
    base_url: https://api.vendor.example
    network: {proxy: none}
    request: {set: {top_p: 0.25}}
    status_feed: {url: "https://status.vendor.example/api/v2/summary.json", components: [API]}
    keys: [{name: team-a, credential: sk-a, weight: 3, concurrency: 50}]
models:
  - name: current
    upstream_model: meta/llama-3
    price: {input: 0.15, cached_input: 0.075, output: 0.60}
    context: 8192
    output_cap: 1024
    replicas: [{name: a, region: eu, url: "http://10.0.0.1:8000", concurrency: 8}]
    timeouts: {first_byte_ms: 20000}
    continuation: {prefill: llama.cpp}
    serving:
      speed: {first_token_ms: 40, prefill_tokens_per_s: 18000, decode_tokens_per_s: 30, slots: 64}
      metrics_path: /metrics
  - name: next
    price: {input: 0.15, output: 0.60}
    context: 8192
    output_cap: 1024
    replicas: [{name: a, region: eu, url: "http://10.0.0.2:8000"}]
    verify: {every_s: 86400}
  - {name: m, registration: {max_replicas: 2}}
  - name: large
    provider: vendor
    context: 128000
    output_cap: 4096
    tokenizer: o200k_base
    price:
      - {input: 2.50, output: 10}
      - {from: "2027-01-01T00:00:00Z", input: 2, output: 8, tiers: [{above: 100000, input: 4, output: 12}]}
  - name: scale
    dialect: triton-grpc
    price: {input: 0, call: 0.0001}
    schema:
      inputs: [{name: VALUES, datatype: FP32, shape: [-1, -1]}]
      outputs: [{name: SCALED, datatype: FP32, shape: [-1, -1]}]
    replicas: [{name: a, region: eu, url: "grpc://10.0.0.3:8001"}]
groups:
  - name: assistant
    score: {quality: 2, latency: 1, cost: 1, health: 2}
    models: [{model: current, quality: 70}, {model: large, quality: 95}]
routes:
  - {name: smart, aliases: [smartest], strategy: weighted, targets: [{model: assistant, weight: 3}, current]}
budgets:
  - {name: chat-5m, tenant: acme, app: chat, unit: tokens, window: rolling 5m, limit: 1000000}
  - {name: chat-each, tenant: acme, app: chat, each: user, unit: usd, window: day, limit: 0.50}
  - {name: vendor-account, provider: vendor, unit: usd, window: month, limit: 5000}
  - name: acme-soft
    tenant: acme
    unit: usd
    window: month
    limit: 100
    mode: soft
    overdraft: 2.50
    thresholds: [{at: 0.8, do: warn}, {at: 0.95, do: downgrade, cheapest: true, output_cap: 256}]
issuers:
  - name: corp
    url: https://login.example.com
    audiences: [https://llm.example.com]
    clients: [{name: services, tenant: acme, app_claim: client_id, user_claim: sub}]
role_bindings:
  - {name: acme-admins, role: admin, tenant: acme, certificates: [ann]}
