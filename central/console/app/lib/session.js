// Who is signed in, what they may do, and their theme.
import { computed, effect, signal } from "../vendor.js";

/** Null while nobody is signed in. */
export const me = signal(/** @type {Api.MeResponse | null} */ (null));
/** Why the mesh accepts no changes now; "" while it does. */
export const readOnlyReason = signal("");

/** Whether the user has a permission in at least one scope. The server decides; this only shapes the pages. @param {string} permission */
export const can = (permission) => me.value?.permissions.includes(permission) ?? false;
/** Whether the user has a role in the whole mesh. */
export const isOperator = () => can("read_mesh");
/** Whether the user signed in with a caller's key. */
export const isKeyHolder = () => me.value?.method === "key";
/** The tenants in which the user has a role. */
export const ownTenants = () => [...new Set(me.value?.roles.flatMap((role) => role.tenant ?? []))];

/** Why an action is unavailable; "" if it is available. @param {string} permission */
export function whyDisabled(permission) {
  if (!can(permission)) return `Your role lacks the permission ${permission}.`;
  return permission.startsWith("read_") ? "" : readOnlyReason.value;
}

const THEME_KEY = "portolan-theme";
const systemDark = matchMedia("(prefers-color-scheme: dark)");
const systemTheme = signal(systemDark.matches ? "dark" : "light");
systemDark.addEventListener("change", () => (systemTheme.value = systemDark.matches ? "dark" : "light"));
const chosenTheme = signal(localStorage.getItem(THEME_KEY));

/** "light" or "dark". */
export const theme = computed(() => chosenTheme.value ?? systemTheme.value);
effect(() => void (document.documentElement.dataset.theme = theme.value));

/** Switches to the other theme. Choosing the system's theme follows the system again. */
export function toggleTheme() {
  const other = theme.value === "dark" ? "light" : "dark";
  chosenTheme.value = other === systemTheme.value ? null : other;
  if (chosenTheme.value) localStorage.setItem(THEME_KEY, other);
  else localStorage.removeItem(THEME_KEY);
}
