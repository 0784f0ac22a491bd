// The actions on one object of the configuration. An object that files own is read-only here.
import { html, useState } from "../../vendor.js";
import { command, download, filesChange, objectChange, path, toYaml } from "../../lib.js";
import { Button, ChangeDialog, Notice, YamlEditor } from "../../ui.js";

/** @typedef {{name: string | number, owner?: string}} Named */

/** `onDeleted` leaves the object's view. @param {{kind: string, object: Named, effect: string, onDeleted: () => void, children?: Children}} props */
export function ObjectActions({ kind, object, effect, onDeleted, children }) {
  const [dialog, setDialog] = useState("");
  const close = () => setDialog("");
  const name = String(object.name);
  const yaml = toYaml({ [`${kind}s`]: [object] });
  const save = html`<${Button} small icon="download" onClick=${() => download(`${kind}-${name}.yaml`, yaml)}>Download as YAML<//>`;
  if (object.owner !== "api") return html`<${Notice} actions=${save}>Configuration files own this ${kind}. Change it in those files.<//>`;
  const remove = () => objectChange("DELETE", path`/v1/catalog/${kind}s/${name}`, undefined, { command: command("portolan", "delete", kind, name) });
  return html`<div class="row">
      ${children}
      <${Button} small icon="edit" needs="change_config" onClick=${() => setDialog("edit")}>Edit YAML<//>${save}
      <${Button} small icon="trash" needs="change_config" onClick=${() => setDialog("delete")}>Delete<//>
    </div>
    ${dialog === "edit" && html`<${YamlDialog} title="Edit ${kind} ${name}" initial=${yaml} onClose=${close} />`}
    ${dialog === "delete" &&
    html`<${ChangeDialog} title="Delete ${kind} ${name}: ${effect}" submit="Delete" confirmName=${name} change=${remove} onClose=${close} onApplied=${onDeleted} />`}`;
}

/** @param {{title: string, initial: string, onClose: () => void}} props */
export function YamlDialog({ title, initial, onClose }) {
  const [text, setText] = useState(initial);
  return html`<${ChangeDialog} wide title=${title} change=${() => filesChange(text)} onClose=${onClose}>
    <${YamlEditor} label="YAML" value=${text} onValue=${setText} />
  <//>`;
}
