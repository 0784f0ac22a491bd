providers:
  - {name: vendor, base_url: "https://vendor.test", region: eu}
  - {name: guard, base_url: "https://guard.test", region: us, direct: [us]}
models:
  - {name: m, provider: vendor}
  - {name: moderator, provider: vendor, operations: [moderations]}
  - name: github
    dialect: mcp
    replicas: [{name: r, region: eu, url: "http://tools.test:3001/mcp/v1"}]
    mcp:
      default_price: 0.001
      prices: {get_issue: 0.01, merge: 0.5}
      approved: {get_issue: abababababababababababababababababababababababababababababababab}
guardrails:
  - name: pii
    rules:
      - {name: mail, detect: email, action: mask, replacement: "[E]"}
      - {name: projects, words: [Zürich, blue heron], action: block}
      - {name: staff, pattern: 'EMP-\d{6}', action: observe}
  - name: names
    stages: [response]
    mode: observe
    external: {api: presidio, url: "http://presidio.test", region: eu, entities: [PERSON], threshold: 0.65, stream: window}
  - name: vendor
    external:
      api: litellm
      endpoints: [{provider: guard}, {url: "https://eu.guard.test", region: eu}]
      parameters: {policy: strict, levels: [1, 2]}
      on_error: allow
  - name: harm
    external: {api: moderation, model: moderator, thresholds: {self-harm/intent: 0.2}}
prompts:
  - name: house
    versions:
      2: Answer briefly.
      10: |
        Answer briefly.
        Cite "sources".
routes:
  - {name: chat, targets: [m], cache: {ttl_s: 300, scope: key}, guardrails: [pii, harm], prompts: [house@2]}
tenants:
  - name: acme
    residency: [eu]
    guardrails: [vendor]
    prompts: [house]
    content_log: {regions: [eu], redact: [pii]}
    mcp: {tools: ["github/get_*"], resources: ["github/file:///docs/*"]}
  - {name: globex}
apps:
  - {tenant: acme, name: web, guardrails: [names]}
  - {tenant: acme, name: closed, mcp: {}}
