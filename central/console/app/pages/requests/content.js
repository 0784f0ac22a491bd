// A request's prompt and answer from its tenant's content log, or the offer to turn that log on.
import { html, useState } from "../../vendor.js";
import { isInFiles, patchChange } from "../../editor.js";
import { wholeContentLog } from "../../editor/forms/caller.js";
import { can, path, useApi, useLive } from "../../lib.js";
import { Button, ChangeDialog, Field, Loaded, Notice, Section, Select, Unresponsive, Verbatim } from "../../ui.js";
import { sentenceCase } from "../models/parts.js";

/** The number of a long conversation's last inputs that are shown at first. */
const LATEST_INPUTS = 3;
const RETENTIONS = [1, 7, 30].map((days) => ({ value: String(days * 86_400), label: days > 1 ? `${days} days` : "1 day" }));

/** @param {{entry: Api.ContentEntry}} props */
export function Conversation({ entry: { input, output, truncated } }) {
  const [hidden, setHidden] = useState(Math.max(input.length - LATEST_INPUTS, 0));
  /** @param {string} side @returns {(text: Api.LoggedText) => Children} */
  const message = (side) => ({ kind, text }) => html`<div class="message ${side}"><span class="muted small">${sentenceCase(kind)}</span><div tabindex="0"><${Verbatim} text=${text} /></div></div>`;
  return html`<div class="stack tight">
    ${truncated && html`<${Notice}>These texts were cut at the size limit of an entry.<//>`}
    ${hidden > 0 && html`<div><${Button} small onClick=${() => setHidden(0)}>Show ${hidden} earlier<//></div>`}
    ${input.slice(hidden).map(message("input"))}${output.length ? output.map(message("output")) : html`<p class="muted">No answer was logged.</p>`}
  </div>`;
}

/** @param {{tenant: string, request: string}} props */
function Logged({ tenant, request }) {
  const source = useApi(path`/v1/content/${tenant}`, { request, limit: 1 });
  /** @param {Api.ContentLogResponse} log */
  const body = ({ entries: [entry], withheld: [kept], unresponsive }) => {
    if (entry) return html`<${Conversation} entry=${entry} />`;
    if (kept) return html`<${Notice}>Data residency keeps it at ${kept.node}. The console of a central node in ${kept.region} shows it.<//>`;
    return html`<${Unresponsive} edges=${unresponsive} />
      <${Notice} actions=${html`<${Button} small onClick=${source.reload}>Look again<//>`}>Logging is on, but this request is not in the log. It may be older than the log, or have been refused first.<//>`;
  };
  return html`<${Loaded} source=${source} children=${body} />`;
}

/** @param {{tenant: Api.ConfigTenant, onClose: () => void}} props */
function StartLogging({ tenant, onClose }) {
  const { summary } = useLive();
  const [seconds, setSeconds] = useState(RETENTIONS[1].value);
  const change = () => patchChange("tenant", tenant, { content_log: { ...wholeContentLog(tenant, summary), retention_s: Number(seconds) } });
  return html`<${ChangeDialog} title="Log the prompts and answers of ${tenant.display_name ?? tenant.name}" change=${change} onClose=${onClose}>
    <p>This applies to new requests. Email addresses, card numbers and secrets are masked; anything else stays readable on the gateway's disk. Only admins can read it here, and each read is audited.</p>
    <${Field} label="Keep them for"><${Select} options=${RETENTIONS} value=${seconds} onValue=${setSeconds} /><//>
  <//>`;
}

/** It needs the permission `read_content`. @param {{tenant: string, request: string}} props */
export function RequestContent({ tenant: name, request }) {
  /** @type {Resource<Api.ConfigTenantPage>} */
  const source = useApi("/v1/catalog/tenants", { prefix: name, limit: 1 });
  const [starting, setStarting] = useState(false);
  const tenant = source.data?.items.find((one) => one.name === name);
  if (!tenant) return null;
  const offer = can("administer") && !isInFiles(tenant) && html`<${Button} small needs="administer" onClick=${() => setStarting(true)}>Turn on logging<//>`;
  return html`<${Section} title="Prompt and answer" hint=${tenant.content_log && "The audit log records each read"}>
    ${tenant.content_log
      ? html`<${Logged} tenant=${name} request=${request} />`
      : html`<${Notice} actions=${offer}>This tenant's prompts are not logged.${can("administer") && !offer && html` To log them, add <code>content_log</code> to it in your files.`}<//>`}
    ${starting && html`<${StartLogging} tenant=${tenant} onClose=${() => setStarting(false)} />`}
  <//>`;
}
