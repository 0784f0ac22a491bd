// The keyboard shortcuts of every page: Ctrl-K, "/", "j" and "k".
import { can, me } from "../lib.js";
import { paletteOpen } from "./palette.js";

/** Focuses the next or previous row. While a drawer is open, it follows the focus. @param {1 | -1} step */
function moveRow(step) {
  const links = /** @type {HTMLElement[]} */ ([...document.querySelectorAll(".row-link:not(.drawer *)")]);
  const focused = links.findIndex((link) => link.closest("tr")?.contains(document.activeElement));
  const current = focused >= 0 ? focused : links.findIndex((link) => link.hasAttribute("aria-current"));
  const next = links[current < 0 ? 0 : current + step];
  next?.focus();
  if (document.querySelector(".drawer")) next?.click();
}

function openPalette() {
  paletteOpen.value = can("read_config");
}

export function listenForShortcuts() {
  addEventListener("keydown", (event) => {
    if (!me.value || event.defaultPrevented || event.altKey || document.querySelector("dialog:modal")) return;
    if (event.ctrlKey || event.metaKey) {
      if (event.key !== "k") return;
      openPalette();
    } else if (/** @type {HTMLElement} */ (event.target).closest("input, textarea, select")) {
      return;
    } else if (event.key === "/") {
      const search = /** @type {HTMLElement | null} */ (document.querySelector("[data-search]"));
      if (search) search.focus();
      else openPalette();
    } else if (event.key === "j" || event.key === "k") {
      moveRow(event.key === "j" ? 1 : -1);
    } else {
      return;
    }
    event.preventDefault();
  });
}
