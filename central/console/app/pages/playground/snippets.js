// Code that repeats a request of the playground at an edge.
import { command } from "../../lib.js";

/** @typedef {import("./exchange.js").Sent} Sent */

/** The headers as pairs, with `variable` turning a prefix into the code for the key's value. @param {Sent} sent @param {(prefix: string) => string} variable */
function headers({ dialect: { keyHeader, headers: more } }, variable) {
  const fixed = Object.entries({ "content-type": "application/json", ...more }).map(([name, value]) => [name, JSON.stringify(value)]);
  return [[keyHeader, variable(keyHeader === "authorization" ? "Bearer " : "")], ...fixed];
}

/** @param {Sent} sent @param {number} width @param {string} margin */
const json = ({ body }, width, margin) => JSON.stringify(body, null, width).replaceAll("\n", `\n${margin}`);
/** @param {string[][]} pairs @param {string} margin */
const entries = (pairs, margin) => pairs.map(([name, value]) => `${margin}"${name}": ${value},`).join("\n");

/** @param {Sent} sent */
function curl(sent) {
  const options = headers(sent, (prefix) => `"${prefix}$PORTOLAN_KEY"`).map(([name, value]) => `-H "${name}: ${value.slice(1)}`);
  return [`curl -N "$PORTOLAN_URL"${command(sent.path)}`, ...options, command("-d", json(sent, 2, "  "))].join(" \\\n  ");
}

/** @param {Sent} sent */
function python(sent) {
  /** @type {Record<string, string>} */
  const constants = { true: "True", false: "False", null: "None" };
  const body = json(sent, 4, "    ").replace(/"[^"\\]*(?:\\.[^"\\]*)*"|true|false|null/g, (token) => constants[token] ?? token);
  return `import os

import requests

response = requests.post(
    os.environ["PORTOLAN_URL"] + ${JSON.stringify(sent.path)},
    headers={
${entries(headers(sent, (prefix) => `${prefix && `"${prefix}" + `}os.environ["PORTOLAN_KEY"]`), "        ")}
    },
    json=${body},
    stream=True,
)
for line in response.iter_lines():
    print(line.decode())`;
}

/** @param {Sent} sent */
function javascript(sent) {
  return `const response = await fetch(process.env.PORTOLAN_URL + ${JSON.stringify(sent.path)}, {
  method: "POST",
  headers: {
${entries(headers(sent, (prefix) => `${prefix && `"${prefix}" + `}process.env.PORTOLAN_KEY`), "    ")}
  },
  body: JSON.stringify(${json(sent, 2, "  ")}),
});
for await (const chunk of response.body) process.stdout.write(chunk);`;
}

/** @type {Record<string, (sent: Sent) => string>} */
export const SNIPPETS = { curl, Python: python, JavaScript: javascript };
