// A tenant's bounds, which only an operator changes: data residency, models, addresses and rate limits.
import { html } from "../../vendor.js";
import { ObjectActions } from "../../editor.js";
import { go, isOperator } from "../../lib.js";
import { Facts, Notice, Section } from "../../ui.js";
import { limitFacts } from "./objects.js";

/** @param {{tenant: Api.ConfigTenant}} props */
export function Settings({ tenant }) {
  const labels = Object.entries(tenant.labels ?? {}).map(([name, value]) => `${name}=${value}`);
  const effect = "A tenant can be deleted once it has no keys, members, or apps and budgets that were added later. Its files, batches, stored responses and content log are erased. Its usage stays.";
  return html`${isOperator()
      ? html`<${ObjectActions} kind="tenant" object=${tenant} effect=${effect} onDeleted=${() => go("tenants")} />`
      : html`<${Notice}>Only an operator can change these settings.<//>`}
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
    </div>`;
}
