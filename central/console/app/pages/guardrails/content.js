// Tenants' content logs. Every read is audited, so a log is loaded only when asked for, and never polled.
import { html, useState } from "../../vendor.js";
import { api, can, command, fmt, href, path, route, setQuery, useDebounced, usePaged } from "../../lib.js";
import { Badge, Button, Chip, CopyCommand, Drawer, Empty, Facts, Filters, FormDialog, Input, Notice, SearchBox, Table, Unresponsive, submitWith, toast } from "../../ui.js";
import { Conversation } from "../requests/content.js";

const DEFAULT_RETENTION_S = 604_800;

/** @type {Column<Api.ConfigTenant>[]} */
const TENANT_COLUMNS = [
  { title: "Tenant", cell: ({ name }) => String(name) },
  { title: "Kept in", cell: ({ content_log: log }) => log?.regions.join(", ") },
  { title: "Retention", cell: ({ content_log: log }) => fmt.duration(Number(log?.retention_s ?? DEFAULT_RETENTION_S) * 1000) },
  { title: "Redacted by", wide: true, cell: ({ content_log: log }) => log?.redact?.join(", ") || "Every built-in detector" },
];

/** @type {Column<Api.ContentEntry>[]} */
const ENTRY_COLUMNS = [
  { title: "Time", cell: ({ at }) => fmt.dateTime(at) },
  { title: "Key", wide: true, cell: ({ key }) => key },
  { title: "Model", wide: true, cell: ({ model }) => model },
  { title: "Last input", width: "55%", cell: ({ input, blocked_by }) => html`${blocked_by && html`<${Badge} tone="warn">Blocked<//> `}${input.at(-1)?.text.slice(0, 300)}` },
];

export function ContentLogs() {
  const { tenant, key, request } = route.value.query;
  // The key keeps one tenant's entries from showing under another's name while those load.
  return tenant ? html`<${Log} key=${tenant} tenant=${tenant} filters=${{ key, request }} />` : html`<${Tenants} />`;
}

function Tenants() {
  const { prefix } = route.value.query;
  const source = usePaged("/v1/catalog/tenants", { uses: "content_log", prefix: useDebounced(prefix) });
  const empty = html`<${Empty} icon="lock" title="No content log">An admin of the gateway turns on “Log prompts and answers” in a tenant's settings.<//>`;
  const rowHref = (/** @type {Api.ConfigTenant} */ { name }) => href("guardrails", { tab: "content", tenant: name });
  return html`<${Filters}>
      <${SearchBox} label="Find a tenant" value=${prefix} onValue=${(/** @type {string} */ prefix) => setQuery({ prefix })} />
      <span class="grow" /><span class="muted small">The audit log records each read</span>
    <//>
    <${Table} label="Content logs" columns=${TENANT_COLUMNS} source=${source} rowHref=${rowHref} empty=${prefix ? "No tenant with a content log matches" : empty} />`;
}

/** @typedef {{key?: string, request?: string}} LogFilters */

/** @param {{tenant: string, filters: LogFilters}} props */
function Log({ tenant, filters }) {
  const { query } = route.value;
  /** @type {Paged<Api.ContentEntry, Api.ContentLogResponse>} */
  const source = usePaged(path`/v1/content/${tenant}`, filters, { items: "entries", cursor: "until", limit: 20 });
  const [deleting, setDeleting] = useState(false);
  const entry = source.rows?.find(({ request }) => request === query.entry);
  const empty = html`<${Empty} icon="search" title="No entries">Only requests that arrive in one of the log's regions are logged, and entries expire.<//>`;
  return html`<${Filters}>
      <${Chip} label="Tenant" value=${tenant} onRemove=${() => setQuery({ tenant: undefined, key: undefined, request: undefined, entry: undefined })} />
      <${Search} key="${filters.key} ${filters.request}" filters=${filters} onRepeat=${source.reload} /><span class="grow" />
      ${can("administer") && html`<${Button} icon="trash" needs="administer" onClick=${() => setDeleting(true)}>Delete log<//>`}
    <//>
    <${Unresponsive} edges=${source.data?.unresponsive} />
    ${source.data?.withheld.map(
      ({ count, node, region }) => html`<${Notice}>Data residency keeps ${fmt.plural(count, "entry", "entries")} at ${node}. The console of a central node in ${region} shows them.<//>`,
    )}
    <${Table}
      label="Entries"
      columns=${ENTRY_COLUMNS}
      source=${source}
      selected=${query.entry}
      rowKey=${(/** @type {Api.ContentEntry} */ row) => row.request}
      rowHref=${(/** @type {Api.ContentEntry} */ row) => href("guardrails", { ...query, entry: row.request })}
      empty=${empty}
    />
    ${entry && html`<${EntryDrawer} tenant=${tenant} entry=${entry} />`}
    ${deleting && html`<${DeleteLog} tenant=${tenant} onClose=${() => setDeleting(false)} />`}`;
}

/** @param {{filters: LogFilters, onRepeat: () => void}} props */
function Search({ filters, onRepeat }) {
  const [key, setKey] = useState(filters.key ?? "");
  const [request, setRequest] = useState(filters.request ?? "");
  const search = () => {
    const next = { key: key.trim() || undefined, request: request.trim() || undefined };
    if (next.key === filters.key && next.request === filters.request) onRepeat();
    else setQuery(next);
  };
  return html`<form class="row" onSubmit=${submitWith(search)}>
    <div><${Input} aria-label="Request id" placeholder="Request id" value=${request} onValue=${setRequest} /></div>
    <div><${Input} aria-label="Key's name" placeholder="Key's name" value=${key} onValue=${setKey} /></div>
    <${Button} type="submit">Search<//>
  </form>`;
}

/** @param {{tenant: string, entry: Api.ContentEntry}} props */
function EntryDrawer({ tenant, entry }) {
  const request = html`<a class="mono" href=${href(["requests", entry.request])}>${entry.request}</a>`;
  return html`<${Drawer} wide title="Logged content" subtitle=${fmt.dateTime(entry.at)} onClose=${() => setQuery({ entry: undefined })}>
    <${Facts} items=${[["Request", request], ["Key", entry.key], ["Model", entry.model], ["Kept at", entry.node], entry.blocked_by && ["Blocked by", entry.blocked_by]]} />
    <${Conversation} entry=${entry} />
    <div><${CopyCommand} command=${command("portolan", "requests", "content", "show", tenant, entry.request)} /></div>
  <//>`;
}

/** @param {{tenant: string, onClose: () => void}} props */
function DeleteLog({ tenant, onClose }) {
  const submit = async () => {
    /** @type {Api.DeletedContentLog} */
    const { edges } = await api.delete(path`/v1/content/${tenant}`);
    toast(`Deleted at ${fmt.plural(edges.length, "edge")}.`);
    onClose();
  };
  const words = command("portolan", "requests", "content", "delete", tenant);
  return html`<${FormDialog} title="Delete the content log of ${tenant}" submit="Delete" needs="administer" confirmName=${tenant} command=${words} onSubmit=${submit} onClose=${onClose}>
    <p>Every edge deletes all its entries of this tenant, whatever the filters. There is no backup. New requests are still logged.</p>
  <//>`;
}
