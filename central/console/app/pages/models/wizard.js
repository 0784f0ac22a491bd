// Adds a provider or models. With a trial, they are saved as drafts, and become active only after its real requests have passed.
import { html, useLayoutEffect, useRef, useState } from "../../vendor.js";
import { api, fmt, go, href, useAction, useApi } from "../../lib.js";
import { Button, ChangeFlow, ErrorNotice, FormFaults, Icon, Loading, Notice, Page } from "../../ui.js";
import { ModelsStep, firstChoice, loadOffers } from "./choice.js";
import { discard, draftChange, publicName, saveDraft } from "./draft.js";
import { CheckStatus, Checks } from "./parts.js";
import { CredentialStep, ExistingStep, PresetStep } from "./steps.js";

/** @typedef {import("./draft.js").Draft} Draft */
/** @typedef {{label: string, title: string, hint: string, form?: (props: any) => Children}} Step */

/** @type {Record<string, Step>} */
const STEPS = {
  preset: { label: "Provider", title: "Choose a provider", hint: "A preset knows the provider's API, paths and authentication.", form: PresetStep },
  existing: { label: "Provider", title: "Choose a provider", hint: "The models use its address and its credential.", form: ExistingStep },
  credential: { label: "Credential", title: "Enter the address and the credential", hint: "Clients see neither of them.", form: CredentialStep },
  models: { label: "Models", title: "Choose the models", hint: "Prices are in US dollars per million tokens.", form: ModelsStep },
  trial: { label: "Trial", title: "Trial with real requests", hint: "Every model must pass before it can take traffic." },
  apply: { label: "Review", title: "Review and apply", hint: "This makes the models available to clients." },
};

/** The step whose form has the field of a fault. @param {Api.SettingError} fault @param {string[]} steps */
function stepOf({ field }, steps) {
  return /^providers|\.replicas|\.provider$/.test(field) ? steps[steps.indexOf("models") - 1] : "models";
}

/** `existing` is the provider to which models are added: "" to choose one, undefined for a new one. @param {{existing?: string}} props */
export function Wizard({ existing }) {
  const isNew = existing === undefined;
  const saved = useRef(/** @type {Set<string>} */ (new Set())).current;
  const blank = { preset: "", name: existing ?? "", url: "", region: "", credential: "", authRegion: "", account: "", identity: "" };
  const [draft, setDraft] = useState(() => /** @type {Draft} */ ({ ...blank, kind: isNew ? "provider" : "existing", all: false, models: [] }));
  // Once a trial has begun, a failed check blocks the models. A trial has no client's credential.
  const hasDrafts = saved.size > 0 && draft.identity !== "client";
  const steps = [...(isNew ? ["preset", "credential"] : ["existing"]), "models", ...(hasDrafts ? ["trial"] : []), "apply"];
  const [step, setStep] = useState(steps[0]);
  const [offers, setOffers] = useState(/** @type {import("./choice.js").Offers | null} */ (null));
  const presets = useApi("/v1/presets");
  /** @param {Api.SettingError[]} faults */
  const showFaults = (faults) => setStep(steps.find((one) => faults.some((fault) => stepOf(fault, steps) === one)) ?? step);
  const trial = useTrial(draft, saved, (faults) => (faults ? showFaults(faults) : setStep("trial")));
  const change = () => draftChange(draft, hasDrafts ? "checked" : "unchecked", saved);
  const cancel = useAction(() => discard(saved).then(() => go("models")));
  const heading = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => heading.current?.focus(), [step]);
  const place = steps.indexOf(step);
  const advance = useAction(async (/** @type {boolean} */ tries = false) => {
    if (tries) return trial.run();
    trial.reset();
    if (step === "models") await change().plan().catch((error) => (showFaults(error.faults), Promise.reject(error)));
    if (steps[place + 1] === "models") {
      const found = await loadOffers(draft, presets.data?.presets[draft.preset]);
      setOffers(found);
      if (!isNew) update({ identity: found.isOfClients ? "client" : "" });
      setDraft((old) => ({ ...old, ...firstChoice(old, found) }));
    }
    return setStep(steps[place + 1]);
  });
  /** @param {SubmitEvent} event */
  const submit = (event) => (event.preventDefault(), advance.run(event.submitter?.getAttribute("name") === "trial"));
  const error = advance.error ?? trial.error;
  const show = () => go(["models", draft.all ? `${draft.name.trim()}/*` : publicName(draft.models[0])]);
  const { title, hint, form } = STEPS[step];
  /** @param {Partial<Draft>} changes */
  const update = (changes) => trial.busy || setDraft((old) => ({ ...old, ...changes }));
  const leave = html`<${Button} busy=${cancel.busy} disabled=${trial.busy} onClick=${cancel.run}>${saved.size ? "Discard drafts" : "Cancel"}<//>`;
  return html`<${Page} title=${isNew ? "Add a provider" : "Add models"} back=${{ href: href("models"), label: "Models" }} actions=${leave}>
    <div class="models-wizard" data-keeps-input>
      <${Progress} steps=${steps} place=${place} onStep=${(/** @type {string} */ to) => trial.busy || setStep(to)} />
      <div class="stack">
        <div><h2 tabindex="-1" ref=${heading}>${title}</h2><p class="muted">${hint}</p></div>
        <${ErrorNotice} error=${cancel.error} />
        ${step === "apply"
          ? html`<${ChangeFlow} change=${change} onClose=${() => setStep(steps[place - 1])} onApplied=${show} />`
          : html`<form class="stack" onSubmit=${submit}>
              <${FormFaults.Provider} value=${error?.faults ?? []}>
                ${form ? html`<${form} ...${{ draft, update, presets, offers, hasDrafts, next: advance.run }} />` : html`<${Results} draft=${draft} trial=${trial} />`}
              <//>
              <${ErrorNotice} error=${error} />
              ${step !== "preset" && html`<${Buttons} ...${{ step, trial, hasDrafts }} canTry=${!draft.all && draft.identity !== "client"} busy=${advance.busy} onBack=${place ? () => setStep(steps[place - 1]) : undefined} />`}
            </form>`}
      </div>
    </div>
  <//>`;
}

