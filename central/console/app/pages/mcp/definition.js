// A tool's definition, which is untrusted JSON from its server.
import { html, useMemo } from "../../vendor.js";
import { Verbatim } from "../../ui.js";

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[{}[\],:]|\s+/gs;
const MAX_INDENT = 16;

/** Indents valid JSON token by token, because parsing it would hide a repeated member. Escaped letters become readable. @param {string} json */
function indent(json) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  return json.replace(TOKENS, (token) => {
    if (token.startsWith('"')) return JSON.stringify(JSON.parse(token));
    if (token === "{" || token === "[") return (depth++, token + newline());
    if (token === "}" || token === "]") return (depth--, newline() + token);
    if (token === ",") return token + newline();
    return token === ":" ? ": " : token.trim();
  });
}

/** @param {{json: string}} props */
export function Definition({ json }) {
  const text = useMemo(() => {
    try {
      JSON.parse(json);
      return indent(json);
    } catch {
      return json;
    }
  }, [json]);
  return html`<${Verbatim} text=${text} />`;
}
