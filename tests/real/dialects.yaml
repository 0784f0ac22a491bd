# Real servers by their other doors: in region eu, and behind central.
providers:
  - {name: llm-responses, dialect: responses, base_url: "http://127.0.0.1:18104", credential: sk-real-llm}
models:
  - &smollm2
    name: by-messages
    dialect: anthropic
    price: {input: 0.10, output: 0.30}
    context: 2048
    output_cap: 512
    replicas: [{name: llm-eu, region: eu, url: "http://127.0.0.1:18101"}]
  - {<<: *smollm2, name: by-responses, dialect: responses, replicas: [], provider: llm-responses}
  # llama.cpp's own API, which is nobody's standard.
  - <<: *smollm2
    name: by-mapping
    dialect: mapped
    request: {chat_path: /completion}
    mapping:
      turn: "<|im_start|>{{role}}\n{{text}}<|im_end|>\n"
      call:
        prompt: "{{prompt}}<|im_start|>assistant\n"
        n_predict: "{{max_tokens}}"
        temperature: "{{temperature}}"
        stream: "{{stream}}"
      answer: &said {text: /content, finish: /stop_type, input_tokens: /tokens_evaluated, output_tokens: /tokens_predicted}
      stream: {<<: *said, framing: sse}
      finish: {eos: stop, word: stop, limit: length}
