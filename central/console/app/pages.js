// The pages, in the order of the navigation. Each is the default export of pages/NAME.js, loaded when it is first opened.
import { can, isKeyHolder, isOperator } from "./lib.js";

/** @param {string} permission */
const permits = (permission) => () => can(permission) && !isKeyHolder();

/** `name` is also the page's icon. @type {{name: string, title: string, group: string, visible: () => boolean}[]} */
const PAGES = [
  { name: "mesh", title: "Mesh", group: "Monitor", visible: isOperator },
  { name: "overview", title: "Overview", group: "Monitor", visible: () => isKeyHolder() || (can("read_usage") && !isOperator()) },
  { name: "requests", title: "Requests", group: "Monitor", visible: permits("read_usage") },
  { name: "spend", title: "Spend", group: "Monitor", visible: permits("read_usage") },
  { name: "budgets", title: "Budgets", group: "Monitor", visible: permits("read_usage") },
  { name: "tenants", title: "Tenants", group: "Configure", visible: permits("read_config") },
  { name: "models", title: "Models", group: "Configure", visible: permits("read_config") },
  { name: "routes", title: "Routes", group: "Configure", visible: isOperator },
  { name: "cache", title: "Cache", group: "Configure", visible: isOperator },
  { name: "guardrails", title: "Guardrails", group: "Configure", visible: () => isOperator() || can("read_content") },
  { name: "mcp", title: "MCP", group: "Configure", visible: isOperator },
  { name: "playground", title: "Playground", group: "Configure", visible: permits("change_config") },
  { name: "regions", title: "Regions", group: "Operate", visible: isOperator },
  { name: "changes", title: "Changes", group: "Operate", visible: () => isOperator() || can("read_audit") },
];

/** The pages of the signed-in user. The first is their home. */
export const visiblePages = () => PAGES.filter((page) => page.visible());
