import OpenAI from 'openai';
import { BASE_URL, EMBED_MODEL, KEY, MODEL, TIMEOUT, main, need } from './check.mjs';

const make = (apiKey) => new OpenAI({ baseURL: `${BASE_URL}/v1`, apiKey, maxRetries: 0, timeout: TIMEOUT });
const c = make(KEY);
const messages = [{ role: 'user', content: 'Describe the sea in three sentences.' }];
const tools = [{ type: 'function', function: { name: 'get_weather', description: 'Weather of a city', parameters: { type: 'object', properties: { city: { type: 'string' } }, required: ['city'] } } }];

await main('openai-node', {
  async models() {
    const ids = (await c.models.list()).data.map((m) => m.id);
    need(ids.includes(MODEL), ids);
  },
  async chat() {
    const r = await c.chat.completions.create({ model: MODEL, messages, max_tokens: 24, temperature: 0 });
    need(r.choices[0].message.content && r.usage.total_tokens > 0, r);
    return JSON.stringify(r.choices[0].message.content.slice(0, 40));
  },
  async stream() {
    let parts = 0, usage;
    for await (const e of await c.chat.completions.create({ model: MODEL, messages, max_tokens: 24, stream: true, stream_options: { include_usage: true } })) {
      if (e.choices[0]?.delta?.content) parts++;
      usage = e.usage ?? usage;
    }
    need(parts > 3 && usage?.total_tokens > 0, `${parts} parts, usage ${JSON.stringify(usage)}`);
    return `${parts} parts`;
  },
  async abort() {
    const s = await c.chat.completions.create({ model: MODEL, messages, max_tokens: 300, stream: true });
    for await (const _ of s) { s.controller.abort(); break; }
    await c.chat.completions.create({ model: MODEL, messages, max_tokens: 2 });
  },
  async tools() {
    const s = c.chat.completions.stream({ model: MODEL, messages: [{ role: 'user', content: 'What is the weather in Paris?' }], tools, tool_choice: 'required', max_tokens: 200, temperature: 0 });
    const call = (await s.finalChatCompletion()).choices[0].message.tool_calls[0];
    need(call.function.name === 'get_weather', call);
    return JSON.stringify(JSON.parse(call.function.arguments));
  },
  async embeddings() {
    const r = await c.embeddings.create({ model: EMBED_MODEL, input: ['one', 'two'] });
    need(r.data.length === 2 && r.data[1].embedding.length > 0, 'no embeddings');
    return `${r.data[0].embedding.length} numbers`;
  },
  async bad_key() {
    try {
      await make('sk-wrong').chat.completions.create({ model: MODEL, messages, max_tokens: 2 });
    } catch (e) {
      need(e instanceof OpenAI.AuthenticationError, `${e.status} ${e.message}`);
      return e.status;
    }
    throw new Error('a wrong key was accepted');
  },
});
