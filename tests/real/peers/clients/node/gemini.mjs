import { GoogleGenAI } from '@google/genai';
import { BASE_URL, GEMINI_MODEL, KEY, main, need } from './check.mjs';

const c = new GoogleGenAI({ apiKey: KEY, httpOptions: { baseUrl: BASE_URL, apiVersion: process.env.GEMINI_API_VERSION || 'v1beta' } });
const ask = { model: GEMINI_MODEL, contents: 'Describe the sea in three sentences.', config: { maxOutputTokens: 24, temperature: 0 } };

await main('google-genai-node', {
  async generate() {
    const r = await c.models.generateContent(ask);
    need(r.text && r.usageMetadata.totalTokenCount > 0, r);
    return JSON.stringify(r.text.slice(0, 40));
  },
  async stream() {
    let parts = 0;
    for await (const e of await c.models.generateContentStream(ask)) if (e.text) parts++;
    need(parts > 3, `${parts} parts`);
    return `${parts} parts`;
  },
});
