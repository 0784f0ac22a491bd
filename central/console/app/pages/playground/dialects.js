// A conversation as a request of each client API, and that API's response as text and tool calls.

/**
 * @typedef {{name: string, type: string, data: string}} Picture `data` is in base64.
 * @typedef {{id: string, name: string, arguments: string, signature?: string, result?: string}} ToolCall
 * @typedef {{text: string, reasoning: string, calls: ToolCall[], error?: string, stop?: string}} Answer
 * @typedef {{text: string, images: Picture[], answer?: Answer}} Turn A turn without text and images follows the results of tools.
 * @typedef {{name: string, description?: string, parameters?: object}} Tool
 * @typedef {{model: string, turns: Turn[], stream: boolean, system?: string, maxTokens?: number, temperature?: number, tools?: Tool[]}} Prompt
 * @typedef {{label: string, keyHeader: string, headers?: Record<string, string>, path(prompt: Prompt): string, body(prompt: Prompt): object,
 *   read(answer: Answer, json: any): void}} Dialect `read` takes an event of a stream or a whole response.
 */

/** Anthropic's API requires an output cap. */
const ANTHROPIC_MAX_TOKENS = 1024;

/** @param {Picture} image */
export const dataUrl = ({ type, data }) => `data:${type};base64,${data}`;
/** @template T @param {T[]} list */
const unlessEmpty = (list) => (list.length ? list : undefined);

/** @param {ToolCall} call */
function argumentsOf(call) {
  try {
    return JSON.parse(call.arguments);
  } catch {
    return {};
  }
}

/**
 * The messages of a conversation. A tool call without a result is left out, because every API refuses it.
 * @param {Turn[]} turns @param {(turn: Turn) => object} user @param {(text: string, calls: ToolCall[]) => (object | false)[]} assistant
 */
function history(turns, user, assistant) {
  return turns.flatMap((turn) => {
    const calls = turn.answer?.calls.filter((call) => call.result !== undefined) ?? [];
    const reply = turn.answer?.text || calls.length ? assistant(turn.answer?.text ?? "", calls) : [];
    return [(turn.text || turn.images.length) && user(turn), ...reply].filter(Boolean);
  });
}

/** @type {Dialect} */
const chat = {
  label: "Chat Completions",
  keyHeader: "authorization",
  path: () => "/v1/chat/completions",
  body: ({ model, turns, stream, system, maxTokens, temperature, tools }) => ({
    model,
    messages: [
      ...(system ? [{ role: "system", content: system }] : []),
      ...history(
        turns,
        ({ text, images }) => ({
          role: "user",
          content: images.length ? [{ type: "text", text }, ...images.map((image) => ({ type: "image_url", image_url: { url: dataUrl(image) } }))] : text,
        }),
        (text, calls) => [
          { role: "assistant", content: text, tool_calls: unlessEmpty(calls.map((call) => ({ id: call.id, type: "function", function: { name: call.name, arguments: call.arguments } }))) },
          ...calls.map((call) => ({ role: "tool", tool_call_id: call.id, content: call.result })),
        ],
      ),
    ],
    tools: tools?.map((tool) => ({ type: "function", function: tool })),
    max_completion_tokens: maxTokens,
    temperature,
    stream,
  }),
  read(answer, { choices }) {
    const part = choices?.[0]?.delta ?? choices?.[0]?.message ?? {};
    answer.text += part.content ?? part.refusal ?? "";
    answer.reasoning += part.reasoning_content ?? "";
    answer.stop = choices?.[0]?.finish_reason ?? answer.stop;
    for (const { index = answer.calls.length, id, function: called } of part.tool_calls ?? []) {
      const call = (answer.calls[Math.min(index, answer.calls.length)] ??= { id, name: called?.name, arguments: "" });
      call.arguments += called?.arguments ?? "";
    }
  },
};

