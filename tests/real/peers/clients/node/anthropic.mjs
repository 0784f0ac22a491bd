import Anthropic from '@anthropic-ai/sdk';
import { BASE_URL, KEY, MODEL, TIMEOUT, main, need } from './check.mjs';

const c = new Anthropic({ baseURL: BASE_URL, apiKey: KEY, maxRetries: 0, timeout: TIMEOUT });
const ask = { model: MODEL, max_tokens: 24, temperature: 0, messages: [{ role: 'user', content: 'Describe the sea in three sentences.' }] };

await main('anthropic-node', {
  async message() {
    const r = await c.messages.create(ask);
    need(r.content[0].text && r.usage.output_tokens > 0, r);
    return JSON.stringify(r.content[0].text.slice(0, 40));
  },
  async stream() {
    let parts = 0;
    const s = c.messages.stream(ask).on('text', () => { parts++; });
    const r = await s.finalMessage();
    need(parts > 3 && r.stop_reason, `${parts} parts`);
    return `${parts} parts`;
  },
});
