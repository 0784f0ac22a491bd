// The wizard's choice of a provider, and its address and credential.
import { html, useEffect } from "../../vendor.js";
import { useApi, useLive } from "../../lib.js";
import { Field, Input, Loaded, Select } from "../../ui.js";
import { CLIENT_HINT, CredentialField } from "./credential.js";

/** @typedef {import("./draft.js").Draft} Draft */
/** @typedef {{draft: Draft, update: (changes: Partial<Draft>) => void, presets: Resource<Api.PresetsResponse>}} StepProps */

/** The names of presets, in the order in which they are offered. A preset that is missing here follows under its own name. @type {Record<string, string>} */
const LABELS = {
  openai: "OpenAI", anthropic: "Anthropic", gemini: "Google Gemini", azure: "Azure OpenAI", bedrock: "Amazon Bedrock", vertex: "Vertex AI",
  mistral: "Mistral", deepseek: "DeepSeek", groq: "Groq", openrouter: "OpenRouter", together: "Together AI", fireworks: "Fireworks AI",
  cohere: "Cohere", jina: "Jina AI", moonshot: "Moonshot AI", zhipu: "Zhipu AI", ark: "Volcengine Ark", dashscope: "DashScope",
  "dashscope-intl": "DashScope (global)", "vertex-anthropic": "Claude on Vertex AI", "openai-responses": "OpenAI Responses",
  "azure-responses": "Azure Responses", "azure-deployments": "Azure deployments",
};
/** @type {Record<string, string>} */
const SERVERS = { ollama: "Ollama", vllm: "vLLM", "llama.cpp": "llama.cpp", sglang: "SGLang", tgi: "Hugging Face TGI" };
/** The form of the address for the presets that have none, by the first word of their name. @type {Record<string, string>} */
const ADDRESSES = {
  azure: "https://RESOURCE.openai.azure.com",
  bedrock: "https://bedrock-runtime.REGION.amazonaws.com",
  vertex: "https://REGION-aiplatform.googleapis.com/v1/projects/PROJECT/locations/REGION",
};
/** The cloud identity that can replace a credential, by the first word of the preset's name. @type {Record<string, string>} */
const IDENTITIES = { azure: "azure_identity", bedrock: "aws_identity", vertex: "google_identity" };
/** The port at which each server listens by default. @type {Record<string, number>} */
const PORTS = { ollama: 11434, vllm: 8000, "llama.cpp": 8080, sglang: 30000, tgi: 3000 };

/** The properties that tie a control to a field. @template T @param {T} object @param {keyof T} field @param {(changes: any) => void} update */
export const bind = (object, field, update) => ({ value: object[field], onValue: (/** @type {unknown} */ value) => update({ [field]: value }) });

/** @param {StepProps & {next: () => void}} props */
export function PresetStep({ draft, update, presets, next }) {
  /** @param {Draft["kind"]} kind @param {string} preset @param {string} label @param {string} hint */
  const tile = (kind, preset, label, hint) => {
    const url = presets.data?.presets[preset]?.base_url ?? "";
    const choose = () => {
      // A credential must not follow the user to another service.
      if (draft.kind !== kind || draft.preset !== preset) update({ kind, preset, url, name: preset.replace(".", "-"), credential: "", authRegion: "", account: "", identity: "", all: false, models: [] });
      next();
    };
    return html`<button type="button" class="models-preset" onClick=${choose}>
      <span class="models-initial" aria-hidden="true">${label[0]}</span>
      <span><strong class="clip">${label}</strong><span class="muted small clip">${url ? new URL(url).host : hint}</span></span>
    </button>`;
  };
  /** @param {Api.PresetsResponse} known */
  const tiles = ({ presets: all, services }) => {
    const hosted = [...new Set([...Object.keys(LABELS), ...Object.keys(all)])].filter((name) => all[name] && !all[name].mapping && !SERVERS[name]);
    return html`<h3>Hosted providers</h3>
      <div class="models-presets">
        ${hosted.map((name) => tile("provider", name, LABELS[name] ?? services?.find(({ preset }) => preset === name)?.title ?? name, "Your account's address"))}${tile("provider", "", "Other provider", "OpenAI-compatible")}
      </div>
      <h3>Your own servers</h3>
      <div class="models-presets">${Object.entries(SERVERS).map(([name, label]) => tile("server", name, label, "Lists its own models"))}</div>`;
  };
  return html`<${Loaded} source=${presets} children=${tiles} />`;
}

