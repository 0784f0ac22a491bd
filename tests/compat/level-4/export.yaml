tenants:
- name: acme
  max_stale_s: 86400
  weight: 1
  priority: interactive
  idempotency_fallback: refuse
  content_log:
    regions:
    - eu
    retention_s: 7776000
    redact:
    - pii
    max_bytes: 2097152
- name: crashed
  max_stale_s: 86400
  weight: 1
  priority: interactive
  idempotency_fallback: refuse
- name: early
  max_stale_s: 86400
  weight: 1
  priority: interactive
  idempotency_fallback: refuse
- name: full
  limits:
    requests_per_s: 101
    concurrency: 55
    streams: 46
    requests_per_min: 1002
    tokens_per_min: 100003
    tokens_per_day: 10000004
  max_stale_s: 7200
  weight: 3
  priority: batch
  idempotency_fallback: local
  models:
  - full
  - local
  - hosted
  - ruled
  - scored
  - wiki
  - any-*
  client_certificates:
    authorities: |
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
    revoked:
    - a1b
  max_objects: 500
  prompts:
  - tone@1
  allow_shadow: true
  store_responses: false
  provider_ids:
  - provider: vendor
    model: hosted
    ids:
    - vs_1
    - files/*
  residency:
  - eu
  - us
  callers:
  - from:
    - CH
    - unknown
    residency:
    - eu
  second_worth: "0.02"
  score:
    quality: 1
    latency: 2
    cost: 3
    health: 4
    affinity: 5
    queue: 6
  overrides:
  - connect_timeout
  - first_byte_timeout
  - idle_timeout
  - total_timeout
  - strategy
  - region
  allowed_ips:
  - 127.0.0.0/8
  - "::1/128"
  guardrails:
  - pii
  - names
  mcp:
    tools:
    - wiki/get_*
    prompts:
    - wiki/*
    resources:
    - wiki/docs/*
  environment: production
  labels:
    city: Zürich
    plan: pro
    seats: "12"
    trial: "false"
  substitutes:
  - model: full
    with:
    - local
    - hosted
    when:
    - failing
    - limited
    - out_of_budget
  - model: scored
    with:
    - local
    when:
    - always
  scenarios:
  - name: support
    models:
    - full
    - any-*
  other_scenarios:
  - local
  owner: api
- name: late
  max_stale_s: 86400
  weight: 1
  priority: interactive
  idempotency_fallback: refuse
- name: masked
  limits:
    requests_per_min: 9001
    scope: mesh
  max_stale_s: 86400
  weight: 1
  priority: interactive
  idempotency_fallback: refuse
  guardrails:
  - reversible
  environment: staging
  labels:
    team: ads
  display_name: Équipe données
  provider_tools:
  - mcp
  - web
  retain_prompts: false
- name: people
  max_stale_s: 86400
  weight: 1
  priority: interactive
  idempotency_fallback: refuse
apps:
- tenant: acme
  name: chat
- tenant: crashed
  name: chat
- tenant: early
  name: chat
- tenant: full
  name: web
  limits:
    requests_per_s: 101
    concurrency: 55
    streams: 46
    requests_per_min: 1002
    tokens_per_min: 100003
    tokens_per_day: 10000004
  overrides:
  - strategy
  - region
  allowed_ips:
  - 127.0.0.0/16
  guardrails:
  - policy
  mcp:
    tools:
    - wiki/get_page
    prompts:
    - wiki/summary
    resources:
    - wiki/docs/a
  environment: staging
  labels:
    team: web
  owner: api
- tenant: late
  name: chat
- tenant: masked
  name: chat
  limits:
    concurrency: 77
    scope: edge
  display_name: Chat
- tenant: masked
  name: personal-keys
  personal_keys:
    issuer: directory
    everyone: true
    lifetime_s: 2592000
- tenant: people
  name: personal-keys
  personal_keys:
    issuer: company
    groups:
    - engineers
    - analysts
    claims:
      team:
      - ads
      - web
    models:
    - local
    - any-*
    lifetime_s: 604800
    paused: true
    removed:
    - bob@example.com
    - user-9
keys:
- name: acme
  tenant: acme
  app: chat
  hash: sha256:99f85bf52788a90f9d5605c2a7dccac3b0e1bda1abf06fed912ff9802a49e3ee
  debug: false
  revoked: false
  priority: interactive
- name: appended
  tenant: acme
  app: chat
  hash: sha256:03cfd43dd740579912ea3125a26508c6db631e44ecd6eb8713f396bc43bfbc2e
  debug: false
  revoked: false
  priority: interactive
  owner: api
- name: crashed
  tenant: crashed
  app: chat
  hash: sha256:1db31975c60911520ce0ef6f865cc1806325c4b7af568f184d3aa62a824fde9e
  debug: false
  revoked: false
  priority: interactive
- name: early
  tenant: early
  app: chat
  hash: sha256:51e501017d524c3b90fed322dd9f15951ef6d8ee0db1a0f3dce52ba21df7c2d3
  debug: false
  revoked: false
  priority: interactive
- name: full
  tenant: full
  app: web
  hash: sha256:aef27c84d1fd0af9c2f678beccc2bb7ebfcc639c0b3e478af57a6382c193f272
  limits:
    requests_per_s: 101
    concurrency: 55
    streams: 46
    requests_per_min: 1002
    tokens_per_min: 100003
    tokens_per_day: 10000004
  models:
  - full
  - ruled
  debug: true
  revoked: false
  expires: "2099-01-31T00:00:00Z"
  priority: batch
  overrides:
  - region
  allowed_ips:
  - 127.0.0.1/32
  guardrails:
  - abuse
  mcp:
    tools:
    - wiki/get_page
    prompts:
    - wiki/summary
    resources:
    - wiki/docs/a
  environment: test
  labels:
    cost_centre: "42"
  owner: api
- name: late
  tenant: late
  app: chat
  hash: sha256:e2043f744aefd43939d969b84a07490c569537579538de66c256da614f1233c4
  debug: false
  revoked: false
  priority: interactive
- name: machine
  tenant: full
  app: web
  certificate: machine.test
  debug: false
  revoked: false
  priority: interactive
- name: masked
  tenant: masked
  app: chat
  hash: sha256:a3eb43da782b3e6376021cc549d6eab5b3b5d869a6c42203f1f53ff7a168b900
  debug: false
  revoked: false
  priority: interactive
  display_name: Laptop
- name: minted
  tenant: acme
  app: chat
  hash: sha256:e8dd0517914f7e330395bcc7ca8222492d8b34bb86bac2d00b241d1743465ad0
  debug: false
  revoked: false
  priority: interactive
  labels:
    team: sales
  owner: api
- name: paused
  tenant: masked
  app: chat
  hash: sha256:3b705639e9de39efe1ff951e7443f2e2e52efa7f995b3d63033f5a62c7be2156
  debug: false
  revoked: false
  priority: interactive
  paused: true
- name: personal
  tenant: people
  app: personal-keys
  hash: sha256:48ab917393ca4c9b534ca3461cf8ac767c82a53129525367a845bb3c27aa8cca
  debug: false
  revoked: false
  priority: interactive
  person:
    issuer: company
    subject: user-1
    name: Ann Example
    email: ann@example.com
    lapses: "2099-02-01T00:00:00Z"
- name: revoked
  tenant: acme
  app: chat
  hash: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  debug: false
  revoked: true
  priority: interactive
providers:
- name: aws
  dialect: bedrock
  base_url: http://127.0.52.1:18200
  auth:
    region: eu-west-1
    service: sagemaker
    scheme: aws_identity
- name: azure
  dialect: openai
  base_url: http://127.0.52.1:18200
  auth:
    scope: http://127.0.52.1:18200/.default
    scheme: azure_identity
- name: catalogued
  dialect: openai
  base_url: http://127.0.52.1:18200
  default_prices:
    tools:
      file_search: "0.0025"
    reported_cost: true
    unlisted:
      input: "12.5"
      cached_input: "1.25"
      cache_write: "15.625"
      output: "75"
  catalogue: openai
  keys:
  - name: a
    weight: 1
    concurrency: 11
    limit_scope: region
  - name: b
    weight: 1
    concurrency: 12
    limit_scope: edge
- name: checker
  dialect: openai
  base_url: http://127.0.52.1:18200
  region: eu
  direct:
  - eu
  auth:
    scheme: bearer
  keys:
  - name: api
    weight: 1
- name: estimated
  dialect: openai
  base_url: http://127.0.52.1:18200
  default_prices:
    unlisted:
      input: "11"
      output: "44"
  flex_batches: true
- name: exchange
  dialect: mcp
  base_url: http://127.0.52.1:18200
  auth:
    token_url: http://127.0.52.1:18200/token
    params:
      scope: tools
    client_auth: basic
    scheme: oauth2
- name: full
  dialect: openai
  base_url: http://127.0.52.1:18200
  region: eu
  direct:
  - eu
  - us
  auth:
    name: x-token
    prefix: "Token "
    scheme: header
  request:
    chat_path: /chat/{{model}}
    stream_path: /stream?model={{model}}
    embeddings_path: /embed
    paths:
      rerank: /rerank
    headers:
      x-note:
        literal: ${NOT_A_VARIABLE}
      x-team: compat
    cap_field: max_completion_tokens
    rename:
      user: end_user
    remove:
    - logit_bias
    set:
      options:
        safe: true
        depth: 2
    unpriced: refuse
    allow:
    - service_tier
  traits:
    family: claude
    service: openrouter
    vision: true
    tools: false
    sampling:
    - temperature
    - top_p
    - top_k
    - min_p
    - seed
    - frequency_penalty
    - presence_penalty
    - repetition_penalty
    - logit_bias
    sampling_while_reasoning:
    - seed
    temperature_excludes_top_p: true
    max_temperature: 1.5
    min_top_p: 0.01
    max_top_p: 0.99
    max_penalty: 1.25
    max_top_k: 40
    max_stop_sequences: 4
    min_output_cap: 16
    reasoning:
    - "off"
    - adaptive
    - effort
    - budget
    efforts:
    - minimal
    - low
    - medium
    - high
    - xhigh
    - max
    reasons_by_default: false
    min_reasoning_budget: 128
    max_reasoning_budget: 2048
    earlier_reasoning: signed
    signature_family: anthropic
    signed_tool_calls: false
    tools_need_responses: with_effort
    forced_tool_choice: true
    strict_tools: false
    tool_history_needs_tools: true
    max_tool_name_length: 64
    tool_name_characters: dotted
    min_tool_id_length: 9
    max_tool_id_length: 41
    tool_id_characters: word
    max_user_id_length: 63
    system_messages: first
    alternating_roles: true
    user_first: false
    user_after_tool_result: true
    prefill: false
    image_types:
    - png
    - jpeg
    - gif
    - webp
    - heic
    - heif
    - bmp
    - tiff
    - avif
    media_url_needs_type: true
    schema: openapi
    cache_marks: 3
    auto_cache: true
    cache_key: false
    cache_breakpoints: true
    reasoning_in_tool_ids: false
    streaming: true
  apis:
    anthropic:
      enabled: true
      request:
        chat_path: /messages
        unpriced: allow
    gemini:
      enabled: true
      request:
        headers:
          x-api: gemini
        unpriced: drop
    responses:
      enabled: true
      request:
        chat_path: /responses
  errors:
  - status: 400
    code: too_long
    message:
    - too many tokens
    means: context_too_long
  - code: e0
    means: invalid_request
  - code: e1
    means: content_filtered
  - code: e2
    means: body_too_large
  - code: e3
    means: forbidden
  - code: e4
    means: not_found
  - code: e5
    means: model_missing
  - code: e6
    means: upstream_rate_limited
  - code: e7
    means: quota_exhausted
  - code: e8
    means: upstream_auth
  - code: e9
    means: model_gpu_oom
  - code: e10
    means: broken_replica
  - code: e11
    means: upstream_timeout
  - code: e12
    means: upstream_error
  response:
    headers:
    - x-acme-*
  network:
    proxy: none
  status_feed:
    url: http://127.0.52.1:18200/status
    components:
    - api
    demote_at: major_outage
    every_s: 600
  default_prices:
    service_tiers:
      flex:
        times: "0.5"
      priority:
        times: "2"
      fast:
        times: "3"
      ultrafast:
        times: "4"
    web_search: "0.01"
  keys:
  - name: a
    weight: 3
    concurrency: 50
    requests_per_min: 500
    tokens_per_min: 80000
    requests_per_s: 20
    streams: 40
    tokens_per_day: 9000000
  - name: b
    weight: 1
  limits:
    requests_per_min: 6000
    tokens_per_min: 7000000
  owner: api
- name: google
  dialect: gemini
  base_url: http://127.0.52.1:18200
  auth:
    scheme: google_identity
- name: hmac
  dialect: ollama
  base_url: http://127.0.52.1:18200
  auth:
    sign: |-
      {{method}}
      {{path}}
      {{body_sha256}}
    headers:
      x-signature: "{{key_id}}:{{signature}}"
    encoding: base64
    scheme: hmac
- name: jwt
  dialect: cohere
  base_url: http://127.0.52.1:18200
  auth:
    algorithm: HS256
    key_id: one
    claims:
      iss: compat
    lifetime_s: 300
    token_url: http://127.0.52.1:18200/token
    scheme: jwt
- name: oauth2
  dialect: responses
  base_url: http://127.0.52.1:18200
  auth:
    token_url: http://127.0.52.1:18200/token
    params:
      scope: models
    client_auth: post
    scheme: oauth2
- name: own
  dialect: openai
  base_url: http://127.0.52.1:18200
  auth:
    scheme: client
- name: preset
  dialect: anthropic
  base_url: http://127.0.52.1:18200
  apis:
    openai:
      enabled: true
      request:
        chat_path: /compatible
  network:
    proxy: http://127.0.52.1:18200
  default_prices:
    service_tiers:
      fast:
        times: "2"
    web_search: "0.01"
    tools:
      code_execution: "0.0042"
    unlisted:
      input: "10"
      cached_input: "1"
      cache_write: "12.5"
      output: "50"
  catalogue: anthropic
- name: query
  dialect: gemini
  base_url: http://127.0.52.1:18200
  auth:
    name: key
    scheme: query
  apis:
    openai:
      enabled: false
- name: sigv4
  dialect: bedrock
  base_url: http://127.0.52.1:18200
  auth:
    region: eu-central-1
    service: bedrock
    scheme: sigv4
- name: vault
  dialect: openai
  base_url: http://127.0.52.1:18200
- name: vendor
  dialect: openai
  base_url: http://127.0.52.1:18200
models:
- name: adapter
  dialect: openai
  operations:
  - chat
  price:
    input: "3"
    output: "15"
  output_cap: 512
  replicas: []
  lora:
    base: base
    path: adapters/sql
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: any-*
  upstream_model: any-*
  dialect: openai
  traits:
    vision: false
    tools: true
    streaming: true
  operations:
  - chat
  price:
    input: "3"
    output: "15"
  output_cap: 256
  tokenizer: cl100k_base
  replicas: []
  provider: vendor
  verify:
    max_cost: "0.07"
    skip:
    - price
    - caps
    - tokenizer
    - authentication
    - streaming
    - tools
    - output_cap
    - context
    - rate_limits
    - errors
    - billing
    sample_model: any-one
    sample_request:
      temperature: 0
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  status: draft
  billing_unit: token
  flat_price: true
- name: base
  dialect: openai
  traits:
    service: vllm
  operations:
  - chat
  - completions
  price:
    input: "3"
    output: "15"
  output_cap: 512
  continuation:
    prefill: vllm
    attempts: 3
    max_text_bytes: 32768
  serving:
    balance: round_robin
    slow_ms: 3000
    hedge: true
    probe: true
    latch_on: []
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: bounded
  dialect: openai
  operations:
  - chat
  price:
    input: "0"
    output: "0"
  output_cap: 128
  serving:
    balance: affinity
    slow_ms: 3000
    hedge: true
    probe: true
    latch_on: []
    placement:
      weights_gb: 24
      cache_gb: 0
      load_s: 60
      critical: false
      version: v1
      min_replicas: 1
      max_replicas: 9
      per_region:
        us:
          min_replicas: 2
          max_replicas: 4
      gpus: 8
      gpu_types:
      - a100
      - h100
      concurrency: 31
      requests_per_s: 32
      requests_per_min: 933
      tokens_per_min: 70035
      weight: 7
      tags:
        pool: shared
      standby: true
      streams: 34
      tokens_per_day: 8000036
      limit_scope: region
      authenticated: true
  replicas: []
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  status: disabled
  catalogue_date: "2027-01-02"
- name: crm
  dialect: mcp
  operations:
  - mcp
  replicas: []
  provider: exchange
  mcp:
    default_price: "0"
    approval: pinned
    refresh_s: 30
    forward:
      token: exchange
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: discovered
  dialect: openai
  operations:
  - chat
  price:
    input: "0"
    output: "0"
  serving:
    balance: affinity
    slow_ms: 3000
    hedge: true
    probe: true
    latch_on: []
    on_demand: true
    health_path: /health
  replicas:
  - name: a
    region: us
    url: http://localhost:18200/a
    concurrency: 5
    limit_scope: region
    discover: a
  - name: b
    region: us
    url: http://localhost:18200/b
    discover: aaaa
  - name: c
    region: us
    url: http://localhost:18200/c
    discover: ip
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue_date: "2027-01-02"
- name: engine
  dialect: openai
  traits:
    service: vllm
  operations:
  - chat
  - completions
  price:
    input: "0"
    output: "0"
  output_cap: 64
  serving:
    balance: affinity
    slow_ms: 3000
    hedge: true
    probe: true
    latch_on: []
    cache_salt: false
    client_priority: true
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue_date: "2027-01-02"
- name: full
  upstream_model: meta/llama-3
  dialect: openai
  request:
    chat_path: /chat/{{model}}
    stream_path: /stream?model={{model}}
    embeddings_path: /embed
    paths:
      rerank: /rerank
    headers:
      x-note:
        literal: ${NOT_A_VARIABLE}
      x-team: compat
    cap_field: max_completion_tokens
    rename:
      user: end_user
    remove:
    - logit_bias
    set:
      options:
        safe: true
        depth: 2
    unpriced: refuse
    allow:
    - service_tier
  traits:
    family: claude
    service: openrouter
    vision: true
    tools: false
    sampling:
    - temperature
    - top_p
    - top_k
    - min_p
    - seed
    - frequency_penalty
    - presence_penalty
    - repetition_penalty
    - logit_bias
    sampling_while_reasoning:
    - seed
    temperature_excludes_top_p: true
    max_temperature: 1.5
    min_top_p: 0.01
    max_top_p: 0.99
    max_penalty: 1.25
    max_top_k: 40
    max_stop_sequences: 4
    min_output_cap: 16
    reasoning:
    - "off"
    - adaptive
    - effort
    - budget
    efforts:
    - minimal
    - low
    - medium
    - high
    - xhigh
    - max
    reasons_by_default: false
    min_reasoning_budget: 128
    max_reasoning_budget: 2048
    earlier_reasoning: signed
    signature_family: anthropic
    signed_tool_calls: false
    tools_need_responses: with_effort
    forced_tool_choice: true
    strict_tools: false
    tool_history_needs_tools: true
    max_tool_name_length: 64
    tool_name_characters: dotted
    min_tool_id_length: 9
    max_tool_id_length: 41
    tool_id_characters: word
    max_user_id_length: 63
    system_messages: first
    alternating_roles: true
    user_first: false
    user_after_tool_result: true
    prefill: false
    image_types:
    - png
    - jpeg
    - gif
    - webp
    - heic
    - heif
    - bmp
    - tiff
    - avif
    media_url_needs_type: true
    schema: openapi
    cache_marks: 3
    auto_cache: true
    cache_key: false
    cache_breakpoints: true
    reasoning_in_tool_ids: false
    streaming: true
  apis:
    anthropic:
      enabled: false
    gemini:
      enabled: false
    responses:
      enabled: false
  errors:
  - status: 503
    code: busy
    message:
    - try later
    means: model_overloaded
  response:
    headers:
    - x-build
    embedding_space: llama
  schema:
    request: "{\"type\":\"object\",\"required\":[\"model\"]}"
    response: "{\"type\":\"object\"}"
    inputs: []
    outputs: []
  operations:
  - chat
  - embeddings
  - completions
  - rerank
  price:
  - input: "1"
    output: "2"
  - input: "3"
    cached_input: "0.3"
    cache_write: "3.75"
    cache_write_1h: "6.5"
    audio_input: "7"
    output: "15"
    reasoning: "16"
    audio_output: "17"
    image_output: "18"
    image: "0.04"
    second: "0.0005"
    call: "0.001"
    web_search: "0.02"
    tiers:
    - input: "4"
      cached_input: "0.4"
      cache_write: "5"
      cache_write_1h: "8.5"
      audio_input: "9"
      output: "20"
      reasoning: "21"
      audio_output: "22"
      image_output: "23"
      image: "0.05"
      second: "0.0006"
      call: "0.002"
      web_search: "0.03"
      above: 4000
    from: "2025-01-01T00:00:00Z"
    service_tiers:
      flex:
        input: "1.8"
        cached_input: "0.18"
        cache_write: "2.25"
        cache_write_1h: "3.9"
        audio_input: "4.2"
        output: "9"
        reasoning: "9.6"
        audio_output: "10.2"
        image_output: "10.8"
        image: "0.04"
        second: "0.0005"
        call: "0.001"
        web_search: "0.02"
        tiers:
        - input: "2.4"
          cached_input: "0.24"
          cache_write: "3"
          cache_write_1h: "5.1"
          audio_input: "5.4"
          output: "12"
          reasoning: "12.6"
          audio_output: "13.2"
          image_output: "13.8"
          image: "0.05"
          second: "0.0006"
          call: "0.002"
          web_search: "0.03"
          above: 4000
      priority:
        input: "6"
        cached_input: "0.6"
        cache_write: "7.5"
        cache_write_1h: "13"
        audio_input: "14"
        output: "30"
        reasoning: "31"
        audio_output: "32"
        image_output: "33"
        image: "0.06"
        second: "0.0007"
        call: "0.003"
        web_search: "0.04"
        tiers:
        - input: "8"
          cached_input: "0.6"
          cache_write: "7.5"
          cache_write_1h: "13"
          audio_input: "14"
          output: "30"
          reasoning: "31"
          audio_output: "32"
          image_output: "33"
          image: "0.06"
          second: "0.0007"
          call: "0.003"
          web_search: "0.04"
          above: 5000
      fast:
        input: "7.5"
        cached_input: "0.75"
        cache_write: "9.375"
        cache_write_1h: "16.25"
        audio_input: "17.5"
        output: "37.5"
        reasoning: "40"
        audio_output: "42.5"
        image_output: "45"
        image: "0.04"
        second: "0.0005"
        call: "0.001"
        web_search: "0.02"
        tiers:
        - input: "10"
          cached_input: "1"
          cache_write: "12.5"
          cache_write_1h: "21.25"
          audio_input: "22.5"
          output: "50"
          reasoning: "52.5"
          audio_output: "55"
          image_output: "57.5"
          image: "0.05"
          second: "0.0006"
          call: "0.002"
          web_search: "0.03"
          above: 4000
      ultrafast:
        input: "15"
        cached_input: "1.5"
        cache_write: "18.75"
        cache_write_1h: "32.5"
        audio_input: "35"
        output: "75"
        reasoning: "80"
        audio_output: "85"
        image_output: "90"
        image: "0.04"
        second: "0.0005"
        call: "0.001"
        web_search: "0.02"
        tiers:
        - input: "20"
          cached_input: "2"
          cache_write: "25"
          cache_write_1h: "42.5"
          audio_input: "45"
          output: "100"
          reasoning: "105"
          audio_output: "110"
          image_output: "115"
          image: "0.05"
          second: "0.0006"
          call: "0.002"
          web_search: "0.03"
          above: 4000
  context: 32768
  output_cap: 4096
  image_tokens: 1500
  audio:
    tokens_per_s: 25
    least_kbps: 16
    most_tokens: 6000
  file_tokens: 2500
  shadow:
    model: hosted
    share: "0.05"
    concurrency: 4
  serving:
    speed:
      first_token_ms: 80
      prefill_tokens_per_s: 9000
      decode_tokens_per_s: 60
      slots: 16
      input_tokens: 700
      output_tokens: 150
    balance: headroom
    slow_ms: 2500
    hedge: false
    probe: false
    latch_after_s: 900
    latch_on:
    - region_down
    - overbilling
    metrics_path: /metrics
    metrics_port: 18200
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
    concurrency: 80
    requests_per_s: 30
    requests_per_min: 900
    tokens_per_min: 70000
    tokens_per_day: 8000000
    streams: 60
    weight: 7
    tags:
      pool: private
    authenticated: true
  - name: b
    region: us
    url: http://127.0.52.1:18200/b
    standby: true
  queue:
    depth: 100
    tenant_depth: 25
    timeout_ms: 9000
  registration:
    max_replicas: 12
    timeout_s: 30
  provider: full
  timeouts:
    connect_ms: 1500
    first_byte_ms: 20000
    idle_ms: 30000
    total_ms: 400000
  limits:
    requests_per_s: 101
    concurrency: 55
    streams: 46
    requests_per_min: 1002
    tokens_per_min: 100003
    tokens_per_day: 10000004
  tenants:
  - full
  status: deprecated
  deprecated_at: "2025-02-01T00:00:00Z"
  sunset_at: "2099-03-01T00:00:00Z"
  priority: -2
  retries: 3
  quality: 85
  build_version: q-2025-01
  owner: api
- name: hosted
  dialect: openai
  operations:
  - chat
  price:
    input: "2.5"
    output: "10"
    call: "0.001"
  context: 8192
  output_cap: 64
  replicas: []
  provider: vendor
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: iris
  dialect: kserve-grpc
  operations:
  - infer
  price:
    input: "0"
    output: "0"
  replicas:
  - name: a
    region: us
    url: grpc://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue_date: "2027-01-02"
- name: lily
  dialect: kserve
  operations:
  - infer
  price:
    input: "0"
    output: "0"
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue_date: "2027-01-02"
- name: listed
  dialect: openai
  operations:
  - chat
  price:
    input: "2"
    cached_input: "0.5"
    output: "8"
    web_search: "0.025"
    service_tiers:
      priority:
        input: "3.5"
        cached_input: "0.875"
        output: "14"
        web_search: "0.025"
  context: 1047576
  output_cap: 32768
  replicas: []
  provider: catalogued
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue: openai/gpt-4.1
  catalogue_date: "2027-01-02"
- name: listener
  dialect: triton
  schema:
    inputs:
    - name: AUDIO
      datatype: INT16
      shape:
      - -1
      optional: false
    - name: COUNT
      datatype: INT32
      shape:
      - 1
      optional: false
    - name: RATE
      datatype: INT64
      shape:
      - 1
      optional: true
    outputs:
    - name: TEXT
      datatype: BYTES
      shape:
      - -1
      optional: false
    wav:
      sample: s16
      rate: 16000
      channels: 1
  operations:
  - transcriptions
  - infer
  price:
    input: "100"
    output: "0"
  audio:
    tokens_per_s: 1
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  tensors:
    inputs:
      AUDIO: samples
      COUNT: sample_count
      RATE: sample_rate
    outputs:
      text: TEXT
  max_audio_s: 600
- name: local
  dialect: openai
  operations:
  - chat
  price:
    input: "3"
    output: "15"
  context: 8192
  output_cap: 64
  serving:
    balance: affinity
    slow_ms: 3000
    hedge: true
    probe: false
    latch_on: []
  replicas:
  - name: a
    region: eu
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: mail
  dialect: mcp
  operations:
  - mcp
  replicas: []
  provider: exchange
  mcp:
    default_price: "0"
    approval: pinned
    refresh_s: 30
    forward:
      token: on_behalf_of
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: mapped
  dialect: mapped
  request:
    chat_path: /generate
  mapping:
    call:
      turns: "{{messages}}"
      limit: "{{max_tokens}}"
      stream: "{{stream}}"
    message:
      who: "{{role}}"
      says: "{{text}}"
    turn: |
      {{role}}: {{text}}
    roles:
      assistant: bot
      system: rules
      user: human
    answer:
      text: /text
      thought: /thought
      finish: /reason
      input_tokens: /in
      cached_tokens: /cached
      output_tokens: /out
    stream:
      framing: sse
      skip: /special
      cumulative: true
      end_mark: "[END]"
      ends_with_body: false
      always: false
      text: /d/text
      thought: /d/thought
      finish: /d/reason
      input_tokens: /d/in
      cached_tokens: /d/cached
      output_tokens: /d/out
    finish:
      eos: stop
      limit: length
      more: unfinished
      unsafe: content_filter
    error:
      message: /fault/text
      code: /fault/code
      status:
        busy: 503
        fine: 200
    encoding: json
  operations:
  - chat
  price:
    input: "3"
    output: "15"
  output_cap: 512
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: media
  dialect: openai
  operations:
  - chat
  price:
  - input: "1"
    output: "2"
    image_input: "3"
    video_input: "4"
    cached_audio: "0.5"
    cached_image: "0.6"
    tiers:
    - input: "5"
      output: "2"
      image_input: "6"
      video_input: "7"
      cached_audio: "0.7"
      cached_image: "0.8"
      above: 4000
    service_tiers:
      priority:
        input: "8"
        output: "9"
        image_input: "10"
        video_input: "11"
        cached_audio: "0.9"
        cached_image: "1.1"
  - input: "0.5"
    output: "1"
    hours:
    - mon-fri 16:30-00:30
    - sat-sun 00:00-00:00
  output_cap: 64
  replicas: []
  provider: estimated
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: moderator
  dialect: openai
  operations:
  - moderations
  price:
    input: "0"
    output: "0"
  serving:
    balance: weighted
    slow_ms: 3000
    hedge: true
    probe: true
    latch_on: []
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: packed
  dialect: mapped
  mapping:
    call:
      method: generate
      params:
        turns: "{{messages}}"
        limit: "{{max_tokens}}"
        stream: "{{stream}}"
      jsonrpc: "2.0"
      id: 1
    message:
      content: "{{text}}"
      role: "{{role}}"
    turn: |
      {{role}}: {{text}}
    roles: {}
    answer:
      text: /result/text
      finish: /result/reason
    stream:
      framing: messages
      cumulative: false
      ends_with_body: false
      always: false
      text: /params/text
      finish: /result/reason
    finish:
      eos: stop
    error:
      message: /error/message
      code: /error/code
      status:
        "-32602": 400
    encoding: msgpack
  operations:
  - chat
  price:
    input: "0"
    output: "0"
  replicas:
  - name: a
    region: us
    url: tcp://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue_date: "2027-01-02"
- name: painter
  dialect: openai
  operations:
  - images
  - image_edits
  price:
    input: "0"
    output: "0"
    image: "0.04"
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  billing_unit: image
- name: placed
  dialect: openai
  operations:
  - chat
  price:
    input: "3"
    output: "15"
  output_cap: 128
  serving:
    speed:
      first_token_ms: 80
      prefill_tokens_per_s: 9000
      decode_tokens_per_s: 60
      slots: 16
      input_tokens: 700
      output_tokens: 150
    balance: least_outstanding
    slow_ms: 3000
    hedge: true
    probe: true
    latch_on: []
    placement:
      weights_gb: 16
      cache_gb: 8
      load_s: 90
      critical: true
      regions:
      - ap
      - us
      version: v7
  replicas: []
  verify:
    required: true
    every_s: 31536000
    suspend_after: 3
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  status: disabled
- name: rose
  dialect: triton-grpc
  operations:
  - infer
  price:
    input: "0"
    output: "0"
  replicas:
  - name: a
    region: us
    url: grpc://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue_date: "2027-01-02"
- name: scale
  dialect: triton
  schema:
    inputs:
    - name: FACTOR
      datatype: FP32
      shape:
      - -1
      - 1
      optional: false
    - name: BIAS
      datatype: FP64
      shape:
      - -1
      - 1
      optional: false
    - name: FILE
      datatype: BYTES
      shape:
      - -1
      - 1
      optional: false
    outputs:
    - name: SCALED
      datatype: FP32
      shape:
      - -1
      - -1
      optional: false
  operations:
  - infer
  price:
    input: "0"
    output: "0"
    call: "0.0001"
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  tensors:
    inputs:
      BIAS:
        value: 0.5
      FACTOR:
        parameter: factor
        default: 2
      FILE: bytes
    outputs:
      scaled:
        tensor: SCALED
        format: list
  batching:
    max_requests: 16
    max_inputs: 64
    max_wait_ms: 20
  billing_unit: call
- name: search
  dialect: mcp
  operations:
  - mcp
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  mcp:
    default_price: "0"
    approval: any
    refresh_s: 30
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: short/*
  upstream_model: "*"
  dialect: openai
  operations:
  - chat
  - embeddings
  - completions
  - moderations
  - images
  - image_edits
  - transcriptions
  - translations
  - speech
  - realtime
  replicas: []
  provider: catalogued
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  tenants:
  - full
  short_names: true
  catalogue_date: "2027-01-02"
- name: stores
  dialect: openai
  operations:
  - passthrough
  replicas: []
  provider: catalogued
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  tenants:
  - full
  - masked
  passthrough:
    paths:
    - methods:
      - POST
      path: /v1/vector_stores/*/search
      price: "0.0025"
    - methods:
      - GET
      - PUT
      - PATCH
      - DELETE
      path: /v1/vector_stores/**
      price: "0"
    key: b
    shared: true
- name: streamed
  dialect: mapped
  request:
    chat_path: /lines
  mapping:
    call:
      prompt: "{{prompt}}"
      limit: "{{max_tokens}}"
    message:
      content: "{{text}}"
      role: "{{role}}"
    turn: |
      <{{role}}>{{text}}
    roles: {}
    answer:
      text: /text
    stream:
      framing: ndjson
      cumulative: false
      ends_with_body: true
      always: true
      text: /text
    finish: {}
    encoding: json
  operations:
  - chat
  price:
    input: "0"
    output: "0"
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue_date: "2027-01-02"
- name: tickets
  dialect: mcp
  operations:
  - mcp
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200/mcp?team=a
  mcp:
    default_price: "0"
    approval: pinned
    refresh_s: 30
    forward:
      identity: true
      claims:
        x-mail: email
      headers:
        x-project: x-client-project
      token: unchanged
    keep_stateless: true
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
- name: tools
  dialect: openai
  traits:
    schema_rules:
    - object_tools
    - array_items
    - always_strict
    - closed
    - all_required
    - object_output
    - no_bounds
    - no_recursion
    - small
    output_formats:
    - json_object
    - json_schema
    - with_tools
    web_search: true
    reasoning_summary: false
    message_phases: true
  operations:
  - chat
  price:
    input: "1"
    output: "2"
    tools:
      code_execution: "0.002"
      file_search: "0.003"
      image_generation: "0.07"
      image_generation_medium: "0.006"
      image_generation_low: "0.005"
      web_fetch: "0.01"
      maps: "0.008"
      x_search: "0.011"
      advisor: "0.001"
      other: "0.009"
      grounded_prompt: "0.004"
    reported_cost: true
  output_cap: 64
  replicas: []
  provider: catalogued
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  catalogue: none
  catalogue_date: "2027-01-02"
  default_parameters:
    options:
      depth: 2
    reasoning_effort: high
    temperature: 0.25
- name: voice
  dialect: openai
  operations:
  - translations
  - speech
  - realtime
  price:
    input: "0"
    output: "0"
    second: "0.001"
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
  billing_unit: second
- name: wiki
  dialect: mcp
  operations:
  - mcp
  replicas:
  - name: a
    region: us
    url: http://127.0.52.1:18200
  mcp:
    default_price: "0.001"
    prices:
      crawl: "0.02"
    approval: pinned
    approved:
      get_page: 0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
    refresh_s: 3600
  timeouts:
    connect_ms: 2000
    first_byte_ms: 60000
    idle_ms: 60000
    total_ms: 600000
    unset:
    - first_byte_ms
    - idle_ms
groups:
- name: cheapest
  models:
  - local
  - hosted
  strategy: cheapest
  latency_budget_ms: 800
- name: fastest
  models:
  - local
  - hosted
  strategy: fastest
- name: idlest
  models:
  - local
  - hosted
  strategy: least_outstanding
- name: rotating
  models:
  - local
  - hosted
  strategy: round_robin
- name: scored
  models:
  - model: local
    quality: 70
    weight: 2
  - model: hosted
    quality: 90
    weight: 5
  learn:
    explore_percent: 4
    half_life_s: 1200
  score:
    quality: 6
    latency: 5
    cost: 4
    health: 3
    affinity: 2
    queue: 1
  tenants:
  - full
  owner: api
- name: weighted
  models:
  - model: local
    weight: 3
  - hosted
  strategy: weighted
routes:
- name: cached
  aliases: []
  strategy: ordered
  targets:
  - model: local
    weight: 1
  cache:
    ttl_s: 600
    scope: tenant
- name: confined
  aliases: []
  strategy: ordered
  targets:
  - model: local
    weight: 1
  rules:
  - name: all
    when: caller.labels.team == "ads"
    targets:
    - model: local
      parameters:
        max_tokens: 32
    - model: hosted
      parameters:
        temperature: 0.5
    exceptions:
    - next_rule
    - last_resort
    - substitutes
    - canaries
    - shadow
    - moderation
- name: ruled
  aliases:
  - ruled-too
  strategy: weighted
  targets:
  - model: full
    weight: 3
  - model: local
    weight: 2
  stale_if_error_s: 120
  last_resort: base
  cache:
    ttl_s: 300
    scope: user
  guardrails:
  - pii
  prompts:
  - tone
  shadow:
    model: hosted
    share: "0.25"
    concurrency: 2
  time_zone: Asia/Shanghai
  rules:
  - name: free
    when: caller.labels.plan == "free"
    time_zone: Europe/Zurich
    targets:
    - model: full
      weight: 4
    - model: local
      weight: 1
    parameters:
      frequency_penalty: 0.2
      max_tokens: 256
      min_p: 0.1
      presence_penalty: 0.3
      reasoning_effort: low
      repetition_penalty: 1.1
      seed: 7
      stop:
      - END
      temperature: 0.5
      top_k: 20
      top_p: 0.9
      verbosity: low
    replica_tags:
      pool: private
    max_cost: "0.05"
    min_quality: 60
    rules:
    - name: images
      when: "\"image\" in prompt.modalities"
      deny: Images need a paid plan.
  examples:
  - given:
      caller.labels:
        plan: free
      prompt.modalities:
      - image
      time: "2025-03-02T14:30:00Z"
    expect: images
  tenants:
  - full
  owner: api
- name: smart
  aliases: []
  strategy: ordered
  targets:
  - model: local
    weight: 1
  - model: hosted
    weight: 1
- name: thrifty
  aliases: []
  strategy: cheapest
  targets:
  - model: local
    weight: 1
  - model: hosted
    weight: 1
  cache:
    ttl_s: 60
    scope: key
  latency_budget_ms: 900
budgets:
- tenant: acme
  name: acme
  unit: usd
  window: total
  limit: "12.5"
  thresholds: []
  horizon_ms: 60000
- model: hosted
  shadow: true
  name: copies
  unit: usd
  window: week
  limit: "20"
  thresholds: []
  horizon_ms: 60000
- tenant: crashed
  name: crashed
  unit: usd
  window: total
  limit: "10"
  thresholds: []
  horizon_ms: 60000
- tenant: acme
  app: chat
  name: daily
  unit: tokens
  window: day
  time_zone: Asia/Kolkata
  limit: 10000000
  thresholds: []
  horizon_ms: 60000
- tenant: acme
  app: chat
  each: user
  name: each
  unit: usd
  window: total
  limit: "5"
  thresholds: []
  horizon_ms: 60000
- tenant: early
  name: early
  unit: usd
  window: rolling 86400s
  limit: "7"
  thresholds: []
  horizon_ms: 60000
- tenant: late
  name: late
  unit: usd
  window: rolling 86400s
  limit: "7"
  thresholds: []
  horizon_ms: 60000
- key: minted
  name: minted.budget
  unit: usd
  window: month
  limit: "25"
  thresholds: []
  horizon_ms: 60000
  owner: api
- provider: full
  overhead: true
  name: overhead
  unit: usd
  window: day
  limit: "3"
  thresholds: []
  horizon_ms: 60000
- tenant: people
  app: personal-keys
  each: user
  name: people
  unit: usd
  window: month
  limit: "100"
  thresholds: []
  horizon_ms: 60000
  user_limits:
    0123456789abcdef: "250"
- key: acme
  name: rolling
  unit: requests
  window: rolling 86400s
  limit: 500000
  thresholds: []
  horizon_ms: 60000
  when_short: queue
- tenant: full
  scenario: support
  name: scenario
  unit: input_tokens
  window: minute
  limit: 90000
  thresholds: []
  horizon_ms: 60000
- model: full
  name: soft
  unit: usd
  window: month
  limit: "100"
  mode: soft
  overdraft: "2.5"
  thresholds:
  - at: "0.8"
    do: warn
    except_keys: []
    except_tenants: []
  - at: "0.9"
    do: downgrade
    output_cap: 32
    cheapest: true
    features_off:
    - tools
    - "n"
    - reasoning
    - images
    - audio
    except_keys: []
    except_tenants: []
  - at: "1"
    do: refuse
    except_keys:
    - full
    except_tenants:
    - acme
  horizon_ms: 60000
- key: full
  name: tuned
  unit: output_tokens
  window: hour
  limit: 80000
  thresholds: []
  horizon_ms: 30000
  standing_ms: 120000
  when_short: lower_cap
  owner: api
- provider: vendor
  name: vendor
  unit: usd
  window: total
  limit: "9"
  thresholds: []
  horizon_ms: 60000
issuers:
- name: company
  url: http://127.0.52.1:18200/company
  jwks_url: http://127.0.52.1:18200/jwks
  allow_http: true
  algorithms:
  - RS256
  - RS384
  - RS512
  - PS256
  - PS384
  - PS512
  - ES256
  - ES384
  - EdDSA
  - EdDSA
  refresh_s: 3600
  max_stale_s: 172800
  audiences:
  - gateway
  require_at_jwt: true
  clients:
  - name: fixed
    claims:
      team: web
    tenant: full
    app: web
    user_claim: sub
    models:
    - ruled
  - name: claimed
    tenant_claim: org
    tenants:
    - acme
    - full
    app_claim: azp
  sign_in:
    client_id: console
    audience: admin
    groups_claim: teams
    scopes:
    - openid
    - profile
  deny:
    subjects:
    - retired
    token_ids:
    - token-1
  owner: api
- name: directory
  url: http://127.0.52.1:18200/directory
  jwks_url: http://127.0.52.1:18200/jwks
  allow_http: true
  algorithms:
  - RS256
  refresh_s: 300
  max_stale_s: 86400
  audiences:
  - gateway
  audience_claim: azp
  accept_id_tokens: true
  client_scopes:
  - tools.use
  clients:
  - name: all
    tenant: masked
    app: chat
  sign_in:
    client_id: console
    confidential: true
    groups_claim: groups
    name_claim: nickname
- name: inline
  url: http://127.0.52.1:18200/inline
  jwks: "{\"keys\":[{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"0AWKEoEwfbnHh5asJjeBBr6n-EJlf_NsKV87Xnw1tFY\",\"kid\":\"one\"}]}"
  algorithms:
  - EdDSA
  refresh_s: 300
  max_stale_s: 86400
  audiences:
  - gateway
  clients:
  - name: all
    tenant: full
    app: web
role_bindings:
- name: admins
  role: admin
  issuer: company
  groups:
  - admins
- name: auditors
  role: auditor
  issuer: company
  groups:
  - auditors
- name: claimed
  role: viewer
  issuer: directory
  claims:
    email:
    - ann@example.com
    team:
    - ads
    - web
- name: finances
  role: finance
  issuer: company
  groups:
  - finances
- name: full
  role: member
  tenant: full
  issuer: company
  groups:
  - web
  subjects:
  - user-1
  certificates:
  - laptop
  tokens:
  - deploy
  owner: api
- name: operators
  role: operator
  issuer: company
  groups:
  - operators
- name: viewers
  role: viewer
  issuer: company
  groups:
  - viewers
regions:
- name: eu
  at:
  - 50.11
  - 8.68
  owner: api
- name: us
  at:
  - 38.95
  - -77.45
guardrails:
- name: abuse
  stages:
  - request
  mode: enforce
  external:
    api: moderation
    model: moderator
    thresholds:
      violence: "0.8"
    timeout_ms: 2000
    on_error: block
    concurrency: 256
    stream: whole
- name: checked
  stages:
  - request
  - response
  mode: enforce
  external:
    api: litellm
    provider: checker
    timeout_ms: 2000
    on_error: block
    concurrency: 256
    stream: whole
- name: names
  stages:
  - response
  mode: observe
  external:
    api: presidio
    language: de
    entities:
    - PERSON
    threshold: "0.6"
    action: block
    url: http://127.0.52.1:18200
    region: eu
    timeout_ms: 2000
    on_error: block
    concurrency: 256
    stream: whole
- name: pii
  stages:
  - request
  - response
  mode: enforce
  rules:
  - name: mail
    detect: email
    action: mask
  - name: phone
    detect: phone
    action: mask
  - name: card
    detect: card
    action: block
  - name: iban
    detect: iban
    action: observe
  - name: keys
    detect: secret
    action: block
  - name: projects
    words:
    - bluebird
    - north star
    action: mask
    replacement: "[PROJECT]"
  - name: tickets
    pattern: T-\d{6}
    action: observe
  owner: api
- name: policy
  stages:
  - request
  - response
  mode: enforce
  external:
    api: litellm
    parameters:
      strict: true
    endpoints:
    - url: http://127.0.52.1:18200
      region: us
    - provider: checker
    timeout_ms: 500
    on_error: allow
    concurrency: 32
    stream: window
    window_chars: 256
    overlap_chars: 48
- name: rechecked
  stages:
  - request
  - response
  mode: enforce
  external:
    api: litellm
    provider: checker
    timeout_ms: 2000
    on_error: block
    concurrency: 256
    stream: whole
  recheck_history: true
- name: reversible
  stages:
  - request
  mode: enforce
  rules:
  - name: mail
    detect: email
    action: mask
  reversible: true
  blocked_history: replace
  on_unread: block
prompts:
- name: tone
  current: 1
  versions:
    "1": Be brief.
    "2": |-
      Be "kind".
      Say grüezi.
  owner: api
dns_zones:
- name: dns
  domain: mesh.example.com
  dns_port: 18253
  https_port: 18243
  ttl_s: 45
  geo_database: http://127.0.52.1:18200/cities.mmdb
  owner: api
integrations:
- name: acme
  acme:
    directory: https://127.0.52.1:18200/directory
    email: ops@example.com
    authorities: |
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
    certificates:
    - name: api
      domains:
      - api.example.com
      - "*.example.org"
      dns_alias: acme.mesh.example.com
      regions:
      - eu
      profile: shortlived
      generation: 2
    - name: www
      domains:
      - www.example.com
      challenge: http-01
- name: billing
  webhook:
    origin: http://127.0.52.1:18200
    events:
    - rollout.aborted
    - latch.set
  owner: api
- name: clickhouse
  clickhouse:
    url: https://127.0.52.1:18243
    database: rows
    table: copies
    user: compat
    authorities: |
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
    keep_untaken_days: 4
- name: kafka
  kafka:
    brokers:
    - 127.0.52.1:18292
    topic: receipts
    authorities: |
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
    sasl:
      mechanism: SCRAM-SHA-512
      user: compat
    keep_untaken_days: 3
- name: on-call
  webhook:
    origin: http://127.0.52.1:18200
    format: slack
    events:
    - problem.opened
- name: vault
  vault:
    url: http://127.0.52.1:18200
    prefix: secret/compat
    mount: secret
    namespace: team
    authorities: |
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
    refresh_s: 600
