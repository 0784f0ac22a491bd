// Settings and the test runner for the Node.js client scripts. ../check.py describes the variables and the output.
export const BASE_URL = (process.env.BASE_URL || 'http://127.0.0.1:18101').replace(/\/$/, '');
export const KEY = process.env.KEY || 'sk-real-llm';
export const MODEL = process.env.MODEL || 'smollm2-135m';
export const EMBED_MODEL = process.env.EMBED_MODEL || 'all-minilm-l6-v2';
export const GEMINI_MODEL = process.env.GEMINI_MODEL || 'gemini-local';
export const TIMEOUT = 1000 * Number(process.env.TIMEOUT || 60);

export function need(what, why) {
  if (!what) throw new Error(typeof why === 'string' ? why : JSON.stringify(why));
}

export async function main(label, checks) {
  const names = process.argv.slice(2);
  for (const n of names) if (!checks[n]) { console.error(`no such check: ${n}; there are ${Object.keys(checks).join(', ')}`); process.exit(2); }
  let failed = 0;
  for (const [name, run] of Object.entries(checks)) {
    if (names.length && !names.includes(name)) continue;
    const began = Date.now();
    const took = () => `${((Date.now() - began) / 1000).toFixed(2)}s`;
    let timer;
    try {
      const late = new Promise((_, no) => { timer = setTimeout(() => no(new Error('timed out')), TIMEOUT); });
      const note = await Promise.race([run(), late]);
      console.log(`PASS ${label} ${name} ${took()} ${note ?? ''}`.trimEnd());
    } catch (e) {
      failed++;
      console.log(`FAIL ${label} ${name} ${took()} ${e.name}: ${String(e.message).replace(/\s+/g, ' ').slice(0, 300)}`);
      if (process.env.TRACE) console.error(e);
    } finally {
      clearTimeout(timer);
    }
  }
  process.exit(failed ? 1 : 0);
}
