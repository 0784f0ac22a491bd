// Attaches a guardrail, a prompt or an MCP server to tenants, keys and routes.
import { html, useState } from "../vendor.js";
import { Button, ChangeDialog, Field } from "../ui.js";
import { jointChange } from "./changes.js";
import { TagPicker } from "./picker.js";
import { labelOf } from "./schema.js";
import { Group } from "./setting.js";

/**
 * @typedef {import("./draft.js").Fields} Fields
 * @typedef {{title: string, hint: string, kinds: string[], add: (object: Fields, name: string) => Fields, remove: (object: Fields, name: string) => Fields}} Attachment
 * `add` and `remove` return the changed fields of the object that refers to `name`.
 */

const MCP_LISTS = ["tools", "prompts", "resources"];

/** The entries that do not name `name`, in any version or with any tool. @param {unknown[] | undefined} list @param {string} name */
const without = (list = [], name) => list.filter((entry) => String(entry).split(/[@/]/)[0] !== name);

/** @param {string} field @returns {Pick<Attachment, "add" | "remove">} */
const listedIn = (field) => ({
  add: ({ [field]: list = [] }, name) => ({ [field]: without(list, name).length < list.length ? list : [...list, name] }),
  remove: (object, name) => ({ [field]: without(object[field], name) }),
});

/** @type {Record<string, Attachment>} */
export const ATTACHMENTS = {
  guardrail: { title: "Apply to", hint: "It checks the requests of these tenants and keys, and those that name these routes.", kinds: ["tenant", "key", "route"], ...listedIn("guardrails") },
  prompt: { title: "Apply to", hint: "It goes before the chats of these tenants and routes.", kinds: ["tenant", "route"], ...listedIn("prompts") },
  mcp: {
    title: "Give access to",
    hint: "These tenants may use all its approved tools, prompts and resources. Edit a tenant or key to choose single tools.",
    kinds: ["tenant"],
    add: ({ mcp }, name) => ({ mcp: Object.fromEntries(MCP_LISTS.map((list) => [list, [...without(mcp?.[list], name), `${name}/*`]])) }),
    remove: ({ mcp }, name) => ({ mcp: Object.fromEntries(MCP_LISTS.map((list) => [list, without(mcp?.[list], name)])) }),
  },
};

/** The pickers of an attachment, and the edits that their choices stand for. @param {Attachment} [attachment] */
export function useTargets(attachment) {
  const [chosen, setChosen] = useState(/** @type {Record<string, string[] | undefined>} */ ({}));
  /** @param {string} kind */
  const picker = (kind) =>
    html`<${Field} label="${labelOf(kind)}s">
      <${TagPicker} names=${kind} placeholder="None" value=${chosen[kind]} onValue=${(/** @type {string[]} */ names) => setChosen((old) => ({ ...old, [kind]: names }))} />
    <//>`;
  return {
    fields: attachment && html`<${Group} label=${attachment.title} hint=${attachment.hint}><div class="form-row">${attachment.kinds.map(picker)}</div><//>`,
    /** @param {string} attached @returns {import("./changes.js").Edit[]} */
    edits: (attached) => attachment?.kinds.flatMap((kind) => (chosen[kind] ?? []).map((name) => ({ kind, name, edit: (/** @type {Fields} */ object) => attachment.add(object, attached) }))) ?? [],
  };
}

/** @param {{what: string, name: string, onClose: () => void}} props */
function ApplyDialog({ what, name, onClose }) {
  const targets = useTargets(ATTACHMENTS[what]);
  const change = () => {
    if (!targets.edits(name).length) throw new Error("Choose at least one.");
    return jointChange(targets.edits(name));
  };
  return html`<${ChangeDialog} wide title=${name} change=${change} onClose=${onClose}><div class="form-tall">${targets.fields}</div><//>`;
}

/** `what` is one of `ATTACHMENTS`. @param {{what: string, name: string}} props */
export function ApplyTo({ what, name }) {
  const [open, setOpen] = useState(false);
  return html`<${Button} small icon="plus" needs="administer" onClick=${() => setOpen(true)}>${ATTACHMENTS[what].title}…<//>
    ${open && html`<${ApplyDialog} what=${what} name=${name} onClose=${() => setOpen(false)} />`}`;
}
