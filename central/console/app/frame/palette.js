// Ctrl-K: finds a page, an object by the start of its name, or a request by its id.
import { html, signal, useEffect, useState } from "../vendor.js";
import { ApiError, api, href, isOperator, useDebounced } from "../lib.js";
import { visiblePages } from "../pages.js";
import { ErrorNotice, Icon, Input, useOverlay } from "../ui.js";

export const paletteOpen = signal(false);

/** @typedef {{title: string, kind: string, icon: string, href: string}} Result */

const PER_KIND = 4;
/** @type {{kind: string, list: string, icon: string, operators?: boolean, link: (item: {name: string, tenant: string}) => string}[]} */
const KINDS = [
  { kind: "Tenant", list: "tenants", icon: "tenants", link: ({ name }) => href(["tenants", name]) },
  { kind: "Key", list: "keys", icon: "key", link: ({ name }) => href("keys", { key: name }) },
  { kind: "App", list: "apps", icon: "overview", link: ({ tenant }) => href(["tenants", tenant], { tab: "apps" }) },
  { kind: "Model", list: "models", icon: "models", link: ({ name }) => href(["models", name]) },
  { kind: "Budget", list: "budgets", icon: "budgets", link: ({ name }) => href(["budgets", name]) },
  { kind: "Provider", list: "providers", icon: "provider", operators: true, link: ({ name }) => href("models", { tab: "providers", provider: name }) },
  { kind: "Route", list: "routes", icon: "routes", operators: true, link: ({ name }) => href(["routes", name]) },
  { kind: "Guardrail", list: "guardrails", icon: "guardrails", operators: true, link: ({ name }) => href(["guardrails", name]) },
  { kind: "Prompt", list: "prompts", icon: "edit", operators: true, link: ({ name }) => href(["guardrails", name], { tab: "prompts" }) },
];

/** @param {string} prefix @param {AbortSignal} signal @returns {Promise<Result[]>[]} */
function searchObjects(prefix, signal) {
  const lists = KINDS.filter(({ operators }) => !operators || isOperator()).map(async ({ kind, list, icon, link }) => {
    /** @type {{items: {name: string, tenant: string}[]}} */
    const { items } = await api.get(`/v1/catalog/${list}`, { prefix, limit: PER_KIND }, { signal });
    return items.map((item) => ({ title: item.name, kind: item.tenant ? `${kind} of ${item.tenant}` : kind, icon, href: link(item) }));
  });
  /** @param {Api.LiveSummary} summary */
  const regions = (summary) =>
    summary.regions.filter(({ name }) => name.startsWith(prefix)).map(({ name }) => ({ title: name, kind: "Region", icon: "regions", href: href(["regions", name]) }));
  return isOperator() ? [api.get("/v1/live", {}, { signal }).then(regions), ...lists] : lists;
}

/** @param {string} text */
function useResults(text) {
  const prefix = useDebounced(text, 120);
  const [found, setFound] = useState(/** @type {{prefix: string, results: Result[], error?: ApiError}} */ ({ prefix: "", results: [] }));
  useEffect(() => {
    const abort = new AbortController();
    Promise.allSettled(/^[\w.:/@+-]{1,127}$/.test(prefix) ? searchObjects(prefix, abort.signal) : []).then((lists) => {
      const failed = lists.find((list) => list.status === "rejected");
      const results = lists.flatMap((list) => (list.status === "fulfilled" ? list.value : []));
      if (!abort.signal.aborted) setFound({ prefix, results, error: failed && ApiError.from(failed.reason) });
    });
    return () => abort.abort();
  }, [prefix]);
  const pages = visiblePages().filter(({ title }) => title.toLowerCase().startsWith(text.toLowerCase()));
  const results = [...pages.map(({ name, title, icon = name }) => ({ title, kind: "Page", icon, href: href(name) })), ...(found.prefix === text ? found.results : [])];
  if (/^req_[0-9a-f]{32}$/i.test(text)) results.push({ title: text, kind: "Request", icon: "requests", href: href(["requests", text]) });
  else if (text && found.prefix === text) results.push({ title: text, kind: "Search requests", icon: "search", href: href("requests", { q: text }) });
  return { results, error: found.error };
}

export function Palette() {
  const [text, setText] = useState("");
  const [cursor, setCursor] = useState(0);
  const { results, error } = useResults(text.trim());
  const active = Math.min(cursor, results.length - 1);
  const ref = useOverlay((dialog) => dialog.showModal());
  useEffect(() => document.getElementById(`result-${active}`)?.scrollIntoView({ block: "nearest" }), [active]);
  const close = () => (paletteOpen.value = false);
  /** @param {Result} result */
  const open = (result) => {
    close();
    location.hash = result.href;
  };
  /** @param {KeyboardEvent} event */
  const onKey = (event) => {
    if (!results.length) return;
    if (event.key === "Enter") open(results[active]);
    else if (event.key === "ArrowDown" || event.key === "ArrowUp") setCursor((active + (event.key === "ArrowDown" ? 1 : results.length - 1)) % results.length);
    else return;
    event.preventDefault();
  };
  return html`<dialog class="dialog palette" ref=${ref} aria-label="Find" closedby="any" onClose=${close}>
    <div class="palette-field">
      <${Icon} name="search" />
      <${Input} class="" role="combobox" aria-label="Find" aria-expanded=${results.length > 0} aria-controls="results" aria-activedescendant=${results.length ? `result-${active}` : undefined}
        placeholder="A page, a name or a request id" value=${text} onValue=${(/** @type {string} */ value) => (setText(value), setCursor(0))} onKeyDown=${onKey} />
      <kbd>Esc</kbd>
    </div>
    <ul id="results" role="listbox" aria-label="Results" hidden=${!results.length}>
      ${results.map(
        (result, index) => html`<li id="result-${index}" role="option" aria-selected=${index === active} onClick=${() => open(result)} onPointerMove=${() => setCursor(index)}>
          <${Icon} name=${result.icon} /><span class="clip grow">${result.title}</span><span class="muted small clip">${result.kind}</span>
        </li>`,
      )}
    </ul>
    ${!results.length && html`<p class="muted" role="status">Searching</p>`}
    <${ErrorNotice} error=${error} />
  </dialog>`;
}
