// The routes, tenants, apps and keys that name a guardrail, a prompt or an MCP server.
import { html } from "../../vendor.js";
import { href, usePaged } from "../../lib.js";
import { LoadError, Pager, Table } from "../../ui.js";
import { sentenceCase } from "../models/parts.js";

/**
 * @typedef {"route" | "tenant" | "app" | "key"} Kind
 * @typedef {{kind: Kind, name: string, tenant?: string} & Pick<Api.ConfigTenant, "prompts" | "mcp">} Reference
 */

/** @type {Kind[]} */
const KINDS = ["route", "tenant", "app", "key"];

/** @param {Reference} reference */
function link({ kind, name, tenant }) {
  const target = tenant ? href(["tenants", tenant], { tab: `${kind}s`, key: kind === "key" ? name : undefined }) : href([`${kind}s`, name]);
  return html`<a href=${target}>${kind === "app" ? `${tenant}/${name}` : name}</a>`;
}

/**
 * `uses` is the filter of the catalog's lists, such as "guardrail:pii". Each kind is paged by itself.
 * @param {{label: string, uses: string, kinds?: Kind[], columns?: Column<Reference>[], empty: string}} props
 */
export function References({ label, uses, kinds = KINDS, columns = [], empty }) {
  const lists = KINDS.map((kind) => ({ kind, source: usePaged(kinds.includes(kind) ? `/v1/catalog/${kind}s` : null, { uses }, { limit: 10 }) }));
  const failed = lists.find(({ source }) => source.error);
  if (failed) return html`<${LoadError} source=${failed.source} />`;
  const isLoading = lists.some(({ source }) => source.loading && !source.rows);
  const rows = isLoading ? undefined : lists.flatMap(({ kind, source }) => source.rows?.map((row) => ({ ...row, kind })) ?? []);
  /** @type {Column<Reference>[]} */
  const all = [{ title: "Name", cell: link }, { title: "Kind", cell: ({ kind }) => sentenceCase(kind) }, ...columns];
  return html`<${Table} label=${label} columns=${all} rows=${rows} empty=${empty} />
    ${lists
      .filter(({ source }) => source.next || source.previous)
      .map(({ kind, source }) => html`<div class="spread" role="group" aria-label="More ${kind}s"><span class="muted small">More ${kind}s</span><${Pager} source=${source} /></div>`)}`;
}
