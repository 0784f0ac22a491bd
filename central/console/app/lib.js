// Everything that pages use besides components.
export * from "./lib/api.js";
export * from "./lib/changes.js";
export * as fmt from "./lib/format.js";
export * from "./lib/hooks.js";
export * from "./lib/live.js";
export * from "./lib/router.js";
export * from "./lib/session.js";
export * from "./lib/text.js";
