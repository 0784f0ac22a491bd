// The role bindings that give users, tokens and certificates a role: in one tenant, or all of them.
import { html } from "../../vendor.js";
import { NewObject, RowActions } from "../../editor.js";
import { usePaged } from "../../lib.js";
import { Badge, Empty, Table } from "../../ui.js";
import { AdminTokens } from "../settings/tokens.js";

/** @param {Api.ConfigRoleBinding} binding */
function entries({ groups, subjects, tokens, certificates, claims = {} }) {
  const lists = [...Object.entries({ group: groups, user: subjects, token: tokens, certificate: certificates }), ...Object.entries(claims)];
  return lists.flatMap(([noun, names]) => [names ?? []].flat().map((name) => `${noun} ${name}`)).join(", ");
}

/** @param {{tenant?: string}} props */
export function Members({ tenant }) {
  /** @type {Paged<Api.ConfigRoleBinding>} */
  const bindings = usePaged("/v1/catalog/role_bindings", { tenant });
  /** @type {Column<Api.ConfigRoleBinding>[]} */
  const columns = [
    { title: "Name", cell: (binding) => binding.name },
    { title: "Role", cell: (binding) => html`<${Badge}>${binding.role}${!tenant && binding.tenant && ` of ${binding.tenant}`}<//>` },
    { title: "Who", width: "40%", cell: (binding) => html`<span class="wrap">${entries(binding)}</span>` },
    { title: "Identity provider", wide: true, cell: (binding) => binding.issuer },
    { title: "", align: "right", cell: (binding) => html`<${RowActions} kind="role_binding" object=${binding} effect="These lose the role ${binding.role}: ${entries(binding)}." />` },
  ];
  const empty = html`<${Empty} icon="tenants" title="No members yet">Add members to let people sign in with a role of their own.<//>`;
  return html`<div class="spread">
      <span class="muted">${tenant ? "These roles apply only in this tenant." : "The roles of users, groups, tokens and certificates."}</span>
      <${NewObject} plain kind="role_binding" title="Add members" initial=${{ tenant, role: tenant ? "member" : "viewer" }} />
    </div>
    <${Table} label="Members" source=${bindings} columns=${columns} rowKey=${(/** @type {Api.ConfigRoleBinding} */ binding) => binding.name} empty=${empty} />
    ${tenant && html`<${AdminTokens} tenant=${tenant} />`}`;
}
