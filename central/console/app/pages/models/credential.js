// The field for an upstream's credential.
import { html } from "../../vendor.js";
import { Field, Input, TextArea } from "../../ui.js";

/** The reference that stands for the credential in YAML. Its value is sent apart, so no diff or copied command has it. */
export const CREDENTIAL = "${UPSTREAM_CREDENTIAL}";

export const CLIENT_HINT = "Clients send their gateway key in x-portolan-api-key, and pay the provider themselves. No budget counts their requests.";

/** The form of the credential, by authentication scheme. @type {Record<string, string>} */
const FORMS = { sigv4: "ACCESS_KEY_ID:SECRET_ACCESS_KEY", jwt: "The private key in PEM", oauth2: "CLIENT_ID:CLIENT_SECRET" };

/** @param {{scheme?: string, required?: boolean, value: string, onValue: (value: string) => void}} props */
export function CredentialField({ scheme = "", ...control }) {
  const hint = `${FORMS[scheme] ?? (control.required ? "The API key" : "The API key, if the server needs one")}. It is stored encrypted and never shown again.`;
  return html`<${Field} label="Credential" name="credential" hint=${hint}>
    ${scheme === "jwt" ? html`<${TextArea} spellcheck=${false} autocomplete="off" ...${control} />` : html`<${Input} type="password" autocomplete="new-password" ...${control} />`}
  <//>`;
}
