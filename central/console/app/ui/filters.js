// Filters on one line, tabs, and the time range.
import { html } from "../vendor.js";
import { RANGES, fmt, setQuery, timeRange } from "../lib.js";
import { Input, Select, toOption } from "./form.js";
import { Icon } from "./icon.js";

/** @typedef {{label: string, value?: string, options: Choice[], onValue: (value: string) => void}} ChoiceProps */

/** @param {{children: Children}} props */
export function Filters({ children }) {
  return html`<div class="filters">${children}</div>`;
}

/** An active filter. @param {{label: string, value: string, onRemove: () => void}} props */
export function Chip({ label, value, onRemove }) {
  return html`<span class="chip active">
    <span class="chip-label">${label}</span><span class="clip">${value}</span>
    <button type="button" aria-label="Remove the filter ${label}" onClick=${onRemove}><${Icon} name="close" size=${12} /></button>
  </span>`;
}

/** A filter with choices. `all` names the empty choice; null leaves it out. @param {ChoiceProps & {all?: string | null}} props */
export function SelectChip({ label, value = "", options, onValue, all = "All" }) {
  const choices = [...(all === null ? [] : [{ value: "", label: all }]), ...options.map(toOption)];
  if (!choices.some((choice) => choice.value === value)) choices.push(toOption(value));
  return html`<span class="chip ${value && all !== null ? "active" : ""}">
    <span class="chip-label" aria-hidden="true">${label}</span>
    <span class="clip" aria-hidden="true">${choices.find((choice) => choice.value === value)?.label}</span>
    <${Icon} name="down" size=${12} />
    <${Select} class="" aria-label=${label} value=${value} options=${choices} onValue=${onValue} />
  </span>`;
}

/** The field that `/` focuses. @param {{label: string, value?: string, onValue: (value: string) => void, [attribute: string]: unknown}} props */
export function SearchBox({ label, value = "", ...attributes }) {
  return html`<div class="search-box">
    <${Icon} name="search" /><${Input} type="search" data-search aria-label=${label} placeholder=${label} value=${value} ...${attributes} /><kbd aria-hidden="true">/</kbd>
  </div>`;
}

/** @param {string} kind @returns {(props: ChoiceProps) => Children} */
const buttonGroup = (kind) => ({ label, value, options, onValue }) =>
  html`<div class=${kind} role="group" aria-label=${label}>
    ${options.map(toOption).map((option) => html`<button type="button" aria-pressed=${option.value === value} onClick=${() => onValue(option.value)}>${option.label}</button>`)}
  </div>`;

export const Tabs = buttonGroup("tabs");
export const Segmented = buttonGroup("segmented");

/** Edits the URL's time range. @param {{fallback?: string, ranges?: string[]}} props */
export function TimeRange({ fallback, ranges = Object.keys(RANGES) }) {
  const { from, to, name } = timeRange(fallback);
  /** @param {string | undefined} range */
  const choose = (range) => setQuery({ range, from: undefined, to: undefined });
  if (name === "custom") return html`<${Chip} label="Time" value="${fmt.dateTime(from)} – ${fmt.dateTime(to)}" onRemove=${() => choose(undefined)} />`;
  return html`<${Segmented} label="Time range" value=${name} options=${ranges.includes(name) ? ranges : [...ranges, name]} onValue=${choose} />`;
}
