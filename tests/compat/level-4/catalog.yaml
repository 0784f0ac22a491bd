# Every field that level 4 adds. It is applied after the catalogs of levels 2 and 3, and follows their rules.
tenants:
  - {name: people}
apps:
  - tenant: people
    name: personal-keys
    personal_keys:
      issuer: company
      groups: [engineers, analysts]
      claims: {team: [ads, web]}
      models: [local, "any-*"]
      lifetime_s: 604800
      paused: true
      removed: [user-9, bob@example.com]
  - {tenant: masked, name: personal-keys, personal_keys: {issuer: directory, everyone: true}}
keys:
  - name: personal
    tenant: people
    app: personal-keys
    secret: sk-compat-personal-0000000000000000
    person: {issuer: company, subject: user-1, name: Ann Example, email: ann@example.com, lapses: "2099-02-01T00:00:00Z"}
providers:
  - name: estimated
    base_url: &mock "http://127.0.52.1:18200"
    credential: sk-compat-estimated
    flex_batches: true
    default_prices: {unlisted: {input: 11, output: 44}}
  - {name: own, base_url: *mock, auth: {scheme: client}}
models:
  - name: media
    provider: estimated
    output_cap: 64
    price:
      - input: 1
        output: 2
        image_input: 3
        video_input: 4
        cached_audio: 0.5
        cached_image: 0.6
        tiers: [{above: 4000, input: 5, image_input: 6, video_input: 7, cached_audio: 0.7, cached_image: 0.8}]
        service_tiers: {priority: {input: 8, output: 9, image_input: 10, video_input: 11, cached_audio: 0.9, cached_image: 1.1}}
      - {hours: [mon-fri 16:30-00:30, sat-sun], input: 0.5, output: 1}
  - name: engine
    preset: vllm
    output_cap: 64
    serving: {cache_salt: false, client_priority: true}
    replicas: [{name: a, region: us, url: *mock}]
  - name: bounded
    status: disabled
    output_cap: 128
    serving:
      placement:
        weights_gb: 24
        min_replicas: 1
        max_replicas: 9
        per_region: {us: {min_replicas: 2, max_replicas: 4}}
        gpus: 8
        gpu_types: [h100, a100]
        credential: sk-compat-placed
        authenticated: true
        concurrency: 31
        limit_scope: region
        requests_per_s: 32
        requests_per_min: 933
        streams: 34
        tokens_per_min: 70035
        tokens_per_day: 8000036
        weight: 7
        standby: true
        tags: {pool: shared}
budgets:
  - {name: people, tenant: people, app: personal-keys, each: user, unit: usd, window: month, limit: 100, user_limits: {0123456789abcdef: 250}}
dns_zones:
  - {name: dns, owner: api, domain: mesh.example.com, ttl_s: 45, dns_port: 18253, https_port: 18243, geo_database: "http://127.0.52.1:18200/cities.mmdb"}
integrations:
  - name: billing
    owner: api
    webhook: {url: "http://127.0.52.1:18200/events", secret: whsec_Y29tcGF0LWNvbXBhdC1jb21wYXQtY29tcGF0LTAwMDA=, events: [rollout.aborted, latch.set]}
  - {name: on-call, webhook: {url: "http://127.0.52.1:18200/slack", format: slack, events: [problem.opened]}}
  - name: acme
    acme:
      directory: https://127.0.52.1:18200/directory
      email: ops@example.com
      authorities: &authority |
        -----BEGIN CERTIFICATE-----
        MIIBeTCCAR+gAwIBAgIUK9tknjlTIA1PgzDZkfYOps/Cw/UwCgYIKoZIzj0EAwIw
        ETEPMA0GA1UEAwwGY29tcGF0MCAXDTI1MDEwMTAwMDAwMFoYDzIxMjQxMjA4MDAw
        MDAwWjARMQ8wDQYDVQQDDAZjb21wYXQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNC
        AAQJEir7Vkdi2YDo9EOm7/tiWfTEzSzte6sVGAb+45uFe4gAu8kN3YhfKPeY3ai/
        7LV5aa1yrimJixDG8GuyWq6oo1MwUTAdBgNVHQ4EFgQUdN8xu0rHdvN/P9qe8GpX
        RHRkB4AwHwYDVR0jBBgwFoAUdN8xu0rHdvN/P9qe8GpXRHRkB4AwDwYDVR0TAQH/
        BAUwAwEB/zAKBggqhkjOPQQDAgNIADBFAiAc2DyrhCjZbQxVYx4UgTfzGU1c6vfO
        YsFReaDV1n93UgIhAPhDbzCEfkeYZDZSX0wdgK2CFVCj7+MM9/rAnK1CJLWS
        -----END CERTIFICATE-----
      external_key_id: compat
      external_key: Y29tcGF0LWV4dGVybmFsLWtleQ
      certificates:
        - {name: api, domains: [api.example.com, "*.example.org"], dns_alias: acme.mesh.example.com, regions: [eu], profile: shortlived, generation: 2}
        - {name: www, domains: [www.example.com], challenge: http-01}
  - name: vault
    vault: {url: *mock, prefix: secret/compat, mount: secret, namespace: team, authorities: *authority, refresh_s: 600}
  - name: kafka
    kafka:
      brokers: ["127.0.52.1:18292"]
      topic: receipts
      tls: true
      authorities: *authority
      sasl: {mechanism: SCRAM-SHA-512, user: compat, password: compat-kafka}
      keep_untaken_days: 3
  - name: clickhouse
    clickhouse: {url: "https://127.0.52.1:18243", database: rows, table: copies, user: compat, password: compat-rows, authorities: *authority, keep_untaken_days: 4}
