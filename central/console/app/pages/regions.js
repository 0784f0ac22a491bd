// The Regions page: sites and their orders, placement, central's members, certificates and backups.
import { html } from "../vendor.js";
import { go, loadStyles, route } from "../lib.js";
import { Page, Tabs } from "../ui.js";
import { Backups, Nodes } from "./regions/nodes.js";
import { Placement } from "./regions/placement.js";
import { Sites } from "./regions/sites.js";

await loadStyles("pages/regions.css");

const TABS = [
  { value: "sites", label: "Traffic", view: Sites },
  { value: "placement", label: "Placement", view: Placement },
  { value: "nodes", label: "Nodes", view: Nodes },
  { value: "backups", label: "Backups", view: Backups },
];

export default function Regions() {
  const { value, view } = TABS.find((tab) => tab.value === route.value.query.tab) ?? TABS[0];
  return html`<${Page} title="Regions" subtitle="Traffic, replica placement, nodes and backups">
    <${Tabs} label="View" value=${value} options=${TABS} onValue=${(/** @type {string} */ tab) => go("regions", { tab })} />
    <${view} />
  <//>`;
}
