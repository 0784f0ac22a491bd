// The structure of a page, and its headline figures.
import { html, useEffect, useId } from "../vendor.js";
import { Icon } from "./icon.js";

/** @param {{title: string, subtitle?: Children, actions?: Children, back?: {href: string, label: string}, children?: Children}} props */
export function Page({ title, subtitle, actions, back, children }) {
  useEffect(() => void (document.title = `${title} · Portolan`), [title]);
  return html`<div class="page">
    <header class="page-head">
      <div class="page-title">
        ${back && html`<a class="back" href=${back.href}>${back.label}<${Icon} name="right" size=${14} /></a>`}
        <h1>${title}</h1>
        ${subtitle && html`<div class="muted">${subtitle}</div>`}
      </div>
      ${actions && html`<div class="row">${actions}</div>`}
    </header>
    ${children}
  </div>`;
}

/** @param {{title: string, hint?: Children, actions?: Children, children?: Children}} props */
export function Section({ title, hint, actions, children }) {
  const id = useId();
  return html`<section class="section">
    <div class="section-head">
      <h2 id=${id}>${title}</h2>
      <div class="muted small grow">${hint}</div>
      ${actions && html`<div class="row">${actions}</div>`}
    </div>
    ${children}
  </section>`;
}

/** @param {{children: Children}} props */
export function Stats({ children }) {
  return html`<dl class="stats">${children}</dl>`;
}

/** @param {{label: string, value: Children, unit?: string, hint?: Children, tone?: Tone, trend?: (number | null)[]}} props */
export function Stat({ label, value, unit, hint, tone, trend }) {
  const sign = (tone === "warn" || tone === "bad") && html`<${Icon} name=${tone} />`;
  return html`<div class="stat ${tone ?? ""}">
    <dt>${label}</dt>
    <dd class="stat-value">${sign}${value}${unit && html`<small>${unit}</small>`}</dd>
    ${hint && html`<dd class="stat-hint">${hint}</dd>`}
    ${trend && html`<dd class="stat-trend"><${Sparkline} values=${trend} /></dd>`}
  </div>`;
}

/** A small line from zero, with gaps for unknown values. @param {{values: (number | null)[]}} props */
export function Sparkline({ values }) {
  const top = Math.max(...values.map((value) => value ?? 0)) || 1;
  /** @type {[string, string][][]} */
  const runs = [];
  values.forEach((value, index) => {
    if (value == null) return;
    if (values[index - 1] == null) runs.push([]);
    runs.at(-1)?.push([((index / Math.max(values.length - 1, 1)) * 100).toFixed(1), (29 - (value / top) * 26).toFixed(1)]);
  });
  return html`<svg class="sparkline" viewBox="0 0 100 30" preserveAspectRatio="none" aria-hidden="true">
    <path class="fill" d=${runs.map((run) => `M${run[0][0]},30L${run.join("L")}V30Z`).join("")} />
    <path class="line" d=${runs.map((run) => `M${run.join("L")}`).join("")} />
  </svg>`;
}

/** Labelled values. @param {{items: ([string, Children] | false | null | undefined | "" | 0)[]}} props */
export function Facts({ items }) {
  return html`<dl class="facts">${items.map((item) => item && html`<div><dt>${item[0]}</dt><dd>${item[1] ?? "—"}</dd></div>`).filter(Boolean)}</dl>`;
}

/** A share from 0 to 1 as a bar. @param {{value: number, label: string, tone?: Tone}} props */
export function Meter({ value, label, tone }) {
  const percent = Math.min(Math.max(value || 0, 0), 1) * 100;
  return html`<span class="meter ${tone ?? ""}" role="meter" aria-label=${label} aria-valuenow=${Math.round(percent)}><i style=${{ width: `${percent}%` }} /></span>`;
}
