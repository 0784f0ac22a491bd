# Real model servers behind the demo mesh: in region eu, and as providers behind central.
providers:
  - name: llm
    base_url: http://127.0.0.1:18104
    credential: sk-real-llm
  - name: embed
    base_url: http://127.0.0.1:18102
    credential: sk-real-embed
models:
  - name: smollm2-135m
    price: {input: 0.10, output: 0.30}
    context: 2048
    output_cap: 512
    tokenizer: smollm2
    replicas:
      - {name: llm-eu, region: eu, url: "http://127.0.0.1:18101"}
  - name: all-minilm-l6-v2
    operations: [embeddings]
    price: {input: 0.01}
    replicas:
      - {name: embed-eu, region: eu, url: "http://127.0.0.1:18102"}
  - name: smollm2-relayed
    upstream_model: smollm2-135m
    price: {input: 0.10, output: 0.30}
    context: 2048
    output_cap: 512
    provider: llm
  - name: minilm-relayed
    upstream_model: all-minilm-l6-v2
    operations: [embeddings]
    price: {input: 0.01}
    provider: embed
