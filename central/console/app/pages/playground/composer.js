// The prompt, its images, and the options of a request.
import { html, useRef, useState } from "../../vendor.js";
import { fmt, useAction } from "../../lib.js";
import { Button, Checkbox, ErrorNotice, Field, Input, TextArea, submitWith } from "../../ui.js";

/**
 * @typedef {import("./dialects.js").Picture} Picture
 * @typedef {{system: string, maxTokens: string, temperature: string, tools: string, stream: boolean}} Options
 */

/** @type {Options} */
export const DEFAULT_OPTIONS = { system: "", maxTokens: "", temperature: "", tools: "", stream: true };
/** The size of one prompt's images together. */
const MAX_IMAGE_BYTES = 2 * 1024 * 1024;
const EXAMPLE_TOOLS = [{ name: "get_weather", description: "The weather in a city.", parameters: { type: "object", properties: { city: { type: "string" } }, required: ["city"] } }];

/** The options as fields of a prompt. It throws an error that names a wrong one. @param {Options} options */
export function parseOptions({ system, maxTokens, temperature, tools, stream }) {
  /** @param {string} text */
  const number = (text) => (text.trim() ? Number(text) : undefined);
  return { system: system.trim() || undefined, maxTokens: number(maxTokens), temperature: number(temperature), tools: parseTools(tools), stream };
}

/** @param {string} text @returns {import("./dialects.js").Tool[] | undefined} */
function parseTools(text) {
  if (!text.trim()) return undefined;
  try {
    const tools = JSON.parse(text);
    if (Array.isArray(tools) && tools.every((tool) => typeof tool?.name === "string")) return tools.length ? tools : undefined;
  } catch (error) {
    throw new Error(`The option Tools is not JSON: ${/** @type {Error} */ (error).message}`, { cause: error });
  }
  throw new Error("The option Tools must be a list of objects, each with a name.");
}

/** @param {{options: Options, onOptions: (options: Options) => void}} props */
export function OptionsForm({ options, onOptions }) {
  /** @param {keyof Options} name */
  const bind = (name) => ({ value: options[name], onValue: (/** @type {unknown} */ value) => onOptions({ ...options, [name]: value }) });
  const example = html`A JSON list of functions. <button type="button" class="playground-link" onClick=${() => bind("tools").onValue(JSON.stringify(EXAMPLE_TOOLS))}>Insert an example</button>`;
  return html`<div class="playground-options">
    <${Field} label="System prompt"><${TextArea} ...${bind("system")} /><//>
    <${Field} label="Tools" hint=${example}><${TextArea} spellcheck=${false} ...${bind("tools")} /><//>
    <${Field} label="Output cap"><${Input} type="number" min="1" placeholder="Default" ...${bind("maxTokens")} /><//>
    <div class="stack">
      <${Field} label="Temperature"><${Input} type="number" min="0" max="2" step="0.1" placeholder="Default" ...${bind("temperature")} /><//>
      <${Checkbox} label="Stream" ...${bind("stream")} />
    </div>
  </div>`;
}

/** @param {File} file @returns {Promise<Picture>} */
function readImage(file) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve({ name: file.name, type: file.type, data: String(reader.result).split(",")[1] });
    reader.onerror = () => reject(new Error(`${file.name} could not be read.`));
    reader.readAsDataURL(file);
  });
}

/** `onSend` returns whether it took the prompt. @param {{busy: boolean, hint: Children, onSend: (text: string, images: Picture[]) => boolean, onStop: () => void}} props */
export function Composer({ busy, hint, onSend, onStop }) {
  const [text, setText] = useState("");
  const [images, setImages] = useState(/** @type {Picture[]} */ ([]));
  const picker = useRef(/** @type {HTMLInputElement | null} */ (null));
  const attach = useAction(async (/** @type {File[]} */ files) => {
    const bytes = images.reduce((sum, image) => sum + image.data.length * 0.75, 0) + files.reduce((sum, file) => sum + file.size, 0);
    if (bytes > MAX_IMAGE_BYTES) throw new Error(`The images of one prompt may have ${fmt.bytes(MAX_IMAGE_BYTES)} together. Choose smaller ones.`);
    setImages([...images, ...(await Promise.all(files.map(readImage)))]);
  });
  const submit = () => {
    if (busy || !text.trim() || !onSend(text, images)) return;
    setText("");
    setImages([]);
  };
  /** @param {KeyboardEvent} event */
  const onKeyDown = (event) => event.key === "Enter" && !event.shiftKey && !event.isComposing && submitWith(submit)(event);
  /** @param {{currentTarget: HTMLInputElement}} event */
  const onPick = ({ currentTarget: input }) => attach.run([...(input.files ?? [])]).then(() => (input.value = ""));
  return html`<${ErrorNotice} error=${attach.error} />
    <form class="playground-composer" onSubmit=${submitWith(submit)}>
      <${TextArea} class="" required rows="2" aria-label="Prompt" placeholder="Write a prompt. Enter sends it." value=${text} onValue=${setText} onKeyDown=${onKeyDown} />
      <div class="row">
        <input type="file" hidden multiple accept="image/png,image/jpeg,image/webp,image/gif" ref=${picker} onChange=${onPick} />
        <${Button} small kind="quiet" icon="plus" onClick=${() => picker.current?.click()}>Image<//>
        ${images.map(
          (image) => html`<${Button} small icon="close" aria-label="Remove ${image.name}" onClick=${() => setImages(images.filter((one) => one !== image))}><span class="clip">${image.name}</span><//>`,
        )}
        <span class="grow" /><span class="muted small clip wide-only">${hint}</span>
        ${busy ? html`<${Button} key="stop" icon="pause" onClick=${onStop}>Stop<//>` : html`<${Button} type="submit" kind="primary" icon="arrow">Send<//>`}
      </div>
    </form>`;
}
