// How to call the gateway from SDKs and coding agents.
import { html, useState } from "../../vendor.js";
import { loadModels } from "../../editor/names.js";
import { command, useApi, useLoad } from "../../lib.js";
import { Code, SelectChip, Tabs } from "../../ui.js";

const PLACEHOLDER_URL = "https://gateway.example";
const { stringify: quoted } = JSON;

/** Each client's set-up, which reads the key from $PORTOLAN_KEY. @type {Record<string, (url: string, model: string) => string>} */
const CLIENTS = {
  curl: (url, model) => `${command("curl", `${url}/v1/chat/completions`)} \\
  -H "Authorization: Bearer $PORTOLAN_KEY" \\
  -H "Content-Type: application/json" \\
  ${command("-d", `{"model": ${quoted(model)}, "messages": [{"role": "user", "content": "Hello"}]}`)}`,
  Python: (url, model) => `import os
from openai import OpenAI

client = OpenAI(base_url=${quoted(`${url}/v1`)}, api_key=os.environ["PORTOLAN_KEY"])
reply = client.chat.completions.create(model=${quoted(model)}, messages=[{"role": "user", "content": "Hello"}])
print(reply.choices[0].message.content)`,
  JavaScript: (url, model) => `import OpenAI from "openai";

const client = new OpenAI({ baseURL: ${quoted(`${url}/v1`)}, apiKey: process.env.PORTOLAN_KEY });
const reply = await client.chat.completions.create({ model: ${quoted(model)}, messages: [{ role: "user", content: "Hello" }] });
console.log(reply.choices[0].message.content);`,
  "Claude Code": (url, model) => `export ANTHROPIC_BASE_URL=${command(url)}
export ANTHROPIC_AUTH_TOKEN="$PORTOLAN_KEY"
export ANTHROPIC_MODEL=${command(model)}
export ANTHROPIC_DEFAULT_HAIKU_MODEL=${command(model)}
claude`,
  Codex: (url, model) => `# ~/.codex/config.toml
model = ${quoted(model)}
model_provider = "portolan"

[model_providers.portolan]
name = "Portolan"
base_url = ${quoted(`${url}/v1`)}
env_key = "PORTOLAN_KEY"`,
  "Gemini CLI": (url, model) => `export GOOGLE_GEMINI_BASE_URL=${command(url)}
export GEMINI_API_KEY="$PORTOLAN_KEY"
export GEMINI_MODEL=${command(model)}
gemini`,
};

/** Whether an allow-list has a name, or a pattern for it. No list allows all. @param {(string | number)[] | null | undefined} list @param {string} name */
const allows = (list, name) => !list?.length || list.map(String).some((entry) => (entry.endsWith("*") ? name.startsWith(entry.slice(0, -1)) : entry === name));

/** The routes and models at which a tenant may request chat. @param {string} tenant @param {string[] | null} [keyModels] */
export function useChatModels(tenant, keyModels) {
  /** @type {Resource<Api.ConfigTenantPage>} */
  const tenants = useApi("/v1/catalog/tenants", { prefix: tenant, limit: 1 });
  const models = useLoad(loadModels, []);
  /** @type {Resource<Api.ConfigRoutePage>} */
  const routes = useApi("/v1/catalog/routes", { limit: 200 });
  /** @param {Api.ConfigModel | Api.ConfigRoute} object */
  const isOffered = ({ name, tenants: only }) => allows(only, tenant) && allows(tenants.data?.items[0]?.models, String(name)) && allows(keyModels, String(name));
  const serving = models.data?.filter((model) => isOffered(model) && (model.status ?? "active") === "active") ?? [];
  const chat = serving.filter((model) => model.operations?.includes("chat") ?? true);
  /** @param {Api.ConfigRoute} route */
  const servesChat = ({ targets }) => !targets.some((target) => serving.some((model) => model.name === target && !chat.includes(model)));
  const named = [...(routes.data?.items.filter((route) => isOffered(route) && servesChat(route)) ?? []), ...chat].map(({ name }) => String(name));
  return [...new Set([...named, ...(keyModels ?? [])])].filter((name) => !name.endsWith("*"));
}

/** With `secret`, the commands begin by exporting it. @param {{models: string[], secret?: string | null, first?: string}} props */
export function Setup({ models, secret, first = "curl" }) {
  /** @type {Resource<Api.ConsoleSignIn>} */
  const site = useApi("/v1/console/sign-in");
  const [client, setClient] = useState(first);
  const [chosen, setChosen] = useState("");
  const model = chosen || models[0] || "MODEL";
  const url = site.data?.gateway_url?.replace(/\/$/, "");
  const isShell = ["curl", "Claude Code", "Gemini CLI"].includes(client);
  const text = (secret && isShell ? `export PORTOLAN_KEY=${secret}\n` : "") + CLIENTS[client](url ?? PLACEHOLDER_URL, model);
  const hints = [!(secret && isShell) && "Set PORTOLAN_KEY to the key's secret.", !url && !site.loading && `Replace ${PLACEHOLDER_URL} with your gateway's address.`];
  return html`<div class="stack tenants-setup">
    <${Tabs} label="Client" value=${client} options=${Object.keys(CLIENTS)} onValue=${setClient} />
    <${Code} label="the snippet" text=${text} />
    <div class="spread">
      <span class="muted small">${hints.filter(Boolean).join(" ")}</span>
      ${models.length > 1 && html`<${SelectChip} label="Model" all=${null} value=${model} options=${models} onValue=${setChosen} />`}
    </div>
  </div>`;
}
