// The wizard's choice of models: those of the catalogue with their prices, those that the server lists, and typed ones.
import { html, useContext, useState } from "../../vendor.js";
import { Disclosure, priceText } from "../../editor.js";
import { ApiError, api, fmt, path } from "../../lib.js";
import { Button, Checkbox, Field, FormFaults, Input, Notice, Segmented, Select } from "../../ui.js";
import { emptyModel, publicName } from "./draft.js";
import { sentenceCase } from "./parts.js";
import { bind } from "./steps.js";

/**
 * @typedef {import("./draft.js").Draft} Draft @typedef {import("./draft.js").ModelDraft} ModelDraft
 * @typedef {{name: string, operations: string[], context?: number | null, output_cap?: number | null, price?: Record<string, any>}} Offer
 * @typedef {{models: Offer[], date?: string, isConnected: boolean, isOfClients: boolean, problem?: string}} Offers
 */

const MAX_LISTED = 200;
/** A server with at most this many models has them all chosen at first. */
const MAX_PRESELECTED = 8;
const OPERATIONS = ["chat", "embeddings", "rerank"];

/** Whether the models need no price. @param {Draft} draft */
const isFree = ({ kind, identity }) => kind === "server" || identity === "client";

/** Reads the catalogue, and asks the server if it has a list at the usual path. That also tests the credential, at no cost. @param {Draft} draft @param {any} [preset] @returns {Promise<Offers>} */
export async function loadOffers({ kind, name, url, credential, identity, preset: presetName }, preset = {}) {
  const stored = kind === "existing" ? await api.get(path`/v1/catalog/providers/${name}`) : undefined;
  const catalogue = stored ? stored.catalogue : presetName;
  const isOfClients = (stored?.auth?.scheme ?? identity) === "client";
  const isUsual = !preset.auth && !preset.request?.chat_path && ["openai", "responses", "anthropic", undefined].includes(preset.dialect);
  const hasList = kind === "server" || (kind === "provider" && !isOfClients && (isUsual || presetName === "anthropic"));
  /** @type {[Api.KnownModelsResponse | undefined, Api.ServerModelsResponse | ApiError | undefined]} */
  const [known, listed] = await Promise.all([
    catalogue ? api.get(path`/v1/presets/${catalogue}/models`) : undefined,
    hasList ? api.post("/v1/server-models", { url, preset: presetName || undefined, credential: credential.trim() }).catch(ApiError.from) : undefined,
  ]);
  const [served, problem] = listed instanceof ApiError ? [undefined, listed.message] : [listed?.models];
  const names = new Set(known?.models.map((model) => model.name));
  return { models: [...(known?.models ?? []), ...(served?.filter((model) => !names.has(model.name)) ?? [])], date: known?.date, isConnected: !!served, isOfClients, problem };
}

/** @param {Offer} offer @returns {ModelDraft} */
function modelOf(offer) {
  // Ollama appends a tag, and llama.cpp names a file.
  const name = offer.name.replace(/:latest$/, "").replace(/^(?:.*[/\\])?(.*)\.gguf$/, "$1");
  return { ...emptyModel(), offer, upstream: offer.name, name, operation: offer.operations[0], context: offer.price ? "" : String(offer.context ?? "") };
}

/** The choice that the step begins with. It keeps an earlier one. @param {Draft} draft @param {Offers} offers @returns {Partial<Draft>} */
export function firstChoice({ kind, models: earlier }, { models }) {
  if (earlier.some(publicName)) return {};
  if (!models.length) return { all: false, models: [emptyModel()] };
  return { all: kind === "provider" && models.some(({ price }) => price), models: kind === "server" && models.length <= MAX_PRESELECTED ? models.map(modelOf) : [] };
}

/** @typedef {import("./steps.js").StepProps & {offers: Offers, hasDrafts: boolean}} ChoiceProps */

/** @param {ChoiceProps} props */
function OfferList({ draft, update, offers }) {
  const [search, setSearch] = useState("");
  const matches = offers.models.filter(({ name, price }) => name.toLowerCase().includes(search.trim().toLowerCase()) && (price || !draft.all));
  /** @param {Offer} offer */
  const row = (offer) => {
    const others = draft.models.filter((model) => model.offer?.name !== offer.name);
    const choose = (/** @type {boolean} */ on) => update({ models: on ? [...others, modelOf(offer)] : others });
    return html`<li key=${offer.name}>
      ${draft.all ? html`<span class="clip">${offer.name}</span>` : html`<${Checkbox} label=${html`<span class="clip">${offer.name}</span>`} value=${others.length < draft.models.length} onValue=${choose} />`}
      <span class="muted small wide-only">${sentenceCase(offer.operations[0] ?? "")}${offer.context && `, ${fmt.compact(offer.context)} context`}</span>
      <span class="muted small num">${draft.identity === "client" ? "The client pays" : offer.price ? priceText(offer.price) : draft.kind === "server" ? "No charge" : "No listed price"}</span>
    </li>`;
  };
  return html`<div class="stack tight">
    ${offers.models.length > MAX_PRESELECTED && html`<${Input} type="search" aria-label="Find a model" placeholder="Find a model" value=${search} onValue=${setSearch} />`}
    <ul class="models-offers" aria-label="Available models" tabindex="0">
      ${matches.slice(0, MAX_LISTED).map(row)}
      ${(!matches.length || matches.length > MAX_LISTED) && html`<li class="muted">${matches.length ? "Search to find the others" : "No model matches"}</li>`}
    </ul>
  </div>`;
}

