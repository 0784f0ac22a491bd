// Admin tokens, which sign in to the console and authenticate scripts.
import { html, useState } from "../../vendor.js";
import { NAME_INPUT } from "../../editor.js";
import { GATEWAY_ROLES, TENANT_ROLES } from "../../editor/forms/access.js";
import { api, command, fmt, me, path, usePaged } from "../../lib.js";
import { Button, Code, Dialog, Empty, Field, FormDialog, Input, Select, Status, Table } from "../../ui.js";
import { sentenceCase } from "../models/parts.js";
import { useForm } from "../tenants/objects.js";
import { DAY_S, LIFETIMES } from "../tenants/secret.js";

/** A token with a role in one tenant, or else in the whole gateway. @param {{tenant?: string, onClose: () => void}} props */
function NewToken({ tenant, onClose }) {
  const [{ name, role, days }, bind] = useForm({ name: "", role: tenant ? "member" : "viewer", days: "30" });
  const [secret, setSecret] = useState("");
  if (secret) {
    return html`<${Dialog} title="The token ${name}" onClose=${onClose} footer=${html`<${Button} kind="primary" onClick=${onClose}>Done<//>`}>
      <p>Copy it now. It cannot be shown again.</p>
      <div class="tenants-secret"><${Code} label="the token" text=${secret} /></div>
    <//>`;
  }
  const submit = async () => setSecret((await api.post("/v1/admin-tokens", { name, role, tenant, expires_in_s: Number(days) * DAY_S })).secret);
  const line = command("portolan", "auth", "tokens", "create", name || "NAME", "--role", role, ...(tenant ? ["--tenant", tenant] : []), "--expires-in", `${days}d`);
  return html`<${FormDialog} title=${tenant ? `New token of ${tenant}` : "New admin token"} submit="Create token" needs=${tenant ? "change_config" : "administer"} command=${line} onSubmit=${submit} onClose=${onClose}>
    <${Field} label="Name" name="name" hint="The audit log shows it with each change."><${Input} ...${NAME_INPUT} ...${bind("name")} /><//>
    <${Field} label="Role" hint=${tenant ? "It applies only in this tenant." : "It applies in the whole gateway. For one tenant, create the token under that tenant's Members."}><${Select} options=${tenant ? TENANT_ROLES : GATEWAY_ROLES} ...${bind("role")} /><//>
    <${Field} label="Expires"><${Select} options=${LIFETIMES} ...${bind("days")} /><//>
  <//>`;
}

/** @param {{name: string, needs: string, onClose: () => void}} props */
function RevokeToken({ name, needs, onClose }) {
  const submit = () => api.post(path`/v1/admin-tokens/${name}/revoke`, {}).then(onClose);
  const line = command("portolan", "auth", "tokens", "revoke", name);
  return html`<${FormDialog} title="Revoke ${name}" submit="Revoke token" needs=${needs} confirmName=${name} command=${line} onSubmit=${submit} onClose=${onClose}>
    <p>Its scripts are refused, and its sessions and the join and replica tokens that it created end, at once. This cannot be undone.</p>
  <//>`;
}

/** @param {{tenant?: string}} props */
export function AdminTokens({ tenant }) {
  const source = usePaged("/v1/admin-tokens", { tenant });
  const needs = tenant ? "change_config" : "administer";
  const [dialog, setDialog] = useState(/** @type {Children} */ (null));
  const onClose = () => setDialog(null);
  const usesToken = me.value?.method === "token";
  /** @param {Api.AdminTokenRow} token */
  const revoke = ({ name, state }) =>
    state === "active" && html`<${Button} small needs=${needs} aria-label="Revoke ${name}" onClick=${() => setDialog(html`<${RevokeToken} name=${name} needs=${needs} onClose=${onClose} />`)}>Revoke<//>`;
  /** @type {Column<Api.AdminTokenRow>[]} */
  const columns = [
    { title: "Token", cell: ({ name }) => name },
    { title: "State", cell: ({ state }) => html`<${Status} tone=${state === "active" ? "ok" : "idle"}>${sentenceCase(state)}<//>` },
    { title: "Role", cell: ({ roles }) => roles.map((held) => (held.tenant ? `${held.role} of ${held.tenant}` : held.role)).join(", ") },
    { title: "Expires", wide: true, cell: ({ expires }) => fmt.date(expires) },
    { title: "Last use", wide: true, cell: ({ last_used: used }) => (used ? fmt.ago(used) : "Never") },
    { title: "", align: "right", cell: revoke },
  ];
  const empty = html`<${Empty} icon="key" title="No admin tokens yet">With a token, you and your colleagues sign in without a shell on the gateway.<//>`;
  return html`<div class="spread">
      <span class="muted">A token signs in to this console, and authenticates scripts.${usesToken && html` To create one, sign in with the link of <code>portolan console</code>: a token cannot create others.`}</span>
      <${Button} icon="plus" needs=${needs} disabled=${usesToken} onClick=${() => setDialog(html`<${NewToken} tenant=${tenant} onClose=${onClose} />`)}>New token<//>
    </div>
    <${Table} label="Admin tokens" source=${source} columns=${columns} empty=${empty} />${dialog}`;
}
