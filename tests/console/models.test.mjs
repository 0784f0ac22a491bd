// The Models page and its wizard, against the demo provider of `up`.
import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { byMouseAndKeyboard, until, useMesh } from "./harness.mjs";

const mesh = useMesh();
const button = (ui, name) => ui.page.getByRole("button", { name, exact: true });
const field = (ui, label) => ui.page.getByLabel(label, { exact: true });
const providerKey = () => readFileSync(join(mesh.dir, "provider-key"), "utf8").trim();
const model = (name) => mesh.api("GET", `/v1/catalog/models/${name}`);

/** Fills the wizard's step Models for the demo server, which calls no tools, and starts the trial. */
async function describeModel(ui, name, input = "2") {
  const { context } = await model("demo-large");
  await ui.page.getByRole("heading", { name: "Choose the models" }).waitFor();
  if (await button(ui, "Only those that I choose").count()) await ui.press(button(ui, "Only those that I choose"));
  await button(ui, "Another model").waitFor();
  if (!(await field(ui, "Upstream name").count())) await ui.press(button(ui, "Another model"));
  await ui.type(field(ui, "Upstream name"), "demo-large");
  await ui.type(field(ui, "Name for clients"), name);
  await ui.type(field(ui, "Context in tokens"), String(context));
  await ui.type(field(ui, "Output cap in tokens"), "256");
  await ui.press(field(ui, "Supports tool calls"));
  await ui.checkAccessibility();
  await ui.type(field(ui, "Input"), input);
  await ui.type(field(ui, "Output"), "8.5");
  await ui.press(button(ui, "Run trial"));
}

byMouseAndKeyboard("a provider is added without YAML, and a failed check blocks it", async (t, input) => {
  const [provider, name] = [`vendor-${input}`, `vendor-${input}-chat`];
  const ui = await mesh.open(t, "#/models", { input });
  ui.allowStatus(422);
  await ui.press(ui.page.getByRole("link", { name: "Add provider" }));
  await ui.press(ui.page.getByRole("button", { name: /^Groq/ }));
  assert.equal(await field(ui, "Address").inputValue(), "https://api.groq.com/openai");
  await ui.type(field(ui, "Name"), provider);
  await ui.type(field(ui, "Address"), (await mesh.api("GET", "/v1/catalog/providers/demo")).base_url);
  await ui.type(field(ui, "Credential"), "a-wrong-credential");
  await ui.press(button(ui, "Continue"));
  await describeModel(ui, name);

  await ui.page.getByText("A check did not pass").waitFor();
  await ui.page.getByRole("listitem").filter({ hasText: /Failed\s*Authentication/ }).waitFor();
  assert.ok(await button(ui, "Review plan").isDisabled());
  assert.equal((await model(name)).status, "draft");
  await ui.checkAccessibility();

  await ui.press(button(ui, "Credential"));
  await ui.type(field(ui, "Credential"), providerKey());
  await ui.press(button(ui, "Continue"));
  assert.equal(await field(ui, "Name for clients").inputValue(), name);
  await ui.press(button(ui, "Run trial"));
  await ui.page.getByText("Every check passed").waitFor({ timeout: 60_000 });
  await ui.press(button(ui, "Review plan"));
  await ui.type(field(ui, "Note"), `Add ${provider}`);
  await ui.press(button(ui, "Copy as command"));
  const copied = await ui.page.evaluate(() => navigator.clipboard.readText());
  assert.ok(copied.includes(name) && !copied.includes(providerKey()), copied);
  await ui.press(button(ui, "Apply"));
  await ui.page.getByRole("dialog", { name }).waitFor();

  const added = await model(name);
  assert.deepEqual([added.status ?? "active", added.provider, Number(added.price.output), added.verify.required], ["active", provider, 8.5, true]);
  assert.equal((await mesh.api("GET", "/v1/epochs"))[0].note, `Add ${provider}`);
  await ui.press(ui.page.getByRole("link", { name: "Try it" }));
  await ui.press(ui.page.getByRole("button", { name: /^Write a haiku/ }));
  await ui.page.locator(".playground-path").getByText(provider, { exact: true }).waitFor();
});

