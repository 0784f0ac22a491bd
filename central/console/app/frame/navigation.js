// The sidebar, which is a top bar with a menu on narrow screens.
import { html, useEffect, useState } from "../vendor.js";
import { can, fmt, href, isKeyHolder, isOperator, me, now, readOnlyReason, theme, toggleTheme, useLive } from "../lib.js";
import { visiblePages } from "../pages.js";
import { Button, Icon, Status } from "../ui.js";
import { paletteOpen } from "./palette.js";
import { signOut } from "./sign-in.js";

/** @param {{current?: string, onSkip: () => void}} props */
export function Navigation({ current, onSkip }) {
  const [open, setOpen] = useState(false);
  const pages = visiblePages();
  /** @param {(typeof pages)[number]} page */
  const link = ({ name, title, icon = name }) =>
    html`<a href=${href(name)} aria-current=${name === current ? "page" : undefined} onClick=${() => setOpen(false)}><${Icon} name=${icon} />${title}</a>`;
  return html`<header class="sidebar ${open ? "open" : ""}">
    <button type="button" class="skip button" onClick=${onSkip}>Skip to the content</button>
    <div class="sidebar-top">
      <a class="brand" href="#/"><img src="icon.svg" alt="" width="26" height="26" />Portolan</a>
      <${Button} class="menu" kind="quiet" icon=${open ? "close" : "menu"} label="Menu" aria-expanded=${open} onClick=${() => setOpen(!open)} />
    </div>
    ${can("read_config") &&
    html`<button type="button" class="find" aria-keyshortcuts="Control+K" onClick=${() => (setOpen(false), (paletteOpen.value = true))}>
      <${Icon} name="search" /><span class="grow">Find</span><kbd aria-hidden="true">${/Mac/.test(navigator.userAgent) ? "⌘K" : "Ctrl K"}</kbd>
    </button>`}
    <nav aria-label="Pages">
      ${pages.map((page, index) => [page.group && page.group !== pages[index - 1]?.group && html`<div class="nav-group">${page.group}</div>`, link(page)])}
    </nav>
    ${isOperator() && html`<${MeshHealth} />`}
    <${Account} />
  </header>`;
}

/** The state of the mesh, on every page. It also turns changes off while central has no majority. */
function MeshHealth() {
  const { summary, at = 0, error } = useLive();
  const stale = now.value - at > 4000;
  const reason = summary && !stale && !summary.has_majority ? `${summary.node} has no contact with a majority of central, so changes are disabled.` : "";
  useEffect(() => {
    readOnlyReason.value = reason;
    return () => void (readOnlyReason.value = "");
  }, [reason]);
  if (!summary || stale) return html`<div class="mesh-health"><${Status} tone=${summary || error ? "warn" : "idle"}>${summary || error ? "No live data" : "Connecting"}<//></div>`;
  const incidents = summary.attention.filter(({ severity }) => severity !== "notice");
  // Notices come last, so only notices are omitted after one.
  const problems = incidents.length + (incidents.length === summary.attention.length ? summary.attention_omitted : 0);
  const tone = incidents.some(({ severity }) => severity === "critical") ? "bad" : problems ? "warn" : "ok";
  return html`<a class="mesh-health" href=${href("problems")}>
    <${Status} tone=${tone}>${problems ? fmt.plural(problems, "problem") : "No problems"}<//>
    ${summary.regions.length > 1 && html`<span class="muted small clip">${summary.mesh} · ${fmt.plural(summary.regions.length, "region")}</span>`}
  </a>`;
}

function Account() {
  const { name = "", display_name: readable, roles = [] } = me.value ?? {};
  const held = isKeyHolder() ? "API key" : roles.map(({ role, tenant }) => (tenant ? `${role} of ${tenant}` : role)).join(", ");
  const dark = theme.value === "dark";
  return html`<div class="account">
    <div class="grow"><div class="clip" title=${name}>${readable ?? name}</div><div class="muted small clip" title=${held}>${held || "no role"}</div></div>
    <${Button} kind="quiet" small icon=${dark ? "sun" : "moon"} label=${dark ? "Use the light theme" : "Use the dark theme"} onClick=${toggleTheme} />
    <${Button} kind="quiet" small icon="leave" label="Sign out" onClick=${signOut} />
  </div>`;
}