/** @param {StepProps} props */
export function ExistingStep({ draft, update }) {
  const source = useApi("/v1/catalog/providers", { limit: 1000 });
  /** @param {Api.ConfigProviderPage} page */
  const choice = ({ items }) =>
    html`<${Field} label="Provider" hint=${html`For another provider or a server of your own, <a href="#/models?add=provider">add a provider</a>.`}>
      <${Select} required options=${[{ value: "", label: "Choose a provider" }, ...items.map(({ name }) => String(name))]} value=${draft.name}
        onValue=${(/** @type {string} */ name) => update({ name, all: false, models: [] })} />
    <//>`;
  return html`<div class="stack models-narrow"><${Loaded} source=${source} children=${choice} /></div>`;
}

/** The fields that a pasted key file of a Google service account stands for. Any other text is the credential itself. @param {string} text */
function readKeyFile(text) {
  try {
    const { private_key: credential, client_email: account } = JSON.parse(text);
    return typeof credential === "string" && typeof account === "string" ? { credential, account } : { credential: text };
  } catch {
    return { credential: text };
  }
}

/** The fields that authenticate at the upstream. @param {StepProps & {scheme?: string}} props */
function Authentication({ draft, update, scheme }) {
  const identity = IDENTITIES[draft.preset.split("-")[0]];
  const ways = [{ value: "", label: "A stored credential", hint: "" }];
  if (identity) ways.push({ value: identity, label: "The cloud identity of the calling node", hint: "Each node gets short-lived tokens from the platform that it runs on." });
  if (draft.kind === "provider") ways.push({ value: "client", label: "Each client's own credential", hint: CLIENT_HINT });
  const hint = ways.find(({ value }) => value === draft.identity)?.hint;
  const onIdentity = (/** @type {string} */ chosen) => update({ identity: chosen, credential: "", account: "" });
  const onCredential = (/** @type {string} */ text) => update(scheme === "jwt" ? readKeyFile(text) : { credential: text });
  return html`${ways.length > 1 && html`<${Field} label="Authentication" name="auth.scheme" hint=${hint}><${Select} options=${ways} value=${draft.identity} onValue=${onIdentity} /><//>`}
  ${!draft.identity &&
  html`<${CredentialField} required=${draft.kind !== "server" && !!draft.preset} scheme=${scheme} value=${draft.credential} onValue=${onCredential} />
    ${scheme === "jwt" &&
    html`<${Field} label="Service account" name="iss" hint="Its email address. Paste the account's whole key file above to fill in both fields.">
      <${Input} required ...${bind(draft, "account", update)} />
    <//>`}`}`;
}

/** @param {StepProps} props */
export function CredentialStep({ draft, update, presets }) {
  const preset = presets.data?.presets[draft.preset];
  const scheme = preset?.auth?.scheme;
  const server = draft.kind === "server";
  const regions = /** @type {Api.LiveSummary | undefined} */ (useLive().summary)?.regions.map(({ name }) => name) ?? [];
  useEffect(() => void (regions.length === 1 && update({ region: server ? regions[0] : "" })), [regions.length]);
  const address = server ? `http://localhost:${PORTS[draft.preset]}, as the gateway reaches it.` : ADDRESSES[draft.preset.split("-")[0]];
  /** @param {string} region */
  const bedrockUrl = (region) => region.trim() && ADDRESSES.bedrock.replace("REGION", region.trim());
  /** The address follows the AWS region until it is edited. @param {string} authRegion */
  const onAwsRegion = (authRegion) => update({ authRegion, url: draft.url === bedrockUrl(draft.authRegion) ? bedrockUrl(authRegion) : draft.url });
  return html`<div class="stack models-narrow">
    <${Field} label="Name" name=${server ? "replicas[0].name" : "providers[0].name"} hint="Its name in requests, spend and metrics.">
      <${Input} required ...${bind(draft, "name", update)} />
    <//>
    ${scheme === "sigv4" &&
    html`<${Field} label="AWS region" name="auth.region" hint="Such as eu-central-1."><${Input} required value=${draft.authRegion} onValue=${onAwsRegion} /><//>`}
    <${Field} label="Address" name=${server ? "url" : "base_url"} hint=${address ? `Such as ${address}` : "The base URL, with or without /v1."}>
      <${Input} required type="url" ...${bind(draft, "url", update)} />
    <//>
    <${Authentication} ...${{ draft, update, presets, scheme }} />
    ${regions.length !== 1 &&
    html`<${Field} label="Region" name=${server ? "replicas[0].region" : "providers[0].region"} hint=${server ? "Its edges send requests to the server." : "Where it processes requests. Tenants with a residency need this."}>
      <${Select} required=${server} options=${[{ value: "", label: server ? "Choose a region" : "Not stated" }, ...regions]} ...${bind(draft, "region", update)} />
    <//>`}
  </div>`;
}