/** Saves the drafts and verifies each. @param {Draft} draft @param {Set<string>} saved @param {(faults?: Api.SettingError[]) => void} onSaved */
function useTrial(draft, saved, onSaved) {
  const [results, setResults] = useState(/** @type {Api.VerifyResponse[]} */ ([]));
  const action = useAction(async () => {
    setResults([]);
    await saveDraft(draft, saved).catch((error) => (onSaved(error.faults ?? []), Promise.reject(error)));
    onSaved();
    for (const model of draft.models) {
      const result = await api.post("/v1/verify", { model: publicName(model) });
      setResults((old) => [...old, result]);
    }
  });
  return { ...action, results, passed: results.length === draft.models.length && results.every((result) => result.passed) };
}
/** @typedef {ReturnType<typeof useTrial>} Trial */

/** @param {{steps: string[], place: number, onStep: (step: string) => void}} props */
function Progress({ steps, place, onStep }) {
  return html`<ol class="models-steps" aria-label="Steps">
    ${steps.map(
      (step, index) => html`<li aria-current=${index === place ? "step" : undefined}>
        <button type="button" disabled=${index >= place} onClick=${() => onStep(step)}>
          <i aria-hidden="true">${index < place ? html`<${Icon} name="check" size=${12} />` : index + 1}</i><span>${STEPS[step].label}</span>
        </button>
      </li>`,
    )}
  </ol>`;
}

/** @param {{step: string, trial: Trial, hasDrafts: boolean, canTry: boolean, busy: boolean, onBack?: () => void}} props */
function Buttons({ step, trial, hasDrafts, canTry, busy, onBack }) {
  const tries = step === "models" && canTry;
  return html`${tries && html`<p class="muted small">A trial checks each model with real requests, for at most $0.05, before it takes traffic.</p>`}
    <div class="form-actions">
      ${onBack && html`<${Button} disabled=${trial.busy} onClick=${onBack}>Back<//>`}<span class="grow" />
      ${step === "trial" && html`<${Button} icon="refresh" needs="operate" busy=${trial.busy} onClick=${trial.run}>Run again<//>`}
      ${!(tries && hasDrafts) &&
      html`<${Button} type="submit" kind="primary" busy=${busy && !trial.busy} disabled=${step === "trial" && !trial.passed}>${["models", "trial"].includes(step) ? "Review plan" : "Continue"}<//>`}
      ${tries && html`<${Button} type="submit" name="trial" kind=${hasDrafts ? "primary" : undefined} needs="change_config" busy=${trial.busy}>Run trial<//>`}
    </div>`;
}

/** @param {{draft: Draft, trial: Trial}} props */
function Results({ draft, trial: { results, busy, passed } }) {
  const blocked = !busy && results.some((result) => !result.passed);
  return html`${passed && html`<${Notice} tone="ok">Every check passed.<//>`}
    ${blocked && html`<${Notice} tone="bad" title="A check did not pass">Go back and correct the input, or run the trial again. The drafts take no traffic.<//>`}
    ${draft.models.map((model, index) => {
      const result = results.at(index);
      return html`<div class="models-result" key=${model.id}>
        <div class="row">
          <h3 class="clip">${publicName(model)}</h3>
          ${result && html`<${CheckStatus} status=${result.status} />`}<span class="grow" />
          <span class="muted small">${result ? `${fmt.plural(result.calls, "request")} from ${result.edge}, ${fmt.money(result.cost)}` : busy ? "Checking" : "Not checked"}</span>
        </div>
        ${result ? html`<${Checks} checks=${result.checks} />` : busy && index === results.length && html`<${Loading} />`}
      </div>`;
    })}`;
}
