// Short confirmations at the bottom of the screen.
import { html, signal, useLayoutEffect, useRef } from "../vendor.js";
import { Icon } from "./icon.js";

const current = signal(/** @type {{text: string, tone: Tone} | null} */ (null));
let timer = 0;

/** @param {string} text @param {Tone} [tone] */
export function toast(text, tone = "ok") {
  current.value = { text, tone };
  clearTimeout(timer);
  timer = setTimeout(() => (current.value = null), 5000);
}

export function Toasts() {
  const ref = useRef(/** @type {HTMLElement | null} */ (null));
  const shown = current.value;
  // A popover that is shown again moves above any open dialog.
  useLayoutEffect(() => {
    ref.current?.togglePopover(false);
    ref.current?.togglePopover(true);
  }, [shown]);
  return html`<div class="toasts" role="status" popover="manual" ref=${ref}>
    ${shown && html`<div class="toast"><${Icon} name=${shown.tone} /><span>${shown.text}</span></div>`}
  </div>`;
}
