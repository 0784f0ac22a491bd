// The search field of requests, which completes fields and their values.
import { html, useEffect, useId, useState } from "../../vendor.js";
import { isOperator, useApi, useDebounced } from "../../lib.js";
import { SearchBox } from "../../ui.js";
import { MARKS } from "./rows.js";

const MAX_SUGGESTIONS = 9;

/** Each field, with its meaning and its fixed values. @type {Record<string, {hint: string, values?: string[]}>} */
const FIELDS = {
  outcome: { hint: "How it ended", values: ["complete", "failed", "refused", "cut", "caller_gone"] },
  tenant: { hint: "The caller's tenant" },
  key: { hint: "The name of the caller's key" },
  model: { hint: "The model" },
  region: { hint: "Where it arrived" },
  is: { hint: "Retried, cached, streamed…", values: [...Object.keys(MARKS), "stream"] },
  slower: { hint: "Took longer than", values: ["500ms", "2s", "10s"] },
  status: { hint: "The HTTP status", values: ["2xx", "4xx", "5xx", "401", "402", "429"] },
  code: { hint: "The error code" },
  app: { hint: "The caller's app" },
  user: { hint: "The end user's name" },
  scenario: { hint: "The scenario that the client named" },
  provider: { hint: "The provider of the last attempt" },
  edge: { hint: "The edge that received it" },
  served_by: { hint: "The path of the last attempt" },
  country: { hint: "The client's country" },
  operation: { hint: "Such as chat or embeddings" },
  rule: { hint: "The routing rule that matched" },
};

/** The fields whose values are the names of configured objects. */
const CONFIGURED = ["tenant", "key", "model", "provider"];

/** The request id that `text` consists of. @param {string} text */
export const requestId = (text) => /^\s*(req_[0-9a-f]{32})\s*$/i.exec(text)?.[1].toLowerCase();

/** The completions of the last term of `text`, each with the whole text that it gives. @param {string} text @param {Api.RequestRow[]} rows */
function useSuggestions(text, rows) {
  const [, field, typed = ""] = /(?:^|\s)-?(?:(\w+):(?:\S*,)?)?(\S*)$/.exec(text) ?? [];
  const before = text.slice(0, text.length - typed.length);
  const [settledField, prefix] = useDebounced(`${field} ${typed}`, 150).split(" ");
  /** @type {Resource<{items: {name: string}[]}>} */
  const configured = useApi(field === settledField && CONFIGURED.includes(field) ? `/v1/catalog/${field}s` : null, { prefix, limit: MAX_SUGGESTIONS });
  if (!field) {
    const names = Object.keys(FIELDS).filter((name) => name.startsWith(typed) && (isOperator() || name !== "provider"));
    return names.slice(0, MAX_SUGGESTIONS).map((name) => ({ label: `${name}:`, hint: FIELDS[name].hint, text: `${before}${name}:` }));
  }
  if (!Object.hasOwn(FIELDS, field) || field === "user") return [];
  const seen = rows.map((row) => /** @type {Record<string, unknown>} */ ({ ...row })[field]).filter((value) => typeof value === "string");
  const values = new Set(FIELDS[field].values ?? [...seen.sort(), ...(configured.data?.items.map(({ name }) => String(name)) ?? [])]);
  const matching = [...values].filter((value) => value.startsWith(typed)).slice(0, MAX_SUGGESTIONS);
  return matching.map((value) => ({ label: value, hint: field === "is" ? MARKS[value] : "", text: `${before}${value} ` }));
}

/** Calls `onSearch` on Enter, on a completed term, when it is cleared, and for a request id. @param {{value: string, rows?: Api.RequestRow[], onSearch: (text: string) => void}} props */
export function RequestSearch({ value, rows = [], onSearch }) {
  const id = useId();
  const [text, setText] = useState(value);
  const [open, setOpen] = useState(false);
  const [active, setActive] = useState(-1);
  useEffect(() => setText((typed) => (typed.trim() === value ? typed : value)), [value]);
  const suggestions = useSuggestions(text, rows);
  const shown = open && suggestions.length > 0;
  /** @param {string} next @param {boolean} search */
  const edit = (next, search) => {
    setText(requestId(next) ? value : next);
    setActive(-1);
    setOpen(!search);
    if (search) onSearch(next.trim());
  };
  /** @param {{text: string}} suggestion */
  const choose = (suggestion) => edit(suggestion.text, suggestion.text.endsWith(" "));
  /** @param {KeyboardEvent} event */
  const keyDown = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && suggestions.length) {
      setOpen(true);
      setActive((Math.max(active, step < 0 ? 0 : -1) + step + suggestions.length) % suggestions.length);
    } else if (event.key === "Enter") {
      if (shown && suggestions[active]) choose(suggestions[active]);
      else edit(text, true);
    } else if (event.key === "Escape" && shown) setOpen(false);
    else return;
    event.preventDefault();
  };
  return html`<div class="requests-search">
    <${SearchBox}
      label="Search requests"
      placeholder="A request id, or tenant:acme outcome:failed"
      role="combobox"
      aria-autocomplete="list"
      aria-expanded=${shown}
      aria-controls=${id}
      aria-activedescendant=${shown && suggestions[active] ? `${id}-${active}` : undefined}
      value=${text}
      onValue=${(/** @type {string} */ next) => edit(next, !next || !!requestId(next))}
      onKeyDown=${keyDown}
      onClick=${() => setOpen(true)}
      onBlur=${() => setOpen(false)}
    />
    <ul id=${id} role="listbox" aria-label="Completions" hidden=${!shown} onMouseDown=${(/** @type {Event} */ event) => event.preventDefault()}>
      ${suggestions.map(
        (suggestion, index) => html`<li id="${id}-${index}" role="option" aria-selected=${index === active} onClick=${() => choose(suggestion)}>
          <span class="mono clip">${suggestion.label}</span><span class="muted small">${suggestion.hint}</span>
        </li>`,
      )}
    </ul>
  </div>`;
}