/** @type {Dialect} */
const responses = {
  label: "Responses",
  keyHeader: "authorization",
  path: () => "/v1/responses",
  body: ({ model, turns, stream, system, maxTokens, temperature, tools }) => ({
    model,
    instructions: system,
    input: history(
      turns,
      ({ text, images }) => ({
        role: "user",
        content: images.length ? [{ type: "input_text", text }, ...images.map((image) => ({ type: "input_image", image_url: dataUrl(image) }))] : text,
      }),
      (text, calls) => [
        !!text && { role: "assistant", content: text },
        ...calls.map((call) => ({ type: "function_call", call_id: call.id, name: call.name, arguments: call.arguments })),
        ...calls.map((call) => ({ type: "function_call_output", call_id: call.id, output: call.result })),
      ],
    ),
    tools: tools?.map((tool) => ({ type: "function", ...tool })),
    max_output_tokens: maxTokens,
    temperature,
    store: false,
    stream,
  }),
  read(answer, json) {
    const { type = "", delta, item } = json;
    if (type === "response.output_text.delta" || type === "response.refusal.delta") answer.text += delta;
    if (/^response\.reasoning.*text\.delta$/.test(type)) answer.reasoning += delta;
    if (type === "error") answer.error ??= json.message;
    for (const output of json.output ?? (type === "response.output_item.done" ? [item] : [])) {
      if (output.type === "function_call") answer.calls.push({ id: output.call_id, name: output.name, arguments: output.arguments });
      if (json.output && output.type === "message") for (const part of output.content) answer.text += part.text ?? part.refusal ?? "";
      if (json.output && output.type === "reasoning") for (const part of output.summary ?? []) answer.reasoning += part.text;
    }
    const whole = json.response ?? json;
    answer.error ??= whole.error?.message;
    if (whole.status && whole.status !== "in_progress") answer.stop = whole.incomplete_details?.reason ?? whole.status;
  },
};

/** @type {Dialect} */
const anthropic = {
  label: "Anthropic",
  keyHeader: "x-api-key",
  headers: { "anthropic-version": "2023-06-01" },
  path: () => "/v1/messages",
  body: ({ model, turns, stream, system, maxTokens, temperature, tools }) => ({
    model,
    system,
    messages: history(
      turns,
      ({ text, images }) => ({
        role: "user",
        content: images.length ? [...images.map(({ type, data }) => ({ type: "image", source: { type: "base64", media_type: type, data } })), { type: "text", text }] : text,
      }),
      (text, calls) => [
        { role: "assistant", content: [...(text ? [{ type: "text", text }] : []), ...calls.map((call) => ({ type: "tool_use", id: call.id, name: call.name, input: argumentsOf(call) }))] },
        calls.length > 0 && { role: "user", content: calls.map((call) => ({ type: "tool_result", tool_use_id: call.id, content: call.result })) },
      ],
    ),
    tools: tools?.map(({ name, description, parameters = { type: "object" } }) => ({ name, description, input_schema: parameters })),
    max_tokens: maxTokens ?? ANTHROPIC_MAX_TOKENS,
    temperature,
    stream,
  }),
  read(answer, json) {
    for (const part of json.content ?? [json.content_block ?? json.delta ?? {}]) {
      answer.text += part.text ?? "";
      answer.reasoning += part.thinking ?? "";
      if (part.type === "tool_use") answer.calls.push({ id: part.id, name: part.name, arguments: json.content ? JSON.stringify(part.input) : "" });
      const last = answer.calls.at(-1);
      if (last) last.arguments += part.partial_json ?? "";
    }
    answer.stop = (json.delta ?? json).stop_reason ?? answer.stop;
  },
};

/** @type {Dialect} */
const gemini = {
  label: "Gemini",
  keyHeader: "x-goog-api-key",
  path: ({ model, stream }) => `/v1beta/models/${encodeURI(model).replace(/[?#]/g, encodeURIComponent)}:${stream ? "streamGenerateContent?alt=sse" : "generateContent"}`,
  body: ({ turns, system, maxTokens, temperature, tools }) => ({
    systemInstruction: system ? { parts: [{ text: system }] } : undefined,
    contents: history(
      turns,
      ({ text, images }) => ({ role: "user", parts: [{ text }, ...images.map(({ type, data }) => ({ inlineData: { mimeType: type, data } }))] }),
      (text, calls) => [
        { role: "model", parts: [...(text ? [{ text }] : []), ...calls.map((call) => ({ functionCall: { id: call.id, name: call.name, args: argumentsOf(call) }, thoughtSignature: call.signature }))] },
        calls.length > 0 && { role: "user", parts: calls.map(({ id, name, result }) => ({ functionResponse: { id, name, response: { output: result } } })) },
      ],
    ),
    tools: tools && [{ functionDeclarations: tools.map(({ name, description, parameters }) => ({ name, description, parametersJsonSchema: parameters })) }],
    generationConfig: (maxTokens ?? temperature) === undefined ? undefined : { maxOutputTokens: maxTokens, temperature },
  }),
  read(answer, { candidates }) {
    for (const { text = "", thought, functionCall: call, thoughtSignature: signature } of candidates?.[0]?.content?.parts ?? []) {
      answer[thought ? "reasoning" : "text"] += text;
      if (call) answer.calls.push({ id: call.id, name: call.name, arguments: JSON.stringify(call.args ?? {}), signature });
    }
    answer.stop = candidates?.[0]?.finishReason ?? answer.stop;
  },
};

/** @type {Record<string, Dialect>} */
export const DIALECTS = { chat, responses, anthropic, gemini };
