// The choice of a key, an edge and a model for a request.
import { html, useState } from "../../vendor.js";
import { loadModels } from "../../editor/names.js";
import { Picker } from "../../editor/picker.js";
import { route, setQuery, useApi, useDebounced, useLive, useLoad } from "../../lib.js";
import { Select } from "../../ui.js";

/**
 * The key in the URL. Without one, a key of an app named "playground". Unless it `pays`, the first that may request every model serves too.
 * @param {{pays?: boolean}} [options]
 */
export function useKey({ pays } = {}) {
  const [typed, setTyped] = useState(route.value.query.key);
  /** @type {Resource<Api.KeyPage>} */
  const source = useApi("/v1/keys", { state: "active", limit: 50, prefix: useDebounced(typed) }, { keep: true });
  const keys = source.data?.items.filter((key) => key.app !== "personal-keys") ?? [];
  const preferred = keys.find((key) => key.app === "playground") ?? (pays ? undefined : (keys.find((key) => !key.models) ?? keys.at(0)));
  const name = typed ?? preferred?.name ?? "";
  /** @param {string} text */
  const choose = (text) => (setTyped(text), setQuery({ key: text }));
  return { name, choose, keys, row: keys.find((key) => key.name === name), source, none: typed === undefined && !!source.data && !keys.length };
}

/** A key's name, with suggestions from the server. @param {{choice: ReturnType<typeof useKey>}} props */
export function KeyInput({ choice: { name, choose } }) {
  return html`<${Picker} required names="key" placeholder="Choose a key" value=${name} onValue=${choose} />`;
}

/** It needs the permission `read_mesh`. @param {{value: string, onValue: (edge: string) => void}} props */
export function EdgeSelect(props) {
  const regions = /** @type {Api.LiveSummary | undefined} */ (useLive().summary)?.regions ?? [];
  const names = new Set([...regions.flatMap((region) => region.edges.map((edge) => edge.name)), props.value]);
  return html`<${Select} options=${[{ value: "", label: "Any edge" }, ...[...names].filter(Boolean)]} ...${props} />`;
}

/** The names that take chat requests: routes and groups with such a model, then the models. Undefined while they load. */
export function useChatNames() {
  const query = { limit: 1000 };
  const sources = [useApi("/v1/catalog/routes", query), useApi("/v1/catalog/groups", query), useLoad(async () => ({ items: await loadModels() }), [])];
  const error = sources.find((source) => source.error)?.error;
  if (sources.some((source) => !source.data)) return { error };
  /** @type {[Api.ConfigRoute[], Api.ConfigGroup[], Api.ConfigModel[]]} */
  const [routes, groups, models] = /** @type {any} */ (sources.map((source) => source.data.items));
  const live = models.filter(({ status, operations }) => status !== "draft" && status !== "disabled" && (operations ?? ["chat"]).includes("chat"));
  const unusable = new Set(models.filter((model) => !live.includes(model)).map(({ name }) => name));
  /** @param {(string | number | {model: string | number})[]} targets */
  const chats = (targets) => targets.some((target) => !unusable.has(typeof target === "object" ? target.model : target));
  const usable = [...routes.filter(({ targets }) => chats(targets)), ...groups.filter((group) => chats(group.models)), ...live.toSorted((a, b) => Number(String(a.name).endsWith("*")) - Number(String(b.name).endsWith("*")))];
  return { error, names: usable.map(({ name }) => String(name)), tenantsOf: new Map(usable.map(({ name, tenants }) => [String(name), tenants])) };
}