test("the wizard shows a fault at its field, overwrites nothing, and discards its drafts", async (t) => {
  const before = await model("demo-small");
  const ui = await mesh.open(t, "#/models?add=model&provider=demo");
  await ui.press(button(ui, "Continue"));
  await describeModel(ui, "demo-small", "cheap");
  await ui.page.locator("[aria-invalid=true]").and(field(ui, "Input")).waitFor();
  await ui.type(field(ui, "Input"), "1");
  await ui.press(button(ui, "Run trial"));
  await ui.page.locator(".field-error", { hasText: "already exists" }).waitFor();
  assert.deepEqual(await model("demo-small"), before);

  await ui.type(field(ui, "Name for clients"), "short-lived");
  await ui.press(button(ui, "Run trial"));
  await ui.page.getByText("Every check passed").waitFor({ timeout: 60_000 });
  await ui.press(button(ui, "Discard drafts"));
  await ui.page.getByRole("table", { name: "Health of models by region" }).waitFor();
  await assert.rejects(model("short-lived"), { status: 404 });
});

test("a model of the files is read-only, and is latched and returned in one region", async (t) => {
  const ui = await mesh.open(t, "#/models/demo-small");
  await ui.page.getByText("Configuration files own this model").waitFor();
  assert.equal(await button(ui, "Change price").count(), 0);
  const [download] = await Promise.all([ui.page.waitForEvent("download"), ui.press(button(ui, "Download as YAML"))]);
  assert.match(await mesh.cli("config", "plan", "-f", await download.path()), /Nothing to change/);

  await ui.press(button(ui, "Cordon").first());
  await ui.page.getByRole("table", { name: "Predicted effect" }).getByText("us", { exact: true }).waitFor();
  await ui.type(field(ui, "Type demo-small to confirm"), "demo-small");
  await ui.press(ui.page.locator("dialog").getByRole("button", { name: "Cordon" }));
  await ui.page.locator(".models-cell.latched").waitFor();
  await ui.checkAccessibility();
  await ui.press(button(ui, "Resume"));
  await ui.press(ui.page.locator("dialog").getByRole("button", { name: "Resume" }));
  await until(async () => (await mesh.api("GET", "/v1/regions")).latches.length === 0);
});

test("a price and a credential of the API's objects are changed", async (t) => {
  await mesh.api("POST", "/v1/catalog/providers", { name: "spare", base_url: (await mesh.api("GET", "/v1/catalog/providers/demo")).base_url, credential: "first-credential" });
  await mesh.api("POST", "/v1/catalog/models", { name: "spare/chat", provider: "spare", price: { input: 1, output: 2 } });
  const ui = await mesh.open(t, "#/models/spare%2Fchat?tab=prices");
  await ui.press(button(ui, "Change price"));
  await ui.type(field(ui, "Input"), "0.075");
  await ui.press(button(ui, "Review plan"));
  await ui.press(button(ui, "Apply"));
  await ui.page.getByRole("table", { name: "Prices" }).getByText("$0.075").waitFor();

  await ui.go("#/models?tab=providers&provider=spare");
  await ui.press(button(ui, "Replace credential"));
  await ui.type(field(ui, "Credential"), "second-credential");
  await ui.press(button(ui, "Review plan"));
  await ui.press(button(ui, "Apply"));
  await until(async () => (await mesh.api("GET", "/v1/epochs"))[0].note.includes("credential of provider spare"));
});

