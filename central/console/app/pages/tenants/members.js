// A tenant's members: the role bindings that give users, tokens and certificates a role in it.
import { html, useState } from "../../vendor.js";
import { isOperator, objectChange, usePaged } from "../../lib.js";
import { Badge, Button, ChangeDialog, Empty, Field, Input, Select, Table } from "../../ui.js";
import { DeleteDialog, NAME_INPUT, NameInput, RowActions, changedList, patchChange, useForm } from "./objects.js";

const ROLES = [
  { value: "member", label: "Member: reads keys, spend and requests" },
  { value: "admin", label: "Admin: also manages keys, apps, budgets and members" },
];

/** The lists of a binding, each with its label and the name of one entry. */
const LISTS = /** @type {const} */ ([
  ["groups", "Groups", "group"],
  ["subjects", "Users", "user"],
  ["tokens", "Admin tokens", "token"],
  ["certificates", "Certificates", "certificate"],
]);

/** Creates a role binding, or changes `binding`. @param {{tenant: string, binding?: Api.ConfigRoleBinding, onClose: () => void}} props */
function MembersDialog({ tenant, binding, onClose }) {
  const typed = Object.fromEntries(LISTS.map(([list]) => [list, binding?.[list]?.join(", ") ?? ""]));
  const [values, bind] = useForm({ name: "", role: binding?.role ?? "member", issuer: String(binding?.issuer ?? ""), ...typed });
  const { name, role, issuer } = values;
  const change = () => {
    const lists = Object.fromEntries(LISTS.map(([list]) => [list, changedList(values[list], binding?.[list])]));
    if (binding) return patchChange("role_binding", binding, { role, issuer: issuer || null, ...lists });
    return objectChange("POST", "/v1/catalog/role_bindings", { name, tenant, role, issuer: issuer || undefined, ...lists });
  };
  const lists = LISTS.filter(([list]) => isOperator() || list !== "certificates");
  return html`<${ChangeDialog} title=${binding ? `Edit ${binding.name}` : "Add members"} change=${change} onClose=${onClose}>
    ${!binding && html`<${Field} label="Name" name="name" hint="A name for these members, unique in the mesh."><${Input} ...${NAME_INPUT} ...${bind("name")} /><//>`}
    <${Field} label="Role" name="role"><${Select} options=${ROLES} ...${bind("role")} /><//>
    <p class="muted small">Separate several entries with commas. A user is named by the claim <code>sub</code>.</p>
    <div class="grid-2">${lists.map(([list, label]) => html`<${Field} label=${label} name=${list}><${Input} ...${bind(list)} /><//>`)}</div>
    <${Field} label="Issuer" name="issuer" hint="The identity provider of the groups and users.">
      <${NameInput} kind="issuer" required=${!!(values.groups || values.subjects)} ...${bind("issuer")} />
    <//>
  <//>`;
}

/** @param {Api.ConfigRoleBinding} binding */
const entries = (binding) => LISTS.flatMap(([list, , one]) => binding[list]?.map((name) => `${one} ${name}`) ?? []).join(", ");

/** @param {{tenant: string}} props */
export function Members({ tenant }) {
  /** @type {Paged<Api.ConfigRoleBinding>} */
  const bindings = usePaged("/v1/catalog/role_bindings", { tenant });
  const [dialog, setDialog] = useState(/** @type {Children} */ (null));
  const onClose = () => setDialog(null);
  /** @param {Api.ConfigRoleBinding} [binding] */
  const edit = (binding) => setDialog(html`<${MembersDialog} ...${{ tenant, binding, onClose }} />`);
  /** @param {Api.ConfigRoleBinding} binding */
  const remove = (binding) =>
    setDialog(html`<${DeleteDialog} kind="role_binding" object=${binding} onClose=${onClose}>These lose the role ${binding.role} in ${tenant}: ${entries(binding)}.<//>`);
  /** @type {Column<Api.ConfigRoleBinding>[]} */
  const columns = [
    { title: "Name", cell: (binding) => binding.name },
    { title: "Role", cell: (binding) => html`<${Badge}>${binding.role}<//>` },
    { title: "Who", width: "40%", cell: (binding) => html`<span class="tenants-wrap">${entries(binding)}</span>` },
    { title: "Issuer", wide: true, cell: (binding) => binding.issuer },
    { title: "", align: "right", cell: (binding) => html`<${RowActions} kind="role_binding" object=${binding} onEdit=${() => edit(binding)} onDelete=${() => remove(binding)} />` },
  ];
  const empty = html`<${Empty} icon="tenants" title="No members yet">Add members to let the tenant's own people sign in.<//>`;
  return html`<div class="spread">
      <span class="muted">Members see only this tenant.</span>
      <${Button} icon="plus" needs="change_config" onClick=${() => edit()}>Add members<//>
    </div>
    <${Table} label="Members" source=${bindings} columns=${columns} rowKey=${(/** @type {Api.ConfigRoleBinding} */ binding) => binding.name} empty=${empty} />${dialog}`;
}
