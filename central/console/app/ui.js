// The components that pages share.
export * from "./ui/button.js";
export * from "./ui/change.js";
export * from "./ui/chart.js";
export * from "./ui/dialog.js";
export * from "./ui/feedback.js";
export * from "./ui/filters.js";
export * from "./ui/form.js";
export * from "./ui/icon.js";
export * from "./ui/layout.js";
export * from "./ui/table.js";
export * from "./ui/verbatim.js";
