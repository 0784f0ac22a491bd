// The pages, in the order of the navigation. Each is the default export of pages/NAME.js, loaded when it is first opened.
import { can, isKeyHolder, isOperator, me } from "./lib.js";

/** @param {string} permission */
const permits = (permission) => () => can(permission) && !isKeyHolder();

/** The icon is that of `name` by default. @type {{name: string, title: string, group: string, icon?: string, visible: () => boolean}[]} */
const PAGES = [
  { name: "mesh", title: "Overview", icon: "overview", group: "", visible: isOperator },
  { name: "overview", title: "Overview", group: "", visible: () => isKeyHolder() || (can("read_usage") && !isOperator()) },
  { name: "problems", title: "Problems", icon: "warn", group: "", visible: permits("read_usage") },
  { name: "requests", title: "Requests", group: "", visible: permits("read_usage") },
  { name: "spend", title: "Spend", group: "", visible: permits("read_usage") },
  { name: "playground", title: "Playground", group: "", visible: permits("change_config") },
  { name: "tenants", title: "Tenants", group: "Access", visible: permits("read_config") },
  { name: "keys", title: "Keys", icon: "key", group: "Access", visible: permits("read_config") },
  { name: "personal", title: "My keys", icon: "key", group: "Access", visible: () => !!me.value?.personal_tenants?.length },
  { name: "budgets", title: "Budgets", group: "Access", visible: permits("read_usage") },
  { name: "models", title: "Models", group: "Gateway", visible: permits("read_config") },
  { name: "routes", title: "Routes", group: "Gateway", visible: isOperator },
  { name: "guardrails", title: "Guardrails", group: "Gateway", visible: () => isOperator() || can("read_content") },
  { name: "mcp", title: "MCP", group: "Gateway", visible: isOperator },
  { name: "cache", title: "Cache", group: "Gateway", visible: isOperator },
  { name: "regions", title: "Regions", group: "Operate", visible: isOperator },
  { name: "changes", title: "Changes", group: "Operate", visible: () => isOperator() || can("read_audit") },
  { name: "settings", title: "Settings", group: "Operate", visible: isOperator },
];

/** The pages of the signed-in user. The first is their home. */
export const visiblePages = () => PAGES.filter((page) => page.visible());
