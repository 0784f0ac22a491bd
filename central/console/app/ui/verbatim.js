// Untrusted text, shown in full.
import { html } from "../vendor.js";

/** Characters that a model reads but a reviewer would not see, such as zero-width spaces, Unicode tags and direction overrides. */
const INVISIBLE = /((?:(?![\t\n]|\r\n)[\p{Cc}\p{Cf}\p{Default_Ignorable_Code_Point}])+)/u;

/** @param {string} text */
const codePoints = (text) => [...text].map((character) => `<U+${character.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0")}>`).join("");

/** Wraps long lines instead of scrolling, and shows invisible characters as code points. @param {{text: string}} props */
export function Verbatim({ text }) {
  const parts = text.split(INVISIBLE).map((part, index) => (index % 2 ? html`<mark title="Invisible characters">${codePoints(part)}</mark>` : part));
  return html`<pre class="code verbatim">${parts}</pre>`;
}