/** @param {ChoiceProps & {model: ModelDraft}} props */
function ModelFields({ draft, update, offers, model }) {
  const { offer, operation } = model;
  const index = draft.models.indexOf(model);
  /** @param {Partial<ModelDraft>} changes */
  const change = (changes) => update({ models: draft.models.with(index, { ...model, ...changes }) });
  /** @param {string} label @param {keyof ModelDraft} key @param {string} at @param {object} attributes */
  const field = (label, key, at, attributes) => html`<${Field} label=${label} name="models[${index}].${at}"><${Input} ...${attributes} ...${bind(model, key, change)} /><//>`;
  // Without these, a budget cannot bound the cost of a request. A typed price replaces the catalogue's as a whole.
  // The catalogue may know a typed name, so with a catalogue the plan tells whether a price is needed.
  const required = !isFree(draft) && !offer?.price && (!!model.input || !offers.models.some(({ price }) => price));
  const rate = (/** @type {string} */ name) => ({ inputmode: "decimal", required: required || !!(model.input || model.cached || model.output), placeholder: offer?.price?.[name] ?? (isFree(draft) ? "0" : required ? "" : "From the catalogue") });
  const isChat = operation === "chat";
  return html`<fieldset class="models-draft">
    <legend class="clip">${publicName(model) || "New model"}</legend>
    ${field("Upstream name", "upstream", "upstream_model", { required: true, disabled: !!offer })}${field("Name for clients", "name", "name", { placeholder: model.upstream || "The same" })}
    <${Field} label="Operation">
      <${Select} disabled=${!!offer?.price} options=${[...new Set([...OPERATIONS, operation])].map((value) => ({ value, label: sentenceCase(value) }))} ...${bind(model, "operation", change)} />
    <//>
    ${field("Input", "input", "price.input", rate("input"))}
    ${isChat && [field("Cached input", "cached", "price.cached_input", { ...rate("cached_input"), required: false }), field("Output", "output", "price.output", rate("output"))]}
    ${field("Context in tokens", "context", "context", { inputmode: "numeric", required, placeholder: offer?.context })}
    ${isChat && field("Output cap in tokens", "cap", "output_cap", { inputmode: "numeric", required, placeholder: offer?.output_cap })}
    <div class="models-draft-foot">
      ${isChat && html`<${Checkbox} label="Supports tool calls" ...${bind(model, "tools", change)} />`}<span class="grow" />
      <${Button} small kind="quiet" icon="trash" onClick=${() => update({ models: draft.models.toSpliced(index, 1) })}>Remove<//>
    </div>
  </fieldset>`;
}

/** @param {ChoiceProps} props */
export function ModelsStep(props) {
  const { draft, update, offers, hasDrafts } = props;
  const hasFaults = useContext(FormFaults).length > 0;
  const known = offers.models.filter(({ price }) => price).length;
  const scopes = [{ value: "all", label: "All known models" }, { value: "some", label: "Only those that I choose" }];
  const complete = draft.models.filter(({ offer }) => offer && (offer.price || draft.kind === "server"));
  /** @param {ModelDraft} model */
  const fields = (model) => html`<${ModelFields} key=${model.id} model=${model} ...${props} />`;
  return html`${offers.problem && html`<${Notice} tone="warn"><p class="error-text">${offers.problem}</p><//>`}
    ${offers.isConnected && html`<${Notice} tone="ok">Connected to ${draft.url}.${!offers.models.length && " It lists no models yet."}<//>`}
    ${known > 0 &&
    html`<div class="row">
      ${!hasDrafts && html`<${Segmented} label="Models to add" options=${scopes} value=${draft.all ? "all" : "some"} onValue=${(/** @type {string} */ scope) => update({ all: scope === "all" })} />`}
      <span class="grow" /><span class="muted small">List prices of ${offers.date}</span>
    </div>`}
    ${offers.models.length > 0 && html`<${OfferList} ...${props} />`}
    ${!draft.all &&
    html`${complete.length > 0 && html`<${Disclosure} key=${hasFaults} open=${hasFaults} label="Change the name, price or limits of ${fmt.plural(complete.length, "chosen model")}">${complete.map(fields)}<//>`}
      ${draft.models.filter((model) => !complete.includes(model)).map(fields)}
      <div><${Button} icon="plus" onClick=${() => update({ models: [...draft.models, emptyModel()] })}>Another model<//></div>`}`;
}
