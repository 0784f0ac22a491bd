// The Keys page: the API keys of all tenants.
import { html } from "../vendor.js";
import { route, setQuery } from "../lib.js";
import { Button, Page } from "../ui.js";
import { NewKey } from "./tenants/create.js";
import { Keys } from "./tenants/keys.js";

export default function AllKeys() {
  const add = html`<${Button} kind="primary" icon="plus" needs="change_config" onClick=${() => setQuery({ add: "key" })}>New key<//>`;
  return html`<${Page} title="Keys" subtitle="The API keys with which clients call the gateway" actions=${add}>
    <${Keys} />
    ${route.value.query.add && html`<${NewKey} onClose=${() => setQuery({ add: undefined })} />`}
  <//>`;
}
