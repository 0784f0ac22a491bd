// The Problems page: what is wrong now, and what was wrong in the past week.
import { html } from "../vendor.js";
import { fmt, isOperator, useApi } from "../lib.js";
import { Age, CopyCommand, Loaded, Page, Section, Status } from "../ui.js";
import { ProblemList } from "./problems/list.js";

const POLL_MS = 5000;

/** @param {Api.ProblemsResponse} response */
function lists({ problems, omitted, closed = [], has_majority }) {
  const hint = [!has_majority && "Without a majority, this is only what one central node sees.", omitted > 0 && `${fmt.count(omitted)} more are not listed.`];
  return html`<${Section} title="Open" hint=${hint.filter(Boolean).join(" ")}>
      ${problems.length ? html`<${ProblemList} label="Open problems" items=${problems} />` : html`<p><${Status} tone="ok">Nothing needs attention<//></p>`}
    <//>
    <${Section} title="Past week">
      ${closed.length ? html`<${ProblemList} label="Closed problems" items=${closed} />` : html`<p class="muted">No problem has closed.</p>`}
    <//>`;
}

export default function Problems() {
  /** @type {Resource<Api.ProblemsResponse>} */
  const source = useApi("/v1/problems", { history: true }, { every: POLL_MS });
  return html`<${Page} title="Problems" subtitle="Each cause once, the most harmful first" actions=${html`<${Age} at=${source.at} staleAfter=${3 * POLL_MS} />`}>
    <${Loaded} source=${source}>${lists}<//>
    ${isOperator() && html`<div><${CopyCommand} command="portolan status --history" /></div>`}
  <//>`;
}
