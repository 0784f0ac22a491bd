// A tenant's bounds, which only an operator changes: data residency, models, addresses and rate limits.
import { html, useState } from "../../vendor.js";
import { go, isOperator, objectChange, useLive } from "../../lib.js";
import { Button, ChangeDialog, Checkbox, Facts, Field, Input, Notice, Section } from "../../ui.js";
import { DeleteDialog, FilesNotice, LimitFields, NAME_INPUT, changedLimits, changedList, isInFiles, limitFacts, limitValues, patchChange, splitList, useForm } from "./objects.js";

/** @param {{value: string, onValue: (value: string) => void}} props */
function Residency({ value, onValue }) {
  const chosen = splitList(value);
  const regions = [...new Set([...(useLive().summary?.regions.map(({ name }) => name) ?? []), ...chosen])].sort();
  /** @param {string} region @param {boolean} on */
  const toggle = (region, on) => onValue((on ? [...chosen, region] : chosen.filter((other) => other !== region)).join());
  return html`<fieldset class="tenants-regions">
    <legend>Data residency</legend>
    <div class="row">${regions.map((region) => html`<${Checkbox} label=${region} value=${chosen.includes(region)} onValue=${(/** @type {boolean} */ on) => toggle(region, on)} />`)}</div>
    <div class="field-hint">${chosen.length ? `Its requests never leave ${chosen.join(", ")}.` : "With none chosen, its requests may be served in any region."}</div>
  </fieldset>`;
}

/** Creates a tenant, or changes `tenant`. @param {{tenant?: Api.ConfigTenant, onClose: () => void}} props */
export function TenantDialog({ tenant, onClose }) {
  const lists = /** @type {const} */ (["residency", "models", "allowed_ips"]);
  const [values, bind] = useForm({ name: "", ...Object.fromEntries(lists.map((list) => [list, tenant?.[list]?.join(", ") ?? ""])), ...limitValues(tenant?.limits) });
  const change = () => {
    const fields = { ...Object.fromEntries(lists.map((list) => [list, changedList(values[list], tenant?.[list])])), limits: changedLimits(values, tenant?.limits) };
    return tenant ? patchChange("tenant", tenant, fields) : objectChange("POST", "/v1/catalog/tenants", { name: values.name, ...fields });
  };
  const onApplied = () => tenant || go(["tenants", values.name], { tab: "apps" });
  return html`<${ChangeDialog} title=${tenant ? `Edit ${tenant.name}` : "New tenant"} ...${{ change, onApplied, onClose }}>
    ${!tenant && html`<${Field} label="Name" name="name"><${Input} ...${NAME_INPUT} ...${bind("name")} /><//>`}
    <${Residency} ...${bind("residency")} />
    <${Field} label="Models" name="models" hint="Names or patterns, separated by commas."><${Input} placeholder="All" ...${bind("models")} /><//>
    <${Field} label="Client addresses" name="allowed_ips" hint="CIDR ranges, separated by commas."><${Input} placeholder="Any" ...${bind("allowed_ips")} /><//>
    <${LimitFields} bind=${bind} />
  <//>`;
}

/** @param {{tenant: Api.ConfigTenant}} props */
export function Settings({ tenant }) {
  const [dialog, setDialog] = useState("");
  const close = () => setDialog("");
  const labels = Object.entries(tenant.labels ?? {}).map(([name, value]) => `${name}=${value}`);
  const actions = () => {
    if (!isOperator()) return html`<${Notice}>Only an operator can change these settings.<//>`;
    if (isInFiles(tenant)) return html`<${FilesNotice} kind="tenant" object=${tenant} />`;
    return html`<div class="row">
      <${Button} icon="edit" needs="change_config" onClick=${() => setDialog("edit")}>Edit tenant<//>
      <${Button} icon="trash" needs="change_config" onClick=${() => setDialog("delete")}>Delete tenant<//>
    </div>`;
  };
  return html`${actions()}
    <div class="grid-2">
      <${Section} title="Access">
        <${Facts}
          items=${[
            ["Data residency", tenant.residency?.join(", ") ?? "Any region"],
            ...(tenant.callers?.map(({ from, residency }) => [`Clients in ${from.join(", ")}`, residency.join(", ") || "Refused"]) ?? []),
            ["Models", tenant.models?.join(", ") ?? "All"],
            tenant.guardrails?.length && ["Guardrails", tenant.guardrails.join(", ")],
            tenant.prompts?.length && ["System prompts", tenant.prompts.join(", ")],
            tenant.content_log && ["Content log", `Kept in ${tenant.content_log.regions.join(", ")}`],
            tenant.mcp && ["MCP tools", tenant.mcp.tools?.join(", ") || "None"],
            ["Client addresses", tenant.allowed_ips?.join(", ") ?? "Any"],
            ["Queue priority", `${tenant.priority ?? "interactive"}, weight ${tenant.weight ?? 1}`],
            tenant.environment && ["Environment", tenant.environment],
            labels.length && ["Labels", labels.join(", ")],
          ]}
        />
      <//>
      <${Section} title="Rate limits" hint="For all of its keys together"><${Facts} items=${limitFacts(tenant.limits)} /><//>
    </div>
    ${dialog === "edit" && html`<${TenantDialog} tenant=${tenant} onClose=${close} />`}
    ${dialog === "delete" &&
    html`<${DeleteDialog} kind="tenant" object=${tenant} onClose=${close} onDeleted=${() => go("tenants")}>A tenant can be deleted once it has no apps, keys, budgets or members. Its usage stays.<//>`}`;
}
