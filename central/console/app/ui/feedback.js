// States, notices, errors, and the age of figures.
import { html } from "../vendor.js";
import { fmt, now } from "../lib.js";
import { Button } from "./button.js";
import { Icon } from "./icon.js";

export { toast } from "./toast.js";

/** A state as a sign and a word. @param {{tone: Tone, children: Children}} props */
export function Status({ tone, children }) {
  return html`<span class="status ${tone}"><${Icon} name=${tone} size=${14} />${children}</span>`;
}

/** @param {{tone?: Tone, title?: string, children: Children}} props */
export function Badge({ tone, title, children }) {
  const sign = (tone === "warn" || tone === "bad") && html`<${Icon} name=${tone} size=${12} />`;
  return html`<span class="badge ${tone ?? ""}" title=${title}>${sign}${children}</span>`;
}

/** @param {{tone?: Tone, title?: Children, actions?: Children, children?: Children}} props */
export function Notice({ tone, title, actions, children }) {
  return html`<div class="notice ${tone ?? ""}" role=${tone === "bad" ? "alert" : "status"}>
    <${Icon} name=${tone ?? "info"} />
    <div class="grow">${title && html`<strong>${title}</strong>`}${children}</div>
    ${actions}
  </div>`;
}

/** Names the edges that are missing from a sum or a list. @param {{edges?: string[]}} props */
export function Unresponsive({ edges = [] }) {
  return edges.length > 0 && html`<${Notice} tone="warn" title="These results are partial">${edges.join(", ")} did not answer.<//>`;
}

/** @param {{faults: Api.SettingError[]}} props */
export function Faults({ faults }) {
  /** @param {Api.SettingError} fault */
  const place = ({ line, field }) => [line > 0 && `line ${line}`, field].filter(Boolean).join(", ");
  return html`<ul class="faults">${faults.map((fault) => html`<li>${place(fault) && html`<code>${place(fault)}</code> `}${fault.what}</li>`)}</ul>`;
}

/** @param {{error?: {message: string, faults?: Api.SettingError[]}, onRetry?: () => void}} props */
export function ErrorNotice({ error, onRetry }) {
  if (!error) return null;
  return html`<${Notice} tone="bad" actions=${onRetry && html`<${Button} small onClick=${onRetry}>Try again<//>`}>
    <p class="error-text">${error.message}</p>
    ${!!error.faults?.length && html`<${Faults} faults=${error.faults} />`}
  <//>`;
}

/** An empty view, which names the next step. @param {{title: string, icon?: string, action?: Children, children?: Children}} props */
export function Empty({ title, icon, action, children }) {
  return html`<div class="empty">
    ${icon && html`<span class="empty-icon"><${Icon} name=${icon} size=${20} /></span>`}
    <strong>${title}</strong>${children && html`<div class="muted">${children}</div>`}${action}
  </div>`;
}

export function Loading() {
  return html`<div class="loading" role="status"><span class="sr-only">Loading</span><i /><i /><i /></div>`;
}

/** The age of a figure, marked as stale after `staleAfter` milliseconds. @param {{at?: number | null, staleAfter?: number}} props */
export function Age({ at, staleAfter = Infinity }) {
  if (at == null) return null;
  const time = Math.max(now.value, at);
  const text = `Updated ${fmt.ago(at, time)}`;
  return html`<span class="age" title=${fmt.dateTime(at)}>${time - at > staleAfter ? html`<${Status} tone="warn">Stale. ${text}<//>` : text}</span>`;
}

/** The error of a resource. If earlier data is still shown, it says how old that is. @param {{source: Resource<unknown>}} props */
export function LoadError({ source: { data, error, at, reload } }) {
  if (!error || data === undefined) return html`<${ErrorNotice} error=${error} onRetry=${reload} />`;
  return html`<${Notice} tone="warn" title="These figures are stale" actions=${html`<${Button} small onClick=${reload}>Try again<//>`}>
    ${error.message} <${Age} at=${at} />
  <//>`;
}

/** @template T @param {{source: Resource<T>, children: (data: T) => Children}} props */
export function Loaded({ source, children }) {
  return html`<${LoadError} source=${source} />${source.data === undefined ? source.loading && html`<${Loading} />` : children(source.data)}`;
}
