// The input of the wizard, and the configuration that it stands for.
import { ApiError, api, filesChange, toYaml } from "../../lib.js";
import { CREDENTIAL } from "./credential.js";

/**
 * @typedef {{id: number, upstream: string, name: string, operation: string, context: string, cap: string, tools: boolean,
 *   input: string, cached: string, output: string}} ModelDraft
 * @typedef {{kind: "provider" | "server" | "existing", preset: string, name: string, url: string, region: string, credential: string,
 *   authRegion: string, account: string, identity: string, models: ModelDraft[]}} Draft
 * `server` gives the models a replica instead of a provider. `identity` is the scheme of a cloud identity, which replaces the credential, or "".
 */

let lastId = 0;

/** @returns {ModelDraft} */
export const emptyModel = () => ({ id: ++lastId, upstream: "", name: "", operation: "chat", context: "", cap: "", tools: true, input: "", cached: "", output: "" });

/** The name that clients request. @param {ModelDraft} model */
export const publicName = (model) => model.name.trim() || model.upstream.trim();

/** @param {string} text */
const given = (text) => text.trim() || undefined;
/** A number if the text is a short one. Any other text is sent as it is, so that it stays exact or the plan explains it. @param {string} text */
const figure = (text) => (/^\d{1,9}(\.\d{1,6})?$/.test(text.trim()) ? Number(text) : given(text));

/** @param {Draft} draft */
function provider({ name, preset, url, region, credential, authRegion, account, identity }) {
  const fields = { scheme: given(identity), region: given(authRegion), claims: given(account) && { iss: given(account) } };
  const auth = Object.values(fields).some(Boolean) ? fields : undefined;
  return { name: name.trim(), owner: "api", preset: given(preset), base_url: given(url), region: given(region), auth, credential: given(credential) && CREDENTIAL };
}

/** @param {Draft} draft @param {ModelDraft} model @param {"draft" | "active"} status */
function modelObject(draft, model, status) {
  const chat = model.operation === "chat";
  const replica = { name: draft.name.trim(), region: draft.region.trim(), url: draft.url.trim(), credential: given(draft.credential) && CREDENTIAL };
  return {
    name: publicName(model),
    owner: "api",
    status,
    ...(draft.kind === "server" ? { preset: given(draft.preset), replicas: [replica] } : { provider: draft.name.trim() }),
    upstream_model: model.upstream.trim(),
    operations: [model.operation],
    context: figure(model.context),
    output_cap: chat ? figure(model.cap) : undefined,
    traits: chat && !model.tools ? { tools: false } : undefined,
    price: { input: figure(model.input), ...(chat && { cached_input: figure(model.cached), output: figure(model.output) }) },
    // Central then also enforces the checks: an active model that has not passed takes no traffic.
    verify: status === "active" ? { required: true } : undefined,
  };
}

/** @param {Draft} draft @param {"draft" | "active"} status */
export function draftChange(draft, status) {
  const providers = draft.kind === "provider" ? [provider(draft)] : undefined;
  const text = toYaml({ providers, models: draft.models.map((model) => modelObject(draft, model, status)) });
  return filesChange(text, { secrets: text.includes(CREDENTIAL) ? { [CREDENTIAL]: draft.credential.trim() } : undefined });
}

/** The draft's objects, as plans name them. @param {Draft} draft */
const objectsOf = (draft) => [...draft.models.map((model) => `model ${publicName(model)}`), ...(draft.kind === "provider" ? [`provider ${draft.name.trim()}`] : [])];

/**
 * Saves the models as drafts, which take no traffic, and deletes the objects that an earlier version of the input had.
 * @param {Draft} draft @param {Set<string>} saved The objects that this wizard has created. No other object is overwritten.
 */
export async function saveDraft(draft, saved) {
  const change = draftChange(draft, "draft");
  const planned = await change.plan();
  const objects = objectsOf(draft);
  const taken = objects.find((object) => !saved.has(object) && !planned.plan.steps.some((step) => step.object === object && step.action === "add"));
  if (planned.faults?.length) throw new ApiError(422, "invalid", "The input is not valid.", planned.faults.map((fault) => ({ ...fault, line: 0 })));
  if (taken) {
    const field = taken.startsWith("model") ? `models[${objects.indexOf(taken)}].name` : "providers[0].name";
    throw new ApiError(409, "conflict", "A name is taken.", [{ file: "", line: 0, column: 0, field, what: `The ${taken} already exists. Choose another name.` }]);
  }
  try {
    await change.apply("Save drafts for a trial", planned);
  } catch (error) {
    // Without a refusal, the apply may have taken effect.
    const { status } = ApiError.from(error);
    if (status === 0 || status >= 500) objects.forEach((object) => saved.add(object));
    throw error;
  }
  objects.forEach((object) => saved.add(object));
  await discard(saved, objects);
}

/** Deletes the saved objects but those in `kept`, models before their providers. @param {Set<string>} saved @param {string[]} [kept] */
export async function discard(saved, kept = []) {
  for (const object of [...saved].filter((one) => !kept.includes(one)).sort()) {
    const [kind, name] = object.split(" ");
    await api.post("/v1/delete", { kind, names: [name], note: "Discard a draft" }).catch((error) => error.status === 404 || Promise.reject(error));
    saved.delete(object);
  }
}
