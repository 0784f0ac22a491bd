// Starts the console.
import { html, render } from "./vendor.js";
import { App } from "./frame/app.js";
import { listenForShortcuts } from "./frame/shortcuts.js";
import { startSession } from "./frame/sign-in.js";

startSession();
listenForShortcuts();
render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("app")));
