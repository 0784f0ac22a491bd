# What `preset: NAME` stands for. A provider takes dialect, base_url, auth, request, default_prices, traits, apis, errors and
# response; a model takes dialect, request, mapping, serving and the last four. Default prices are list prices of December 2026, given only
# where they are the same for a provider's current models. The tool_fees are added too, except with `unpriced: allow`.

openai:
  base_url: https://api.openai.com
  traits: &openai {service: openai}
  # Reasoning models refuse the older name of the cap.
  request: &newer_cap {cap_field: max_completion_tokens}
  apis: {responses: {enabled: true}}
  # Priority costs 1.67 to 2.5 times the standard rates, by model: give it in the model's price.
  default_prices: &half_for_flex {service_tiers: {flex: {times: 0.5}}}
  tool_fees: &openai_tools
    default_prices:
      web_search: 0.01
      # Images are priced at the largest size of gpt-image-1.
      tools: {code_execution: 0.03, file_search: 0.0025, image_generation: 0.25, image_generation_medium: 0.063, image_generation_low: 0.016}
openai-responses: {dialect: responses, base_url: "https://api.openai.com", traits: *openai, default_prices: *half_for_flex, tool_fees: *openai_tools}
anthropic:
  dialect: anthropic
  base_url: https://api.anthropic.com
  default_prices: {service_tiers: {fast: {times: 2}}, web_search: 0.01}
  # A container costs $0.05 an hour, for at least five minutes. Responses do not report its time.
  tool_fees: {default_prices: {tools: {code_execution: 0.0042}}}
gemini:
  dialect: gemini
  base_url: https://generativelanguage.googleapis.com
  default_prices: {service_tiers: {flex: {times: 0.5}, priority: {times: 1.8}}}
  tool_fees: &google_tools {default_prices: {web_search: 0.014, tools: {maps: 0.014}}}

# Give base_url: https://RESOURCE.openai.azure.com, and the deployment as upstream_model.
azure:
  traits: &azure {service: azure}
  auth: {scheme: header, name: api-key}
  request:
    chat_path: /openai/v1/chat/completions
    embeddings_path: /openai/v1/embeddings
    paths:
      completions: /openai/v1/completions
      images: /openai/v1/images/generations
      image_edits: /openai/v1/images/edits
      transcriptions: /openai/v1/audio/transcriptions
      translations: /openai/v1/audio/translations
      speech: /openai/v1/audio/speech
      realtime: "/openai/v1/realtime?model={{model}}"
    cap_field: max_completion_tokens
  apis: &azure_responses {responses: {request: {chat_path: /openai/v1/responses}}}
  tool_fees: &azure_tools
    default_prices:
      web_search: 0.014
      tools: {code_execution: 0.033, file_search: 0.0025, image_generation: 0.25, image_generation_medium: 0.063, image_generation_low: 0.016}
azure-responses:
  traits: *azure
  dialect: responses
  auth: {scheme: header, name: api-key}
  request: {chat_path: /openai/v1/responses}
  tool_fees: *azure_tools
azure-deployments:
  traits: *azure
  auth: {scheme: header, name: api-key}
  request:
    chat_path: "/openai/deployments/{{model}}/chat/completions?api-version=2025-04-01-preview"
    embeddings_path: "/openai/deployments/{{model}}/embeddings?api-version=2024-10-21"
    paths:
      completions: "/openai/deployments/{{model}}/completions?api-version=2025-04-01-preview"
      images: "/openai/deployments/{{model}}/images/generations?api-version=2025-04-01-preview"
      image_edits: "/openai/deployments/{{model}}/images/edits?api-version=2025-04-01-preview"
      transcriptions: "/openai/deployments/{{model}}/audio/transcriptions?api-version=2025-04-01-preview"
      translations: "/openai/deployments/{{model}}/audio/translations?api-version=2025-04-01-preview"
      speech: "/openai/deployments/{{model}}/audio/speech?api-version=2025-04-01-preview"
      realtime: "/openai/v1/realtime?model={{model}}"
    cap_field: max_completion_tokens
  apis: *azure_responses
  tool_fees: *azure_tools

