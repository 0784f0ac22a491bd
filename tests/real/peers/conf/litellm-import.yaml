# The configuration that litellm-import.sh gives to both gateways. Every URL is a variable that points to a loopback server.
model_list:
  - model_name: gpt
    litellm_params: {model: openai/gpt-4.1, api_base: os.environ/OPENAI_BASE, api_key: os.environ/OPENAI_KEY_A, weight: 3}
    model_info: {access_groups: [chat]}
  - model_name: gpt
    litellm_params: {model: azure/prod-gpt, litellm_credential_name: azure-eu, weight: 1}
    model_info: {base_model: azure/gpt-4.1, access_groups: [chat]}
  - model_name: mini
    litellm_params: {model: gpt-4.1-mini, api_base: os.environ/OPENAI_BASE, api_key: literal-canary-openai, timeout: 60}
  - model_name: claude
    litellm_params: {model: anthropic/claude-haiku-4-5, api_base: os.environ/ANTHROPIC_BASE}
  - model_name: gemini
    litellm_params: {model: gemini/gemini-2.5-flash, api_base: os.environ/GEMINI_BASE, api_key: os.environ/GOOGLE_KEY}
  - model_name: nova
    litellm_params:
      model: bedrock/converse/amazon.nova-lite-v1:0
      aws_region_name: eu-central-1
      aws_bedrock_runtime_endpoint: os.environ/BEDROCK_BASE
      aws_access_key_id: os.environ/BEDROCK_ID
      aws_secret_access_key: os.environ/BEDROCK_SECRET
  - model_name: embed
    litellm_params: {model: openai/text-embedding-3-small, api_base: os.environ/OPENAI_BASE, api_key: os.environ/OPENAI_KEY_A}
    model_info: {mode: embedding}
  - model_name: qwen
    litellm_params:
      model: hosted_vllm/Qwen/Qwen3-8B
      api_base: os.environ/VLLM_BASE
      api_key: os.environ/VLLM_KEY
      input_cost_per_token: 1.0e-07
      output_cost_per_token: 3.0e-07
    model_info: {max_input_tokens: 32768, max_output_tokens: 8192}
  - model_name: tiered
    litellm_params: {model: groq/openai/gpt-oss-20b, api_base: os.environ/GROQ_BASE, api_key: os.environ/GROQ_KEY, order: 1}
  - model_name: tiered
    litellm_params: {model: openai/gpt-4.1-mini, api_base: os.environ/OPENAI_BASE, api_key: os.environ/OPENAI_KEY_A, order: 2}
  - model_name: unreliable
    litellm_params: {model: openai/gpt-4.1, api_base: os.environ/DOWN_BASE, api_key: os.environ/OPENAI_KEY_B}

credential_list:
  - credential_name: azure-eu
    credential_values: {api_base: os.environ/AZURE_BASE, api_key: os.environ/AZURE_KEY, api_version: "2024-10-21"}
    credential_info: {description: Sweden Central}

router_settings:
  routing_strategy: simple-shuffle
  enable_pre_call_checks: true
  num_retries: 0
  model_group_alias: {smart: claude, shaky: unreliable}
  fallbacks: [{unreliable: [claude]}]

litellm_settings:
  drop_params: true
  telemetry: false

general_settings:
  master_key: os.environ/MASTER_KEY
