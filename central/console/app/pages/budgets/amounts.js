// Amounts, windows and forecasts of budgets. An amount in `usd` counts nano-dollars.
import { fmt } from "../../lib.js";

export const UNITS = [
  { value: "usd", label: "US dollars" },
  { value: "tokens", label: "Tokens" },
  { value: "input_tokens", label: "Input tokens" },
  { value: "output_tokens", label: "Output tokens" },
  { value: "requests", label: "Requests" },
];

export const WINDOWS = [
  { value: "month", label: "Each month" },
  { value: "week", label: "Each week" },
  { value: "day", label: "Each day" },
  { value: "hour", label: "Each hour" },
  { value: "total", label: "Never" },
];

/** The share of its limit from which a budget is shown as nearly spent. */
const NEARLY_SPENT = 0.9;
/** The period of the recent rate, the time between readings, and the time before a budget is said to last. */
const [RECENT_MS, READING_MS, SETTLED_MS] = [300_000, 4000, 30_000];
/** A recent rate is projected for at most this many times the period that it was seen, so that one burst forecasts no month. */
const MAX_PROJECTION = 60;
/** The same bound for the rate of the last minute, which central reports for keys that spend fast. */
const MAX_MINUTES_AHEAD = 24 * 60;
const NANO = 1_000_000_000n;

/** @param {string} unit */
export const unitName = (unit) => (unit === "usd" ? "US dollars" : unit.replace("_", " "));

/** An amount without the name of its unit. @param {Money | null | undefined} value @param {string | null | undefined} unit */
export const figure = (value, unit) => (unit === "usd" ? fmt.money(value) : fmt.count(value));

/** @param {Money} value @param {string | null | undefined} unit */
export const amount = (value, unit) => (!unit || unit === "usd" ? figure(value, unit) : fmt.plural(value, unitName(unit).slice(0, -1)));

/** The attributes of a field for an amount. @param {string} unit */
export function amountInput(unit) {
  if (unit === "usd") return { inputmode: "decimal", pattern: "\\d+(\\.\\d{1,9})?", title: "Dollars, such as 25 or 0.50" };
  return { inputmode: "numeric", pattern: "\\d+", title: "A whole number" };
}

/** The exact amount in text that `amountInput` accepts. @param {string} text @param {string} unit */
export function parseAmount(text, unit) {
  const [whole, fraction = ""] = text.split(".");
  return unit === "usd" ? BigInt(whole) * NANO + BigInt(fraction.padEnd(9, "0")) : BigInt(whole);
}

/** The inverse of `parseAmount`. @param {Money} value @param {string} unit */
export function writeAmount(value, unit) {
  if (unit !== "usd") return String(value);
  const fraction = String(BigInt(value) % NANO).padStart(9, "0").replace(/0+$/, "");
  return `${BigInt(value) / NANO}${fraction && `.${fraction}`}`;
}

/** "per month", "in total" or "per rolling 24 h". @param {Api.Window} window */
export function windowName(window) {
  if (typeof window === "object") return `per rolling ${fmt.duration(Number(window.rolling.seconds) * 1000)}`;
  return window === "total" ? "in total" : `per ${window}`;
}

/** Whether each end user has the whole limit, so that the other amounts are sums over users. @param {Api.BudgetAccount} account */
export const isPerUser = (account) => account.scope.startsWith("each user");

/** The limits of all of a budget's accounts together. @param {Api.BudgetAccount} account */
export const capacity = (account) => BigInt(isPerUser(account) ? (account.total_limit ?? 0) : account.limit);

/** The spending that counts against the limit. The `spent` of a rolling budget includes what it has refilled. @param {Api.BudgetAccount} account */
export const counted = (account) => (typeof account.window === "object" && account.unspent != null ? capacity(account) - BigInt(account.unspent) : BigInt(account.spent));

/** The spending that the console has seen of each budget's window, oldest first. @type {Map<string, {at: number, account: Api.BudgetAccount}[]>} */
const readings = new Map();

/** The rate of spending per millisecond since the oldest recent reading, and that reading's age. @param {Api.BudgetAccount} account @param {number} now */
function recentRate(account, now) {
  const recent = (readings.get(account.budget) ?? []).filter((one) => now - one.at < RECENT_MS && one.account.since === account.since);
  if (!recent.some((one) => counted(one.account) === counted(account) && now - one.at < READING_MS)) recent.push({ at: now, account });
  readings.set(account.budget, recent);
  const span = now - recent[0].at;
  return { span, rate: span < READING_MS ? 0 : Number(counted(account) - counted(recent[0].account)) / span };
}

/**
 * Whether a budget lasts until its reset. `perMs` is its rate of spending; by default the average since its window began. A higher recent rate takes precedence.
 * @param {Api.BudgetAccount} account @param {number} now @param {number} [perMs] @returns {{tone: Tone, text: string}}
 */
export function outlook(account, now, perMs) {
  if (isPerUser(account)) return { tone: "idle", text: fmt.plural(account.accounts, "user") };
  const [limit, spent, since] = [account.limit, counted(account), account.since].map(Number);
  const recent = recentRate(account, now);
  if (spent >= limit) return { tone: "bad", text: account.soft ? "Over its limit" : "Exhausted" };
  if (spent === 0) return { tone: "idle", text: "Unused" };
  const rate = perMs ?? (since > 0 && now > since ? spent / (now - since) : 0);
  const [onAverage, lately] = [rate, recent.rate].map((one) => (one > 0 ? (limit - spent) / one : Infinity));
  const minutesLeft = (limit - spent) / Number(account.spend_per_min ?? 0);
  const end = now + Math.min(onAverage, minutesLeft <= MAX_MINUTES_AHEAD ? minutesLeft * 60_000 : Infinity, lately <= recent.span * MAX_PROJECTION ? lately : Infinity);
  const isLow = spent >= limit * NEARLY_SPENT;
  if (end < Number(account.until ?? Infinity)) {
    return { tone: isLow || account.until ? "warn" : "ok", text: `Runs out ${end - now < 60_000 ? "within a minute" : fmt.ago(end, now)}` };
  }
  if (isLow) return { tone: "warn", text: "Nearly spent" };
  const lasts = recent.span >= SETTLED_MS && account.until && now + lately >= account.until;
  return { tone: "ok", text: lasts ? "Lasts until reset" : `${fmt.percent(1 - spent / limit)} left` };
}
