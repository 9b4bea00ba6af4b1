import { call, domain as at, get } from "../api.js";
import { el, paged, say, table } from "../dom.js";
import { broken, link, named, number, sentence, urls } from "../text.js";
import { consumers } from "./consumers.js";
import { difference, history, publish } from "./history.js";
import { taking } from "./import.js";
import { quotas } from "./quotas.js";
import { statistics } from "./statistics.js";
import { summary } from "./summary.js";

// domains lists the APIs and offers an import form.
export async function domains(context) {
  const [list, sold] = await Promise.all([get("/v1/domains"), get("/v1/products")]);
  return el("div", {},
    el("h1", {}, "APIs"),
    context.may("deploy") && el("details", { class: "card", open: list.length === 0 }, el("summary", {}, el("strong", {}, "Import an API")), taking(null, context)),
    el("section", { class: "card" }, list.length === 0 ? el("p", {}, "There are no APIs yet. Import a tollgate.yaml file or an OpenAPI document to add one.")
      : paged("an API", list, (d) => [d.key, d.name, ...(d.publicUrls ?? [])].join(" "), (rows) => table(`${number(list.length)} ${list.length === 1 ? "API" : "APIs"}`, [
        { title: "Name", cell: (d) => el("a", { href: link(d.key) }, d.key) },
        { title: "Title", cell: (d) => named(d) || "–" },
        { title: "Public URLs", cell: (d) => (d.publicUrls?.length ? urls(d) : "–") },
        { title: "Routes", number: true, cell: (d) => number(d.endpoints) },
        { title: "Draft", number: true, cell: (d) => d.draftRevision },
        { title: "Live", number: true, cell: live },
      ], rows))),
    products(sold));
}

const live = (d) => (d.deployedRevision ? (d.deployedRevision === d.draftRevision ? d.deployedRevision : el("span", { class: "warn" }, `${d.deployedRevision}, draft pending`)) : el("span", { class: "warn" }, "not live"));

// products lists the products, if any.
const products = (list) => list.length > 0 && el("section", { class: "card" },
  paged("a product", list, (p) => [p.key, p.name, ...p.apis].join(" "), (rows) => table(`${number(list.length)} ${list.length === 1 ? "product" : "products"} (groups of APIs that share consumers and quotas)`, [
    { title: "Name", cell: (p) => el("a", { href: link(p.key) }, p.key) },
    { title: "Title", cell: (p) => named(p) || "–" },
    { title: "APIs", cell: (p) => p.apis.join(", ") },
    { title: "Draft", number: true, cell: (p) => p.draftRevision },
    { title: "Live", number: true, cell: live },
  ], rows)));

const tabs = [
  ["", "Summary", summary], ["statistics", "Statistics", statistics], ["quotas", "Quotas", quotas], ["consumers", "Consumers", consumers], ["endpoints", "Routes", endpoints],
  ["changes", "Draft and live", difference], ["history", "History", history], ["import", "Import", (d, context) => taking(d.key, context)],
];

// domain shows one tab of an API or product.
export async function domain(context, key, part = "") {
  const { may, failed, ask, part: partly } = context;
  const has = (one) => one.key === key;
  const d = (await get("/v1/domains")).find(has) ?? (await get("/v1/products")).find(has);
  if (!d) return el("div", { class: "card", role: "alert" }, el("h1", {}, "Not found"), el("p", {}, `There is no API named ${key}.`), el("a", { href: "#/domains" }, "All APIs"));
  const remove = async () => {
    const { warnings } = await call("DELETE", `${at(key)}?dryRun=true`).catch(() => ({})); // the deletion reports any error
    const more = warnings && el("div", {}, warnings.map((w) => el("p", { class: "warn" }, sentence(w.message))));
    const typed = await ask(`Delete ${key}?`, `The ${d.apis ? "product" : "API"} will be deleted from all nodes, along with its quotas, consumers and history.`, "Delete it", { danger: true, more, input: `Type ${key} to confirm` });
    if (typed === null) return;
    if (typed !== key) return say(`Nothing was deleted, because the name did not match ${key}.`, "warn");
    try {
      await call("DELETE", `${at(key)}?confirm=${encodeURIComponent(typed)}`);
      say(`${key} was deleted.`);
      location.hash = "#/domains";
    } catch (error) {
      failed(error);
    }
  };
  const parts = tabs.filter(([name]) => (name !== "import" || may("deploy")) && (name !== "endpoints" || !d.apis));
  const [tab, , shown] = parts.find(([name]) => name === part) ?? parts[0];
  return el("div", {},
    el("h1", {}, named(d) ? `${d.name} (${key})` : d.name),
    el("div", { class: "row" }, el("span", {}, !d.deployedRevision ? "Nothing is live" : `Revision ${d.deployedRevision} is live`), d.deployedRevision !== d.draftRevision && el("span", { class: "warn" }, `Revision ${d.draftRevision} is a draft`), urls(d),
      d.files && el("span", {}, "From ", d.files.map((name, i) => [i > 0 && " and ", el("code", {}, broken(name))])),
      may("deploy") && d.deployedRevision !== d.draftRevision && el("button", { class: "main", onclick: () => publish(d, d.draftRevision, context) }, "Deploy the draft…"),
      may("admin") && el("button", { class: "danger last", onclick: remove }, "Delete…")),
    el("nav", { class: "tabs", "aria-label": `${d.apis ? "Product" : "API"} sections` }, parts
      .map(([name, title]) => el("a", { href: link(key, name), "aria-current": name === tab && "page" }, title))),
    await partly(shown(d, context)));
}

// operations lists the operations of an OpenAPI document, each with the names of its TOAST plugins.
const operations = (document) => Object.entries(document?.paths ?? {}).flatMap(([path, item]) => Object.entries(item ?? {})
  .filter(([method]) => ["get", "put", "post", "delete", "options", "head", "patch"].includes(method))
  .map(([method, operation]) => ({ name: `${method.toUpperCase()} ${path}`, own: Object.keys(operation?.["x-toastcloud-apigw"]?.plugins ?? {}), counted: true })));

// routes lists the routes of a native API, followed by whatever else it serves. Statistics are kept per operation
// if there is an OpenAPI document, and per route otherwise.
function routes(api) {
  const served = api.openapi ? operations(api.openapi) : [{ name: "/**", own: [], counted: true }];
  const names = new Set(served.map((r) => r.name));
  const declared = Object.entries(api.routes ?? {}).map(([name, route]) => ({
    name,
    own: Object.entries(route ?? {}).map(([key, value]) => (typeof value === "object" ? key : `${key}: ${value}`)),
    counted: !api.openapi || names.has(name) || route?.serve === true,
  }));
  return [...declared, ...served.filter((r) => !Object.hasOwn(api.routes ?? {}, r.name))];
}

async function endpoints(d) {
  const document = await call("GET", at(d.key) + (d.deployedRevision ? "?deployed=true" : ""));
  const native = !document.openapi && !document.swagger && document.apis?.[d.key];
  const rows = native ? routes(native) : operations(document);
  return el("section", { class: "card" }, rows.length === 0 ? el("p", {}, "This API has no routes. Import a document that defines some paths.")
    : paged("a route", rows, (r) => r.name, (some) => table(d.deployedRevision ? "Live routes" : "Draft routes", [
      { title: "Route", cell: (r) => (r.counted ? el("a", { href: link(d.key, "statistics", { endpoint: r.name }) }, el("code", {}, broken(r.name))) : el("code", {}, broken(r.name))) },
      { title: native ? "Route settings" : "Route plugins", cell: (r) => r.own.join(", ") || "–" },
    ], some)));
}
