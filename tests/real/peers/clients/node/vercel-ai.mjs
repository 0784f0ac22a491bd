// Checks with Vercel's AI SDK, through its OpenAI-compatible, Anthropic and Google providers.
import { embed, generateObject, generateText, jsonSchema, streamText, tool } from 'ai';
import { createAnthropic } from '@ai-sdk/anthropic';
import { createGoogleGenerativeAI } from '@ai-sdk/google';
import { createOpenAICompatible } from '@ai-sdk/openai-compatible';
import { BASE_URL, EMBED_MODEL, GEMINI_MODEL, KEY, MODEL, main, need } from './check.mjs';

const o = createOpenAICompatible({ name: 'gateway', baseURL: `${BASE_URL}/v1`, apiKey: KEY, includeUsage: true, supportsStructuredOutputs: true });
const a = createAnthropic({ baseURL: `${BASE_URL}/v1`, apiKey: KEY });
const g = createGoogleGenerativeAI({ baseURL: `${BASE_URL}/${process.env.GEMINI_API_VERSION || 'v1beta'}`, apiKey: KEY });
const ask = { prompt: 'Describe the sea in three sentences.', maxOutputTokens: 24, temperature: 0, maxRetries: 0 };

async function text(model) {
  const r = await generateText({ model, ...ask });
  need(r.text && r.usage.totalTokens > 0, JSON.stringify(r.usage));
  return JSON.stringify(r.text.slice(0, 40));
}

async function stream(model) {
  const r = streamText({ model, ...ask, onError: ({ error }) => { throw error; } });
  let parts = 0;
  for await (const _ of r.textStream) parts++;
  const usage = await r.usage;
  need(parts > 3 && usage.outputTokens > 0, `${parts} parts, usage ${JSON.stringify(usage)}`);
  return `${parts} parts, ${usage.outputTokens} tokens`;
}

await main('vercel-ai', {
  openai_text: () => text(o(MODEL)),
  openai_stream: () => stream(o(MODEL)),
  anthropic_text: () => text(a(MODEL)),
  anthropic_stream: () => stream(a(MODEL)),
  google_text: () => text(g(GEMINI_MODEL)),
  google_stream: () => stream(g(GEMINI_MODEL)),
  async tools() {
    const r = await generateText({
      model: o(MODEL), prompt: 'What is the weather in Paris?', maxOutputTokens: 200, temperature: 0, maxRetries: 0, toolChoice: 'required',
      tools: { get_weather: tool({ description: 'Weather of a city', inputSchema: jsonSchema({ type: 'object', properties: { city: { type: 'string' } }, required: ['city'] }) }) },
    });
    need(r.toolCalls[0]?.toolName === 'get_weather', JSON.stringify(r.toolCalls));
    return JSON.stringify(r.toolCalls[0].input);
  },
  async object() {
    const r = await generateObject({
      model: o(MODEL), prompt: 'Invent a person.', maxOutputTokens: 80, temperature: 0, maxRetries: 0,
      schema: jsonSchema({ type: 'object', properties: { name: { type: 'string', maxLength: 20 }, age: { type: 'integer' } }, required: ['name', 'age'], additionalProperties: false }),
    });
    need(Number.isInteger(r.object.age), r.object);
    return JSON.stringify(r.object);
  },
  async embeddings() {
    const r = await embed({ model: o.textEmbeddingModel(EMBED_MODEL), value: 'hello', maxRetries: 0 });
    return `${r.embedding.length} numbers`;
  },
});
