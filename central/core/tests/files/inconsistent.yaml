tenants:
  - name: acme
    max_stale_s: 10 #! between 60
    weight: 0 #! must lie between 1
    limits: {streams: 0} #! would refuse every call
apps:
  - {tenant: nobody, name: chat} #! no tenant "nobody"
  - tenant: acme
    name: chat
    limits: {tokens_per_day: 0} #! would refuse every call
keys:
  - name: one
    tenant: acme
    app: other #! has no app "other"
    secret: sk-0123456789abcdef0123456789
    models: [nothing] #! no model, group, route or alias
  - name: two
    tenant: acme
    app: chat
    secret: sk-0123456789abcdef0123456789 #! has the same secret
    models: [] #! allows no model
providers:
  - name: ftp
    base_url: ftp://x.example #! must begin with http
  - name: leaky
    base_url: https://me:secret@x.example #! may not contain a user
  - name: pooled
    base_url: https://x.example
    keys:
      - {name: a} #! key a has no credential yet
      - {name: b, credential: sk-b, weight: 0} #! must be at least 1
      - {name: b, credential: sk-b} #! another key is already named b
      - {name: c, credential: sk-c, concurrency: 0} #! would block every call with this key
  - {name: claude, dialect: anthropic, base_url: "https://x.example"}
models:
  - name: uncapped #! is required with `dialect: anthropic`
    dialect: anthropic
    provider: claude
  - name: vectors
    dialect: anthropic
    provider: claude
    operations: [embeddings] #! has no embeddings
  - name: mistaken
    dialect: gemini
    provider: claude #! uses dialect anthropic, but the model's `dialect` is gemini
  - name: unserved #! nothing serves this model
  - name: twice
    provider: none #! no provider "none"
    context: 10
    output_cap: 20 #! exceeds the context
    operations: [] #! must not be empty
    replicas:
      - {name: a, region: eu, url: "http://x"}
      - name: a #! has this name already
        region: eu
        url: http:// #! no well-formed host
        concurrency: 0 #! would refuse
        tokens_per_min: 0 #! would refuse
    timeouts:
      connect_ms: 0 #! must lie between 1
      idle_ms: 700000 #! exceeds `total_ms`
    limits: {requests_per_min: 0} #! would refuse every call
groups:
  - {name: empty} #! at least one model
  - name: twice #! already names model twice
    models: [twice, gone] #! no model "gone"
routes:
  - name: r
    strategy: weighted
    aliases: [empty] #! already names group empty
    targets:
      - model: nowhere #! no model or group
        weight: 0 #! must be at least 1
  - name: none #! at least one target
budgets:
  - name: b
    key: absent #! no key "absent"
    unit: usd
    window: day
    limit: 1
    horizon_ms: 0 #! between 1 and
  - name: c
    model: absent #! no model or group "absent"
    unit: input_tokens
    window: rolling 5m
    limit: 1
  - name: e
    model: twice
    unit: usd
    window: day
    limit: 1
    thresholds:
      - at: 0.5
        do: warn
        except_keys: [nobody] #! no key "nobody"
      - at: 0.6
        do: refuse
        except_tenants: [nowhere] #! no tenant "nowhere"
  - name: d
    provider: absent #! no provider "absent"
    unit: usd
    window: minute
    limit: 1
  - name: u
    tenant: acme
    each: user
    unit: usd
    window: day
    limit: 1
    mode: soft #! a per-user budget must be strict
    thresholds: [{at: 0.5, do: warn}] #! a per-user budget cannot have thresholds
