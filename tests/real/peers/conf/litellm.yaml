model_list:
  - model_name: smollm2-135m
    litellm_params: &llm
      model: openai/smollm2-135m
      api_base: http://127.0.0.1:18101/v1
      api_key: sk-real-llm
  # The same model, under the name that requests to the Gemini API use.
  - model_name: gemini-local
    litellm_params: *llm
general_settings:
  master_key: sk-real-litellm
litellm_settings:
  telemetry: false
  drop_params: true
