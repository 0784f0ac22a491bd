# Every field that level 3 adds. It is applied together with `level-2/catalog.yaml`, and follows its rules.
tenants:
  - name: masked
    display_name: Équipe données
    guardrails: [reversible]
    environment: staging
    labels: {team: ads}
    provider_tools: [mcp, web]
    retain_prompts: false
    limits: {requests_per_min: 9001, scope: mesh}
apps:
  - {tenant: masked, name: chat, display_name: Chat, limits: {concurrency: 77, scope: edge}}
keys:
  - {name: masked, tenant: masked, app: chat, display_name: Laptop, secret: sk-compat-masked-000000000000000000}
  - {name: paused, tenant: masked, app: chat, paused: true, secret: sk-compat-paused-000000000000000000}
providers:
  - name: catalogued
    base_url: &mock "http://127.0.52.1:18200"
    catalogue: openai
    keys:
      - {name: a, credential: sk-compat-catalogued-a, concurrency: 11, limit_scope: region}
      - {name: b, credential: sk-compat-catalogued-b, concurrency: 12, limit_scope: edge}
    default_prices: {reported_cost: true, tools: {file_search: 0.0025}}
  - name: exchange
    dialect: mcp
    base_url: *mock
    credential: compat-client:compat-secret
    auth: {scheme: oauth2, token_url: "http://127.0.52.1:18200/token", params: {scope: tools}}
models:
  - {name: listed, provider: catalogued, catalogue: openai/gpt-4.1}
  - {name: "short/*", provider: catalogued, short_names: true, tenants: [full]}
  - name: tools
    provider: catalogued
    catalogue: none
    output_cap: 64
    default_parameters: {reasoning_effort: high, temperature: 0.25, options: {depth: 2}}
    price:
      input: 1
      output: 2
      reported_cost: true
      tools:
        advisor: 0.001
        code_execution: 0.002
        file_search: 0.003
        grounded_prompt: 0.004
        image_generation: 0.07
        image_generation_low: 0.005
        image_generation_medium: 0.006
        maps: 0.008
        other: 0.009
        web_fetch: 0.01
        x_search: 0.011
    traits:
      message_phases: true
      reasoning_summary: false
      web_search: true
      output_formats: [json_object, json_schema, with_tools]
      schema_rules: [object_tools, array_items, always_strict, closed, all_required, object_output, no_bounds, no_recursion, small]
  - name: discovered
    serving: {on_demand: true, health_path: /health}
    replicas:
      - {name: a, region: us, url: "http://localhost:18200/a", discover: a, concurrency: 5, limit_scope: region}
      - {name: b, region: us, url: "http://localhost:18200/b", discover: aaaa}
      - {name: c, region: us, url: "http://localhost:18200/c", discover: ip}
  - name: stores
    provider: catalogued
    tenants: [full, masked]
    passthrough:
      key: b
      shared: true
      paths:
        - {methods: [POST], path: /v1/vector_stores/*/search, price: 0.0025}
        - {methods: [GET, PUT, PATCH, DELETE], path: /v1/vector_stores/**, price: 0}
  - {name: crm, dialect: mcp, provider: exchange, mcp: {forward: {token: exchange}}}
  - {name: mail, dialect: mcp, provider: exchange, mcp: {forward: {token: on_behalf_of}}}
  - name: tickets
    dialect: mcp
    replicas: [{name: a, region: us, url: "http://127.0.52.1:18200/mcp?team=a"}]
    mcp:
      keep_stateless: true
      forward: {token: unchanged, identity: true, claims: {x-mail: email}, headers: {x-project: x-client-project}}
routes:
  - name: confined
    targets: [local]
    rules:
      - name: all
        when: caller.labels.team == "ads"
        targets: [{model: local, parameters: {max_tokens: 32}}, {model: hosted, parameters: {temperature: 0.5}}]
        exceptions: [next_rule, last_resort, substitutes, canaries, shadow, moderation]
issuers:
  - name: directory
    url: http://127.0.52.1:18200/directory
    jwks_url: http://127.0.52.1:18200/jwks
    allow_http: true
    audiences: [gateway]
    audience_claim: azp
    accept_id_tokens: true
    client_scopes: [tools.use]
    clients: [{name: all, tenant: masked, app: chat}]
    sign_in: {client_id: console, client_secret: compat-sign-in-secret, name_claim: nickname}
role_bindings:
  - {name: claimed, role: viewer, issuer: directory, claims: {email: [ann@example.com], team: [ads, web]}}
guardrails:
  - {name: reversible, reversible: true, on_unread: block, blocked_history: replace, rules: [{name: mail, detect: email, action: mask}]}
  - {name: rechecked, recheck_history: true, external: {api: litellm, provider: checker}}