# Give base_url: https://bedrock-runtime.REGION.amazonaws.com, and auth: {region: REGION}.
bedrock:
  dialect: bedrock
  auth: {scheme: sigv4, service: bedrock}

# Give base_url: https://REGION-aiplatform.googleapis.com/v1/projects/PROJECT/locations/REGION, auth: {claims: {iss: SERVICE_ACCOUNT}},
# and the account's private key as credential.
vertex:
  dialect: gemini
  traits: {service: vertex}
  auth: &service_account
    scheme: jwt
    algorithm: RS256
    token_url: https://oauth2.googleapis.com/token
    claims: {aud: "https://oauth2.googleapis.com/token", scope: "https://www.googleapis.com/auth/cloud-platform"}
  request:
    chat_path: "/publishers/google/models/{{model}}:generateContent"
    stream_path: "/publishers/google/models/{{model}}:streamGenerateContent?alt=sse"
    embeddings_path: "/publishers/google/models/{{model}}:predict"
  tool_fees: *google_tools
vertex-anthropic:
  dialect: anthropic
  auth: *service_account
  default_prices: {web_search: 0.01}
  request:
    chat_path: "/publishers/anthropic/models/{{model}}:rawPredict"
    stream_path: "/publishers/anthropic/models/{{model}}:streamRawPredict"
    remove: [model]
    set: {anthropic_version: vertex-2023-10-16}

deepseek:
  base_url: https://api.deepseek.com
  traits: {service: deepseek}
  # A server that passes over the newer name of the cap would answer without one.
  request: {cap_field: max_tokens, paths: {completions: /beta/completions}}
dashscope:
  base_url: https://dashscope.aliyuncs.com/compatible-mode
  traits: {service: dashscope}
  # Only recent models read the newer name of the cap, and they refuse one below the budget of a reasoning effort.
  request: &older_cap {cap_field: max_tokens}
dashscope-intl: {base_url: "https://dashscope-intl.aliyuncs.com/compatible-mode", request: *older_cap, traits: {service: dashscope}}
moonshot: {base_url: "https://api.moonshot.ai", request: *newer_cap, traits: {service: moonshot}}
together: {base_url: "https://api.together.ai", request: *older_cap}
fireworks: {base_url: "https://api.fireworks.ai/inference", request: *older_cap}
cohere: {dialect: cohere, base_url: "https://api.cohere.com"}
jina: {base_url: "https://api.jina.ai"}
# Groq, Mistral and Cerebras refuse unknown fields, so their presets remove the optional hints of OpenAI's API that they lack.
groq:
  base_url: https://api.groq.com/openai
  traits: {service: groq}
  request:
    cap_field: max_completion_tokens
    remove: [prompt_cache_key, prompt_cache_options, prompt_cache_retention, safety_identifier, verbosity]
  tool_fees: {default_prices: {web_search: 0.005}}
openrouter:
  base_url: https://openrouter.ai/api
  traits: {service: openrouter}
  request: {paths: {images: /v1/images}}
  tool_fees: {default_prices: {web_search: 0.01}}
mistral:
  base_url: https://api.mistral.ai
  traits: {service: mistral}
  request:
    cap_field: max_tokens
    rename: {seed: random_seed}
    # Mistral's streams report usage without stream_options.
    remove: [prompt_cache_options, prompt_cache_retention, store, stream_options, verbosity]
ark:
  base_url: https://ark.cn-beijing.volces.com/api/v3
  traits: {service: ark}
  request: &versioned_root
    chat_path: /chat/completions
    embeddings_path: /embeddings
    # The default paths would add a second version. Not every service with such a root has all of these operations.
    paths:
      completions: /completions
      moderations: /moderations
      rerank: /rerank
      images: /images/generations
      image_edits: /images/edits
      transcriptions: /audio/transcriptions
      translations: /audio/translations
      speech: /audio/speech
    cap_field: max_tokens
