// Line icons on a grid of 16 pixels.
import { html } from "../vendor.js";

const RING = "M14.25 8a6.25 6.25 0 1 1-12.5 0 6.25 6.25 0 0 1 12.5 0";

/** @type {Record<string, string>} */
const PATHS = {
  mesh: `${RING}M1.75 8h12.5M8 1.75c-3.4 3.4-3.4 9.1 0 12.5M8 1.75c3.4 3.4 3.4 9.1 0 12.5`,
  requests: "M2 3.5h6M5 6.5h7M7 9.5h7M10 12.5h4",
  spend: "M2 14h12M4 11.5V8M8 11.5V2.5M12 11.5V5.5",
  budgets: "M2.3 12.5a6.5 6.5 0 1 1 11.4 0M8 9.5l2.8-3.5",
  tenants: "M8.5 5.25a2.5 2.5 0 1 1-5 0 2.5 2.5 0 0 1 5 0M1.5 13.5a4.5 3.7 0 0 1 9 0M11 3a2.5 2.5 0 0 1 0 4.5M12.5 10.3c1.2.6 2 1.7 2 3.2",
  models: "M8 1.75l5.5 3v6.5l-5.5 3-5.5-3v-6.5zM2.5 4.75l5.5 3 5.5-3M8 7.75v6.5",
  playground: "M2 3h12v8H7.5l-3 2.75V11H2zM5 6h6M5 8.25h3.5",
  routes: "M1.5 8h3.5c3 0 2.5-4 5.5-4H14M5 8c3 0 2.5 4 5.5 4H14M12.25 2l2 2-2 2M12.25 10l2 2-2 2",
  regions: "M8 14.25S3.25 10.25 3.25 6.5a4.75 4.75 0 0 1 9.5 0c0 3.75-4.75 7.75-4.75 7.75M9.5 6.5a1.5 1.5 0 1 1-3 0 1.5 1.5 0 0 1 3 0",
  changes: "M2 8a6 6 0 1 0 1.8-4.3L2 5.5M2 2.25V5.5h3.25M8 5v3.25l2.25 1.25",
  overview: "M2.5 2.5h4.5v4.5H2.5zM9.5 2.5h4v4.5h-4zM2.5 9.5h4.5v4H2.5zM9.5 9.5h4v4h-4z",
  key: "M8 10.5a3 3 0 1 1-6 0 3 3 0 0 1 6 0M7.2 8.3L13 2.5M11 4.5l2.25 2.25",
  provider: "M4.5 12.5a3 3 0 0 1-.4-5.97 4 4 0 0 1 7.8 0 3 3 0 0 1-.4 5.97z",
  search: "M11.5 7a4.5 4.5 0 1 1-9 0 4.5 4.5 0 0 1 9 0M10.4 10.4L14 14",
  plus: "M8 3v10M3 8h10",
  close: "M4 4l8 8M12 4l-8 8",
  check: "M3 8.5l3.25 3.25L13 4.75",
  copy: "M5.5 5.5h8v8h-8zM3 10.5h-.5v-8h8V3",
  terminal: "M3 4.5L6.5 8 3 11.5M8.5 12H13",
  download: "M8 2v8M4.75 7L8 10.25 11.25 7M2.5 13.5h11",
  edit: "M2.5 13.5l.75-3.25L11 2.5 13.5 5l-7.75 7.75z",
  trash: "M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.6 9h6.8l.6-9",
  refresh: "M14 8a6 6 0 1 1-1.8-4.3L14 5.5M14 2.25V5.5h-3.25",
  play: "M4.5 2.75v10.5L13 8z",
  pause: "M5.5 3v10M10.5 3v10",
  left: "M10 3.5L5.5 8l4.5 4.5",
  right: "M6 3.5L10.5 8 6 12.5",
  down: "M3.5 6L8 10.5 12.5 6",
  up: "M3.5 10L8 5.5 12.5 10",
  arrow: "M2.5 8h11M9.5 4l4 4-4 4",
  menu: "M2.5 4h11M2.5 8h11M2.5 12h11",
  lock: "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
  clock: `${RING}M8 4.5V8l2.25 1.5`,
  info: `${RING}M8 7.5V11M8 5v.01`,
  ok: `${RING}M5.25 8.25L7.25 10l3.5-3.75`,
  warn: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.01",
  bad: `${RING}M5.75 5.75l4.5 4.5M10.25 5.75l-4.5 4.5`,
  idle: `${RING}M5.5 8h5`,
  sun: "M10.75 8a2.75 2.75 0 1 1-5.5 0 2.75 2.75 0 0 1 5.5 0M8 1.5v1M8 13.5v1M1.5 8h1M13.5 8h1M3.4 3.4l.7.7M11.9 11.9l.7.7M3.4 12.6l.7-.7M11.9 4.1l.7-.7",
  moon: "M13.5 9.5a5.75 5.75 0 1 1-7-7 5 5 0 0 0 7 7",
  leave: "M6 2.5H2.5v11H6M6.5 8H14M11 5l3 3-3 3",
};

/** @param {{name: string, size?: number}} props */
export function Icon({ name, size = 16 }) {
  return html`<svg class="icon" width=${size} height=${size} viewBox="0 0 16 16" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
}
