// One epoch: its diff, the edges that have it, and its rollback.
import { html, useState } from "../../vendor.js";
import { ApiError, api, command, fmt, go, path, useApi } from "../../lib.js";
import { Checkbox, Drawer, Facts, FormDialog, Loaded, Notice, PlanView, Section, Status, Table, toast } from "../../ui.js";

/** @param {Api.LiveEdge} edge @param {number} epoch */
const hasEpoch = (edge, epoch) => edge.epoch != null && edge.epoch >= epoch;

/** @param {{epoch: number, edges?: Api.LiveEdge[]}} props */
export function EdgeCount({ epoch, edges }) {
  if (!edges) return fmt.UNKNOWN;
  const reached = edges.filter((edge) => hasEpoch(edge, epoch)).length;
  return html`<${Status} tone=${reached === edges.length ? "ok" : "warn"}>${reached} of ${edges.length}<//>`;
}

/** @param {{diff: Api.CatalogDiff, empty: string}} props */
function Diff({ diff, empty }) {
  if (!diff.steps.length) return html`<p class="muted">${empty}</p>`;
  return html`<${PlanView} plan=${diff} />
    ${diff.steps.some((step) => !step.fields.length) && html`<p class="muted small">An object without fields was changed by a rollout, a verification, an outage or automatic placement.</p>`}
    ${diff.omitted > 0 && html`<p class="muted">And ${fmt.plural(diff.omitted, "more object")}.</p>`}`;
}

/** @param {{epoch: string, row?: Api.EpochRow, edges?: Api.LiveEdge[], actions?: Children}} props */
export function EpochDrawer({ epoch, row, edges, actions }) {
  const detail = useApi(path`/v1/epochs/${epoch}`);
  /** @param {Api.LiveEdge} edge @returns {[Tone, string]} */
  const state = (edge) => (hasEpoch(edge, Number(epoch)) ? ["ok", "Applied"] : edge.reporting ? ["warn", "Behind"] : ["warn", "Not reporting"]);
  /** @type {Column<Api.LiveEdge>[]} */
  const columns = [
    { title: "Edge", cell: (edge) => edge.name },
    { title: "State", cell: (edge) => html`<${Status} tone=${state(edge)[0]}>${state(edge)[1]}<//>` },
    { title: "At version", align: "right", cell: (edge) => edge.epoch ?? fmt.UNKNOWN },
    { title: "Report's age", align: "right", cell: (edge) => fmt.duration(edge.age_ms) },
  ];
  /** @param {Api.EpochResponse} response */
  const diff = ({ changes }) => html`<${Diff} diff=${changes} empty="It changed only credentials or API keys." />`;
  return html`<${Drawer} title="Version ${epoch}" subtitle=${row && fmt.dateTime(row.at)} actions=${actions} onClose=${() => go("changes")}>
    ${row && html`<${Facts} items=${[["Who", row.by], ["Why", row.note || "No note"]]} />`}
    <${Section} title="What changed"><${Loaded} source=${detail} children=${diff} /><//>
    ${row && html`<${Section} title="Edges"><${Table} label="Edges" columns=${columns} rows=${edges ?? []} empty=${edges ? "No edge has joined yet" : "Unknown without live data"} /><//>`}
  <//>`;
}

const OPPOSITES = /** @type {const} */ ({ add: "remove", change: "change", remove: "add" });

/** @param {Api.CatalogDiff} diff @returns {Api.CatalogDiff} */
function reversed(diff) {
  /** @param {Api.FieldChange} field */
  const swap = (field) => ({ ...field, before: field.after, after: field.before });
  return { ...diff, steps: diff.steps.map((step) => ({ ...step, action: OPPOSITES[step.action], fields: step.fields.map(swap), warnings: [] })) };
}

/** Shows what undoing `epoch` changes, and does it only if nothing has changed since. @param {{epoch: number, onClose: () => void}} props */
export function RollbackDialog({ epoch, onClose }) {
  /** @type {Resource<Api.EpochResponse>} */
  const detail = useApi(path`/v1/epochs/${epoch}`);
  const [asksAccess, setAsksAccess] = useState(false);
  const [restoreAccess, setRestoreAccess] = useState(false);
  const [alone, setAlone] = useState(false);
  const to = epoch - 1;
  const submit = async () => {
    if (!detail.data) throw new Error("The rollback's plan has not loaded.");
    try {
      const result = await api.post("/v1/rollback", { ...(alone ? { change: epoch } : { to }), base: detail.data.current, restore_access: restoreAccess });
      toast(result.changed ? `Version ${result.epoch}: ${result.text}.` : `Nothing changed: ${result.text}.`);
      onClose();
    } catch (error) {
      const { message } = ApiError.from(error);
      detail.reload();
      if (message.includes("restore_access")) setAsksAccess(true);
      throw message.startsWith("planned on epoch") ? new Error("The configuration changed meanwhile, so nothing was rolled back. Review the new plan above.") : error;
    }
  };
  /** @param {Api.EpochResponse} response */
  const plan = ({ current, changes, undo }) =>
    html`${current > epoch && html`<${Checkbox} label="Undo only this version, and keep the later ones" value=${alone} onValue=${setAlone} />`}
      ${current > epoch && !alone && html`<${Notice} tone="warn">This also undoes ${fmt.plural(current - epoch, "later version")}.<//>`}
      <${Diff} diff=${alone ? reversed(changes) : undo} empty="No setting differs from that version." />`;
  const words = command("portolan", "config", "rollback", ...(alone ? ["--change", epoch] : [to]), restoreAccess && "--restore-access");
  // Undoing more than the newest epoch, or the whole configuration, needs the epoch's number.
  const confirmName = to === 0 || (!alone && (detail.data?.current ?? 0) > epoch) ? String(alone ? epoch : to) : undefined;
  const dialog = { submit: "Roll back", needs: "change_config", command: words, confirmName };
  return html`<${FormDialog} wide danger title=${alone ? `Undo version ${epoch}` : `Roll back to version ${to}`} onSubmit=${submit} onClose=${onClose} ...${dialog}>
    <p class="muted">
      ${alone ? "This is refused if a later version changed the same fields. " : `A new version gets the configuration from before version ${epoch}. Rollouts that began since are aborted. `}
      Keys from the console or the API, revocations, credentials and roles stay as they are. A webhook gets its earlier URL back.
    </p>
    <${Loaded} source=${detail} children=${plan} />
    ${asksAccess && html`<${Checkbox} label="Give back the access that is listed below" value=${restoreAccess} onValue=${setRestoreAccess} />`}
  <//>`;
}
