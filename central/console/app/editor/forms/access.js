// The forms of role bindings and identity providers.
import { html } from "../../vendor.js";
import { isOperator } from "../../lib.js";
import { useDraft } from "../draft.js";
import { More, NewName, Setting } from "../setting.js";

export const TENANT_ROLES = [
  { value: "member", label: "Member: reads keys, spend and requests" },
  { value: "admin", label: "Admin: also manages keys, apps, budgets and members" },
];
export const GATEWAY_ROLES = [
  { value: "viewer", label: "Viewer: reads configuration, health and spend" },
  { value: "operator", label: "Operator: also steers traffic" },
  { value: "finance", label: "Finance: also manages budgets" },
  { value: "auditor", label: "Auditor: also reads the audit log" },
  { value: "admin", label: "Admin: may do everything" },
];

export function RoleForm() {
  const { tenant, groups, subjects, claims } = useDraft().object;
  return html`<div class="form-row"><${NewName} /><${Setting} at="role" hint="" options=${tenant ? TENANT_ROLES : GATEWAY_ROLES} /></div>
    <${Setting} at="issuer" label="Identity provider" hint="The source of the groups and users." required=${!!(groups || subjects || claims)} />
    <div class="form-grid">
      <${Setting} at="groups" hint="" /><${Setting} at="subjects" label="Users" hint="" placeholder="Values of the claim sub" />
      <${Setting} at="tokens" label="Admin tokens" hint="" />${isOperator() && html`<${Setting} at="certificates" hint="" />`}
    </div>
    <${More} except=${["name", "role", "issuer", "groups", "subjects", "tokens", "certificates"]} />`;
}

export function IssuerForm() {
  return html`<div class="form-row"><${NewName} /><${Setting} at="url" label="Issuer URL" /></div>
    <${Setting} at="sign_in" label="Sign-in to the console" />
    <p class="field-hint">Register this redirect URI there: <code>${new URL("v1/console/oidc/callback", document.baseURI).href}</code></p>
    <${More} except=${["name", "url", "sign_in"]} />`;
}
