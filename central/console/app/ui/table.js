// A table, optionally paged by the server.
import { html } from "../vendor.js";
import { Button } from "./button.js";
import { Age, LoadError, Loading } from "./feedback.js";

/**
 * With `rowHref`, the first cell is a link, and a click on the row follows it.
 * @template T
 * @param {{label: string, columns: (Column<T> | false)[], rows?: T[], source?: Paged<T>, rowKey?: (row: T) => string | number,
 *   rowHref?: (row: T) => string, selected?: string | number, empty?: Children}} props
 */
export function Table({ label, columns: all, source, rows = source?.rows, rowKey, rowHref, selected, empty }) {
  const columns = all.filter((column) => !!column);
  /** @param {Column<T>} column */
  const classes = (column) => [column.align, column.wide && "wide-only"].filter(Boolean).join(" ");
  /** @param {T} row @param {number} index */
  const line = (row, index) => {
    const key = rowKey?.(row) ?? index;
    const link = rowHref?.(row);
    const current = selected !== undefined && key === selected;
    return html`<tr key=${key} class=${[link && "linked", current && "selected"].filter(Boolean).join(" ")} onClick=${link && followRow}>
      ${columns.map((column, place) => {
        const content = column.cell(row);
        const linked = link && place === 0 && html`<a class="row-link" href=${link} aria-current=${current || undefined}>${content}</a>`;
        return html`<td class=${classes(column)} title=${typeof content === "string" && content.length > 30 ? content : undefined}>${linked || content}</td>`;
      })}
    </tr>`;
  };
  return html`<div class="table" aria-busy=${source?.loading}>
    ${source && html`<${LoadError} source=${source} />`}
    ${!rows && !source?.error && html`<${Loading} />`}
    ${rows?.length === 0 && (typeof empty === "object" ? empty : html`<p class="table-empty">${empty ?? "Nothing to show"}</p>`)}
    ${!!rows?.length &&
    html`<div class="table-scroll" role="group" aria-label=${label} tabindex="0">
      <table aria-label=${label}>
        <thead>
          <tr>
            ${columns.map(
              (column) => html`<th scope="col" class=${classes(column)} style=${{ width: column.width }}>${column.title || html`<span class="sr-only">Actions</span>`}</th>`,
            )}
          </tr>
        </thead>
        <tbody>${rows.map(line)}</tbody>
      </table>
    </div>`}
    ${source && html`<${Pager} source=${source} />`}
  </div>`;
}

/** @param {MouseEvent & {currentTarget: HTMLElement, target: HTMLElement}} event */
function followRow({ currentTarget, target }) {
  if (target.closest("a, button, input, select, label") || getSelection()?.toString()) return;
  const link = /** @type {HTMLElement | null} */ (currentTarget.querySelector(".row-link"));
  link?.focus();
  link?.click();
}

/** @param {{source: Paged<unknown>}} props */
export function Pager({ source: { at, page, next, previous } }) {
  return html`<div class="pager">
    <${Age} at=${at} />
    ${(next || previous) &&
    html`<div class="row">
      <span class="muted small">Page ${page}</span>
      <${Button} small icon="left" label="Previous page" disabled=${!previous} onClick=${previous} />
      <${Button} small icon="right" label="Next page" disabled=${!next} onClick=${next} />
    </div>`}
  </div>`;
}
