// The button that pauses or resumes a key.
import { html } from "../../vendor.js";
import { api, refresh, useAction } from "../../lib.js";
import { Button, toast } from "../../ui.js";

/** Pauses or resumes a key at once, because either is undone with one click. @param {{row: Pick<Api.ApiKeyRow, "name" | "state">, quiet?: boolean}} props */
export function PauseKey({ row: { name, state }, quiet }) {
  const pauses = state === "active";
  const verb = pauses ? "Pause" : "Resume";
  const action = useAction(() =>
    api.post("/v1/set", { kind: "key", names: [name], fields: [`paused=${pauses}`], note: `${verb} key ${name}` }).then(
      () => (toast(pauses ? `${name} is paused. Its requests are refused until you resume it. Only the tenant's own limits and budget bind its other and new keys.` : `${name} works again.`), refresh()),
      (error) => toast(error.faults?.[0]?.what ?? error.message, "bad"),
    ),
  );
  if (!pauses && state !== "paused") return null;
  return html`<${Button} small kind=${quiet ? "quiet" : undefined} icon=${pauses ? "pause" : "play"} needs="change_config" aria-label="${verb} ${name}" busy=${action.busy} onClick=${action.run}>${verb}<//>`;
}
