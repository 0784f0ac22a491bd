// The audit log, filtered and paged by the server.
import { html } from "../../vendor.js";
import { apiUrl, fmt, href, isOperator, route, setQuery, timeRange, useDebounced, usePaged, writeJson } from "../../lib.js";
import { Button, Chip, Drawer, Facts, Filters, Notice, PlanView, SearchBox, Section, SelectChip, Status, Table, TimeRange } from "../../ui.js";

const ACTIONS = ["config", "keys", "credit", "region", "placement", "rollout", "model", "members", "node", "admin_token", "backup", "sign_in", "request"];
/** @type {Record<Api.AuditResult, [Tone, string]>} */
const RESULTS = { done: ["ok", "Done"], started: ["idle", "Started"], refused: ["warn", "Refused"], failed: ["bad", "Failed"] };
const PLAN_ACTIONS = { create: "add", update: "change", delete: "remove" };

/** @param {Api.AuditRecord} record */
const result = (record) => html`<${Status} tone=${RESULTS[record.result][0]}>${RESULTS[record.result][1]}${record.count > 1 && ` ×${record.count}`}<//>`;

/** @param {Api.AuditRecord} record */
function subject({ changes, target, request }) {
  if (!changes.length) return target || request;
  return changes[0].object + (changes.length > 1 ? ` and ${changes.length - 1} more` : "");
}

/** @type {Column<Api.AuditRecord>[]} */
const COLUMNS = [
  { title: "Time", width: "150px", cell: (record) => fmt.dateTime(record.time) },
  { title: "Action", cell: (record) => html`<span class="mono">${record.action}</span>` },
  { title: "Object", wide: true, cell: subject },
  { title: "Who", wide: true, cell: (record) => record.actor.display_name ?? record.actor.name },
  { title: "Result", cell: result },
];

export function Audit() {
  const { query } = route.value;
  const { from, to, name } = timeRange("30d");
  const { action, actor, result: outcome } = query;
  const period = { since: new Date(from).toISOString(), until: name === "custom" ? new Date(to).toISOString() : undefined };
  /** @type {Paged<Api.AuditRecord, Api.AuditPage>} */
  const source = usePaged("/v1/audit", { object: useDebounced(query.object), action, actor, result: outcome, ...period });
  const record = source.rows?.find(({ seq }) => String(seq) === query.record);
  /** @param {string} filter */
  const bind = (filter) => ({ value: query[filter], onValue: (/** @type {string} */ value) => setQuery({ [filter]: value }) });
  return html`<${Filters}>
      <${SearchBox} label="Find an object by its name" ...${bind("object")} />
      <${SelectChip} label="Action" options=${ACTIONS} ...${bind("action")} />
      <${SelectChip} label="Result" options=${Object.entries(RESULTS).map(([value, [, label]]) => ({ value, label }))} ...${bind("result")} />
      ${actor && html`<${Chip} label="Who" value=${actor} onRemove=${() => setQuery({ actor: undefined })} />`}
      <span class="grow" /><${TimeRange} fallback="30d" ranges=${["1h", "24h", "7d", "30d", "90d"]} />
      ${isOperator() && html`<${Button} icon="download" href=${apiUrl("/v1/audit/export")} download="audit.jsonl">Export all<//>`}
    <//>
    ${!!source.data?.missing && html`<${Notice} tone="warn">This list is partial: the node is still fetching ${fmt.plural(source.data.missing, "record")}.<//>`}
    <${Table}
      label="Audit log"
      columns=${COLUMNS}
      source=${source}
      selected=${record?.seq}
      rowKey=${(/** @type {Api.AuditRecord} */ row) => row.seq}
      rowHref=${(/** @type {Api.AuditRecord} */ row) => href("changes", { ...query, record: row.seq })}
      empty=${source.next ? "No match on this page. The next page searches older records" : "No record matches"}
    />
    ${record && html`<${RecordDrawer} record=${record} />`}`;
}

/** @param {{record: Api.AuditRecord}} props */
function RecordDrawer({ record }) {
  const { actor, epoch, changes } = record;
  /** @param {unknown} value */
  const text = (value) => (value == null || typeof value === "string" ? value : writeJson(value));
  const steps = changes.map(({ object, operation, fields, truncated }) => ({
    object,
    action: PLAN_ACTIONS[operation],
    fields: fields.map((change) => ({ field: change.field, before: text(change.old), after: text(change.new) })),
    warnings: truncated ? ["Some fields were too large to record."] : [],
  }));
  const items = [
    ["Result", result(record)],
    ["Who", html`<a href=${href("changes", { tab: "audit", actor: actor.name })}>${actor.display_name ? `${actor.display_name} (${actor.name})` : actor.name}</a>`],
    ["Signed in by", actor.method + (actor.address ? ` from ${actor.address}` : "")],
    actor.roles.length && ["Roles", actor.roles.join(", ")],
    record.note && ["Why", record.note],
    record.target && ["Object", record.target],
    record.tenant && ["Tenant", record.tenant],
    record.request && ["Request", html`<span class="mono">${record.request}</span>`],
    epoch && ["Version", html`<a href=${href(["changes", epoch])}>${epoch}</a>`],
  ];
  return html`<${Drawer} title=${record.action} subtitle="Record ${record.seq}, ${fmt.dateTime(record.time)}" onClose=${() => setQuery({ record: undefined })}>
    <${Facts} items=${items} />
    ${steps.length > 0 && html`<${Section} title="What changed"><${PlanView} plan=${{ steps }} /><//>`}
  <//>`;
}