zhipu: {base_url: "https://open.bigmodel.cn/api/paas/v4", request: *versioned_root, traits: {service: zhipu}}
zai: {base_url: "https://api.z.ai/api/paas/v4", request: *versioned_root, traits: {service: zhipu}}
xai:
  base_url: https://api.x.ai
  # Only its Responses API runs hosted tools.
  apis: {responses: {request: {remove: [metadata]}}}
  # A search of X is billed for each post and profile that it returns, so no fee for a call covers it.
  tool_fees: {default_prices: {web_search: 0.005, tools: {code_execution: 0.005, file_search: 0.0025}}}
minimax: {base_url: "https://api.minimax.io", request: *newer_cap}
cerebras:
  base_url: https://api.cerebras.ai
  traits: {service: cerebras}
  request:
    cap_field: max_completion_tokens
    remove: [metadata, prompt_cache_options, prompt_cache_retention, safety_identifier, store, verbosity]
deepinfra: {base_url: "https://api.deepinfra.com/v1/openai", request: *versioned_root}

# Servers of one's own.
# With these two services, a model gets cache salts, the gateway's priority, further paths such as /tokenize, and the
# operations chat and completions, or embeddings or rerank if its name suggests that.
vllm: {dialect: openai, traits: {service: vllm}}
sglang: {dialect: openai, traits: {service: sglang}}
llama.cpp: {request: *older_cap}
ollama: {request: *older_cap, serving: {on_demand: true}}
tgi: {request: *older_cap}

# These take one prompt: give the model's own chat template in mapping.turn and mapping.call. Counts that they do not
# report are estimated.
huggingface-generate:
  dialect: mapped
  request: {chat_path: /generate, stream_path: /generate_stream}
  mapping:
    call:
      inputs: "{{prompt}}assistant:"
      parameters:
        details: true
        max_new_tokens: "{{max_tokens}}"
        temperature: "{{temperature}}"
        top_p: "{{top_p}}"
        top_k: "{{top_k}}"
        seed: "{{seed}}"
        stop: "{{stop}}"
        frequency_penalty: "{{frequency_penalty}}"
        repetition_penalty: "{{repetition_penalty}}"
    answer: {text: /generated_text, finish: /details/finish_reason, output_tokens: /details/generated_tokens}
    stream:
      framing: sse
      text: /token/text
      skip: /token/special
      finish: /details/finish_reason
      output_tokens: /details/generated_tokens
    finish: {eos_token: stop, stop_sequence: stop, length: length}
    error: {message: /error, code: /error_type, status: {validation: 400, overloaded: 503}}
# For models with the inputs of TensorRT-LLM's ensemble.
triton-generate:
  dialect: mapped
  request: {chat_path: "/v2/models/{{model}}/generate", stream_path: "/v2/models/{{model}}/generate_stream"}
  mapping:
    call: {text_input: "{{prompt}}assistant:", max_tokens: "{{max_tokens}}", stream: "{{stream}}"}
    answer: {text: /text_output}
    stream: {framing: sse, text: /text_output, ends_with_body: true}
# For decoupled models behind grpc://. One that batches takes the shape [1, 1].
triton-decoupled:
  dialect: mapped
  mapping:
    call:
      inputs:
        - {name: text_input, datatype: BYTES, shape: [1], data: ["{{prompt}}assistant:"]}
        - {name: max_tokens, datatype: INT32, shape: [1], data: ["{{max_tokens}}"]}
    stream: {framing: messages, always: true, text: /text_output, ends_with_body: true}
# JSON-RPC 2.0 over any transport. Give mapping.call its method and params, and mapping.answer its pointers below /result.
json-rpc:
  dialect: mapped
  mapping:
    call: {jsonrpc: "2.0", id: 1}
    error: {message: /error/message, code: /error/code, status: {"-32602": 400}}
