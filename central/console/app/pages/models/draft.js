// The input of the wizard, and the configuration that it stands for.
import { ApiError, api, filesChange, toYaml } from "../../lib.js";
import { CREDENTIAL } from "./credential.js";

/**
 * @typedef {{id: number, upstream: string, name: string, operation: string, context: string, cap: string, tools: boolean,
 *   input: string, cached: string, output: string, offer?: import("./choice.js").Offer}} ModelDraft
 * @typedef {{kind: "provider" | "server" | "existing", preset: string, name: string, url: string, region: string, credential: string,
 *   authRegion: string, account: string, identity: string, all: boolean, models: ModelDraft[]}} Draft
 * `server` gives the models a replica instead of a provider. `identity` is a scheme that needs no stored credential (a cloud identity or "client"), or "".
 * `all` adds every model of the catalogue by one wildcard. A model with an `offer` was chosen from a list.
 */

/** A draft takes no traffic. A checked model has passed its trial. @typedef {"draft" | "checked" | "unchecked"} Stage */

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
  const fields = { scheme: given(identity), region: identity === "client" ? undefined : given(authRegion), claims: given(account) && { iss: given(account) } };
  const auth = Object.values(fields).some(Boolean) ? fields : undefined;
  return { name: name.trim(), owner: "api", preset: given(preset), base_url: given(url), region: given(region), auth, credential: given(credential) && CREDENTIAL };
}

/** @param {Draft} draft @param {ModelDraft} model @param {Stage} stage */
function modelObject(draft, model, stage) {
  const chat = model.operation === "chat";
  const replica = { name: draft.name.trim(), region: draft.region.trim(), url: draft.url.trim(), credential: given(draft.credential) && CREDENTIAL };
  return {
    name: publicName(model),
    owner: "api",
    status: stage === "draft" ? "draft" : "active",
    ...(draft.kind === "server" ? { preset: given(draft.preset), replicas: [replica] } : { provider: draft.name.trim() }),
    upstream_model: model.upstream.trim(),
    operations: model.offer?.price ? undefined : [model.operation],
    context: figure(model.context),
    output_cap: chat ? figure(model.cap) : undefined,
    traits: chat && !model.tools ? { tools: false } : undefined,
    price: given(model.input) && { input: figure(model.input), ...(chat && { cached_input: figure(model.cached), output: figure(model.output) }) },
    // Central then also enforces the checks: an active model that has not passed takes no traffic.
    verify: stage === "checked" ? { required: true } : undefined,
  };
}

/** @param {Draft} draft @param {Stage} stage */
function modelObjects(draft, stage) {
  const name = draft.name.trim();
  // Clients without a credential must keep the short names of the company's account.
  const hasShortNames = draft.identity !== "client" || name === draft.preset;
  return draft.all ? [{ name: `${name}/*`, owner: "api", provider: name, short_names: hasShortNames }] : draft.models.map((model) => modelObject(draft, model, stage));
}

/** @param {string} field @param {string} what */
const faultAt = (field, what) => new ApiError(422, "invalid", "The input is not valid.", [{ file: "", line: 0, column: 0, field, what }]);

/** The draft's objects, as plans name them. @param {Draft} draft */
const objectsOf = (draft) => [...modelObjects(draft, "draft").map(({ name }) => `model ${name}`), ...(draft.kind === "provider" ? [`provider ${draft.name.trim()}`] : [])];

/** @param {Draft} draft @param {Stage} stage @param {Set<string>} saved The objects that this wizard has created. No other object is overwritten. @returns {Change} */
export function draftChange(draft, stage, saved) {
  const text = toYaml({ providers: draft.kind === "provider" ? [provider(draft)] : undefined, models: modelObjects(draft, stage) });
  const change = filesChange(text, { secrets: text.includes(CREDENTIAL) ? { [CREDENTIAL]: draft.credential.trim() } : undefined });
  const objects = objectsOf(draft);
  const plan = async () => {
    if (!draft.all && !draft.models.length) throw new ApiError(422, "invalid", "Choose at least one model.");
    const planned = await change.plan();
    if (planned.faults?.length) throw new ApiError(422, "invalid", "The input is not valid.", planned.faults.map((fault) => ({ ...fault, line: 0 })));
    const taken = objects.findLast((object) => !saved.has(object) && !planned.plan.steps.some((step) => step.object === object && step.action === "add"));
    const unpriced = planned.plan.steps.find(({ action, object, fields }) => action === "add" && /^model .*[^*]$/.test(object) && !fields.some(({ field }) => field.startsWith("price")));
    if (unpriced && !taken && draft.identity !== "client") throw faultAt(`models[${objects.indexOf(unpriced.object)}].price.input`, "The catalogue does not know this model. Enter its price.");
    if (!taken) return planned;
    const field = taken.startsWith("model") ? `models[${objects.indexOf(taken)}].name` : "providers[0].name";
    throw faultAt(field, `The ${taken} already exists. Choose another name.`);
  };
  return { ...change, plan };
}

/** Saves the models as drafts, and deletes the objects that an earlier version of the input had. @param {Draft} draft @param {Set<string>} saved */
export async function saveDraft(draft, saved) {
  const [change, objects] = [draftChange(draft, "draft", saved), objectsOf(draft)];
  const planned = await change.plan();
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
