import { call, domain as at, get } from "../api.js";
import { el, paged, say, table } from "../dom.js";
import { broken, link, named, number, urls } from "../text.js";
import { consumers } from "./consumers.js";
import { difference, history, publish } from "./history.js";
import { taking } from "./import.js";
import { product, products } from "./products.js";
import { quotas } from "./quotas.js";
import { statistics } from "./statistics.js";

// domains lists the APIs and offers an import form.
export async function domains(context) {
  const [list, sold] = await Promise.all([get("/v1/domains"), get("/v1/products")]);
  return el("div", {},
    el("h1", {}, "Domains"),
    context.may("deploy") && el("details", { class: "card", open: list.length === 0 }, el("summary", {}, el("strong", {}, "Import an API")), taking(null, context)),
    el("section", { class: "card" }, list.length === 0 ? el("p", {}, "There is no domain yet. A domain is an API behind the gateway, and comes from its Swagger or OpenAPI document.")
      : paged("a domain", list, (d) => [d.key, d.name, ...(d.publicUrls ?? [])].join(" "), (rows) => table(`${number(list.length)} ${list.length === 1 ? "domain" : "domains"}`, [
        { title: "Key", cell: (d) => el("a", { href: link(d.key) }, d.key) },
        { title: "Name", cell: (d) => named(d) || "–" },
        { title: "Public URLs", cell: (d) => (d.publicUrls?.length ? urls(d) : "–") },
        { title: "Endpoints", number: true, cell: (d) => number(d.endpoints) },
        { title: "Draft", number: true, cell: (d) => d.draftRevision },
        { title: "Live", number: true, cell: live },
      ], rows))),
    products(sold, live));
}

const live = (d) => (d.deployedRevision ? (d.deployedRevision === d.draftRevision ? d.deployedRevision : el("span", { class: "warn" }, `${d.deployedRevision}, not the draft`)) : el("span", { class: "warn" }, "not live"));

const productTabs = [
  ["", "Product", product], ["statistics", "Statistics", statistics], ["quotas", "Quotas", quotas], ["consumers", "Consumers", consumers],
  ["changes", "Draft and live", difference], ["history", "History", history], ["import", "Import", (d, context) => taking(d.key, context)],
];

const tabs = [
  ["", "Statistics", statistics], ["quotas", "Quotas", quotas], ["consumers", "Consumers", consumers], ["endpoints", "Endpoints", endpoints],
  ["changes", "Draft and live", difference], ["history", "History", history], ["import", "Import", (d, context) => taking(d.key, context)],
];

// domain shows one tab of an API or product. rest is the remainder of the URL.
export async function domain(context, key, part = "", ...rest) {
  const { may, failed, ask, part: partly } = context;
  const has = (one) => one.key === key;
  const d = (await get("/v1/domains")).find(has) ?? (await get("/v1/products")).find(has);
  if (!d) return el("div", { class: "card", role: "alert" }, el("h1", {}, "Not found"), el("p", {}, `There is no domain ${key}.`), el("a", { href: "#/domains" }, "All domains"));
  const remove = async () => {
    const typed = await ask(`Delete ${key}?`, `The ${d.apis ? "product" : "domain"} goes with its quotas, consumers and history, on all nodes.`, "Delete it", { danger: true, input: `Type ${key} to confirm` });
    if (typed === null) return;
    if (typed !== key) return say(`Nothing was deleted: that is not ${key}.`, "warn");
    try {
      await call("DELETE", `${at(key)}?confirm=${encodeURIComponent(typed)}`);
      say(`${key} is deleted.`);
      location.hash = "#/domains";
    } catch (error) {
      failed(error);
    }
  };
  const parts = d.apis ? productTabs : tabs;
  const [tab, , shown] = parts.find(([name]) => name === part) ?? parts[0];
  return el("div", {},
    el("h1", {}, named(d) ? `${d.name} (${key})` : d.name),
    el("div", { class: "row" }, el("span", {}, !d.deployedRevision ? "Nothing is live" : `Revision ${d.deployedRevision} is live`), d.deployedRevision !== d.draftRevision && el("span", { class: "warn" }, `Revision ${d.draftRevision} is a draft`), urls(d),
      d.files && el("span", {}, "From ", d.files.map((name, i) => [i > 0 && " and ", el("code", {}, broken(name))])),
      may("deploy") && d.deployedRevision !== d.draftRevision && el("button", { class: "main", onclick: () => publish(d, d.draftRevision, context) }, "Deploy the draft…"),
      may("admin") && el("button", { class: "danger last", onclick: remove }, "Delete…")),
    el("nav", { class: "tabs", "aria-label": `Parts of the ${d.apis ? "product" : "domain"}` }, parts.filter(([name]) => name !== "import" || may("deploy"))
      .map(([name, title]) => el("a", { href: link(key, name), "aria-current": name === tab && "page" }, title))),
    await partly(shown(d, context, ...rest)));
}

async function endpoints(d) {
  const document = await call("GET", at(d.key) + (d.deployedRevision ? "?deployed=true" : ""));
  const rows = [];
  for (const [path, item] of Object.entries(document.paths ?? {})) {
    for (const [method, operation] of Object.entries(item)) {
      if (["get", "put", "post", "delete", "options", "head", "patch"].includes(method)) {
        rows.push({ name: `${method.toUpperCase()} ${path}`, plugins: Object.keys(operation?.["x-toastcloud-apigw"]?.plugins ?? {}) });
      }
    }
  }
  return el("section", { class: "card" }, rows.length === 0 ? el("p", {}, "The document has no endpoint. Import one with paths.")
    : paged("an endpoint", rows, (r) => r.name, (some) => table(d.deployedRevision ? "Endpoints that are live" : "Endpoints of the draft", [
      { title: "Endpoint", cell: (r) => el("a", { href: link(d.key, "", { endpoint: r.name }) }, el("code", {}, broken(r.name))) },
      { title: "Own plugins", cell: (r) => r.plugins.join(", ") || "–" },
    ], some)));
}
