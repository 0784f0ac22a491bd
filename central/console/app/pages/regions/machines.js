// The machines that run `portolan serve`, and the commands with which new ones join.
import { html, useState } from "../../vendor.js";
import { NAME_INPUT } from "../../editor.js";
import { api, command, fmt, useApi } from "../../lib.js";
import { Button, Code, Dialog, Field, FormDialog, Input, Notice, Section, Select, Status, Table } from "../../ui.js";
import { useForm } from "../tenants/objects.js";

/** @typedef {{name: string, region: string, member?: Api.MemberRow, edge?: Api.EdgeRow}} Machine */

const TOKEN_TTL_S = 3600;
const ROLES = [
  { value: "central", label: "Member: serves clients, and keeps a copy of all data" },
  { value: "edge", label: "Edge only: serves clients" },
];

/** @param {string} region @param {string} role @returns {Promise<Api.CreatedToken>} */
const createToken = (region, role) => api.post("/v1/tokens", { region, role, ttl_s: TOKEN_TTL_S, uses: 1, machine: true });

/** @param {{region: string, created: Api.CreatedToken, onClose: () => void}} props */
function JoinCommand({ region, created, onClose }) {
  return html`<${Dialog} title="Run this on the new machine in ${region}" onClose=${onClose} footer=${html`<${Button} kind="primary" onClick=${onClose}>Done<//>`}>
    <div class="regions-join"><${Code} label="the command" text="portolan serve --join ${created.token}" /></div>
    <p>It works once, until ${fmt.dateTime(created.expires)}, and cannot be shown again. Keep it secret: a member's token gives full control of the mesh.</p>
    <p class="muted">By default, machines reach each other on UDP ports 7400 and 7401.</p>
  <//>`;
}

/** @param {{onClose: () => void}} props */
export function AddRegion({ onClose }) {
  const [{ region, role }, bind] = useForm({ region: "", role: "central" });
  const [created, setCreated] = useState(/** @type {Api.CreatedToken | null} */ (null));
  if (created) return html`<${JoinCommand} ...${{ region, created, onClose }} />`;
  const words = command("portolan", "regions", "add", region || "REGION", role === "edge" && "--edge-only");
  const submit = () => createToken(region, role).then(setCreated);
  return html`<${FormDialog} title="Add a region" submit="Show the command" needs="administer" command=${words} onSubmit=${submit} onClose=${onClose}>
    <${Field} label="Region" name="region" hint="An existing region gets a further machine."><${Input} ...${NAME_INPUT} placeholder="Such as us" ...${bind("region")} /><//>
    <${Field} label="Machine" hint="With members in three regions, any one region can fail."><${Select} options=${ROLES} ...${bind("role")} /><//>
  <//>`;
}

/** @param {{machine: Machine, onClose: () => void}} props */
function ReplaceDialog({ machine: { name, region, member }, onClose }) {
  const [created, setCreated] = useState(/** @type {Api.CreatedToken | null} */ (null));
  if (created) return html`<${JoinCommand} ...${{ region, created, onClose }} />`;
  const submit = async () => {
    await api.post("/v1/removals", { machine: name });
    setCreated(await createToken(region, member ? "central" : "edge"));
  };
  const words = command("portolan", "nodes", "replace", name);
  return html`<${FormDialog} title="Replace ${name}" submit="Replace" needs="administer" confirmName=${name} command=${words} onSubmit=${submit} onClose=${onClose}>
    <p>The machine is revoked and can never return. You get the command for a new one in ${region}.</p>
  <//>`;
}

/** A machine's nodes are named MACHINE-central and MACHINE-edge. @param {Api.StatusResponse} mesh @returns {Machine[]} */
function machinesOf({ members, edges }) {
  /** @type {Map<string, Machine>} */
  const machines = new Map();
  for (const node of [...members, ...edges]) {
    const [, name, suffix] = /^(.+)-(central|edge)$/.exec(node.name) ?? [];
    if (name) machines.set(name, { ...machines.get(name), name, region: node.region, [suffix === "edge" ? "edge" : "member"]: node });
  }
  return [...machines.values()];
}

/** @param {Machine} machine */
const isUp = ({ member, edge }) => (member ? member.reachable : !!edge?.attached_to);

/** @param {{mesh: Api.StatusResponse}} props */
export function Machines({ mesh }) {
  const [replaced, setReplaced] = useState(/** @type {Machine | null} */ (null));
  /** @type {Resource<Api.PendingRemoval[]>} */
  const removals = useApi(mesh.leader ? "/v1/removals" : null, {}, { every: 5000 });
  const machines = machinesOf(mesh);
  /** @param {Machine} machine */
  const replace = (machine) => html`<${Button} small needs="administer" aria-label="Replace ${machine.name}" onClick=${() => setReplaced(machine)}>Replace<//>`;
  /** @type {Column<Machine>[]} */
  const columns = [
    { title: "Machine", width: "22%", cell: ({ name }) => name },
    { title: "State", cell: (machine) => html`<${Status} tone=${isUp(machine) ? "ok" : "bad"}>${isUp(machine) ? "Up" : "Unreachable"}<//>` },
    { title: "Region", wide: true, cell: ({ region }) => region },
    { title: "Role", cell: ({ member }) => (!member ? "Edge only" : member.name === mesh.leader ? "Leader" : member.voter ? "Voter" : "Learner") },
    { title: "", align: "right", cell: (machine) => !isUp(machine) && replace(machine) },
  ];
  return html`${removals.data?.map(({ target, step, obstacle }) => html`<${Notice} key=${target}>Removing ${target}: ${obstacle ?? step}<//>`)}
    ${machines.length > 0 && html`<${Section} title="Machines" hint="Central chooses the voters"><${Table} label="Machines" columns=${columns} rows=${machines} rowKey=${columns[0].cell} /><//>`}
    ${replaced && html`<${ReplaceDialog} machine=${replaced} onClose=${() => setReplaced(null)} />`}`;
}