/** Completes the wizard with a loopback address, and returns its plan. The drafts are never saved, so no node uses the credential. */
async function planOnly(ui, name) {
  ui.allowError(/ERR_FAILED/);
  await ui.page.route("**/v1/apply", (route) => route.abort());
  await ui.type(field(ui, "Address"), (await mesh.api("GET", "/v1/catalog/providers/demo")).base_url);
  await ui.checkAccessibility();
  await ui.press(button(ui, "Continue"));
  const [response] = await Promise.all([ui.page.waitForResponse("**/v1/plan"), describeModel(ui, name)]);
  const { plan, faults = [] } = await response.json();
  assert.deepEqual(faults, []);
  await ui.page.getByRole("alert").waitFor();
  const { files, secrets } = response.request().postDataJSON();
  return { plan, yaml: files[0].text, secret: secrets?.["console.yaml"]["${UPSTREAM_CREDENTIAL}"] };
}

test("Bedrock's address follows its region, and its form makes a valid plan", async (t) => {
  const ui = await mesh.open(t, "#/models?add=provider");
  await ui.press(ui.page.getByRole("button", { name: /^Amazon Bedrock/ }));
  await field(ui, "AWS region").pressSequentially("eu-central-1");
  assert.equal(await field(ui, "Address").inputValue(), "https://bedrock-runtime.eu-central-1.amazonaws.com");
  await ui.type(field(ui, "Credential"), "AKIDEXAMPLE:example-secret");
  const { plan, yaml } = await planOnly(ui, "bedrock-chat");
  assert.match(yaml, /auth:\n +region: eu-central-1\n/);
  assert.equal(plan.credentials.length, 1);
});

test("a pasted key file fills in Vertex's form, and a cloud identity needs no credential", async (t) => {
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding: { type: "pkcs8", format: "pem" } });
  const ui = await mesh.open(t, "#/models?add=provider");
  await ui.press(ui.page.getByRole("button", { name: /^Vertex AI/ }));
  await ui.type(field(ui, "Credential"), JSON.stringify({ type: "service_account", private_key: privateKey, client_email: "gateway@example.test" }));
  assert.equal(await field(ui, "Service account").inputValue(), "gateway@example.test");
  const stored = await planOnly(ui, "vertex-chat");
  assert.match(stored.yaml, /iss: "gateway@example.test"/);
  assert.equal(stored.secret, privateKey.trim());

  await ui.press(button(ui, "Credential"));
  await ui.select(field(ui, "Authentication"), "google_identity");
  const identity = await planOnly(ui, "vertex-chat");
  assert.match(identity.yaml, /auth:\n +scheme: google_identity\n/);
  assert.deepEqual([identity.secret, identity.plan.credentials], [undefined, []]);
});

test("a provider for clients' own credentials needs no key, price or trial", async (t) => {
  const ui = await mesh.open(t, "#/models?add=provider");
  const addModel = async (name) => {
    await ui.press(button(ui, "Continue"));
    await ui.type(field(ui, "Upstream name"), name);
    assert.equal(await button(ui, "Run trial").count(), 0);
    await ui.press(button(ui, "Review plan"));
    await ui.press(button(ui, "Apply"));
    await ui.page.waitForURL(new RegExp(name));
    assert.equal((await model(name)).provider, "own");
  };
  await ui.press(ui.page.getByRole("button", { name: /^Other provider/ }));
  await ui.type(field(ui, "Name"), "own");
  await ui.type(field(ui, "Address"), (await mesh.api("GET", "/v1/catalog/providers/demo")).base_url);
  await ui.type(field(ui, "Credential"), "typed-before-the-choice");
  await ui.select(field(ui, "Authentication"), "client");
  await ui.checkAccessibility();
  await addModel("own-first");
  assert.deepEqual((await mesh.api("GET", "/v1/catalog/providers/own")).auth, { scheme: "client" });

  await ui.go("#/models?tab=providers&provider=own");
  await ui.page.getByText("No budget counts their requests.").waitFor();
  assert.equal(await button(ui, "Replace credential").count(), 0);
  await ui.press(ui.page.getByRole("link", { name: "Add model" }).last());
  await addModel("own-second");
});
