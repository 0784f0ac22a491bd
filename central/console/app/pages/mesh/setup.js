// The steps from an empty gateway to its first answer.
import { html, signal } from "../../vendor.js";
import { href, useApi } from "../../lib.js";
import { Button, Icon } from "../../ui.js";

/** Once a request has been served, the steps are not checked again. */
const isSetUp = signal(false);

/** The steps; none once a request has been served, and undefined while they load. */
export function useSetupSteps() {
  /** @param {string} route @param {Query} [query] */
  const useFirst = (route, query) => useApi(isSetUp.value ? null : route, { limit: 1, ...query }, { every: 3000 });
  const sources = [useFirst("/v1/catalog/models"), useFirst("/v1/keys"), useFirst("/v1/spend", { since: "90d", outcome: "complete", partial: true })];
  if (isSetUp.value || sources.some(({ error }) => error)) return [];
  const [models, keys, spend] = sources.map(({ data }) => data);
  if (!models || !keys || !spend) return undefined;
  if (spend.total.calls > 0) isSetUp.value = true;
  return [
    { done: models.items.length > 0, title: "Connect a provider", text: "Paste a provider's API key, or the address of your own server. Models and prices are filled in.", action: "Add a provider", href: href("models", { add: "provider" }) },
    { done: keys.items.length > 0, tenant: keys.items[0]?.tenant, title: "Create a key", text: "Clients use the gateway's keys, never the provider's. A tenant gets its own key and budget.", action: "Add a tenant", href: href("tenants", { add: "tenant" }) },
    { done: false, title: "Send a request", text: "Try a model here, or point any OpenAI or Anthropic client at the gateway.", action: "Open the playground", href: href("playground") },
  ];
}

/** @param {{steps: NonNullable<ReturnType<typeof useSetupSteps>>}} props */
export function SetupSteps({ steps }) {
  const next = steps.find(({ done }) => !done);
  return html`<section class="setup">
    <div class="spread"><h2>Set up your gateway</h2><span class="muted small">${steps.filter(({ done }) => done).length} of ${steps.length} done</span></div>
    <ol>
      ${steps.map(
        (step, index) => html`<li class=${step.done ? "done" : ""} aria-current=${step === next ? "step" : undefined}>
          <h3><i role="img" aria-label=${step.done ? "Done" : "To do"}>${step.done ? html`<${Icon} name="check" size=${14} />` : index + 1}</i>${step.title}</h3>
          <p class="muted">${step.text}</p>
          <${Button} kind=${step === next ? "primary" : undefined} needs="change_config" href=${step.href}>${step.action}<//>
        </li>`,
      )}
    </ol>
  </section>`;
}
