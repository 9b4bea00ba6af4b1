import { call, domain as at, get, post } from "../api.js";
import { balance } from "../balance.js";
import { waiting } from "../changes.js";
import { el, field, put, say, table } from "../dom.js";
import { expiresField, expiry } from "../keys.js";
import { actions, counts, lasts, meter, state } from "../quota.js";
import { badge, link, sentence, when } from "../text.js";
import { usage as recorded } from "./usage.js";

export const pathOf = (key, id) => `${at(key)}/consumers/${encodeURIComponent(id)}`;

// warned appends a response's warnings to a message.
const warned = (saved) => (saved.warnings ?? []).map((w) => ` ${sentence(w.message)}`).join("");

// announce reports a change to a consumer, as a warning if it has warnings or some nodes have not confirmed it.
// The risk argument says what those nodes may still do.
export function announce(text, saved, risk = "") {
  const late = waiting(saved);
  say(text + late + (late && risk && ` Until then, ${risk}.`) + warned(saved), late || saved.warnings ? "warn" : "good");
}

// readTerms reads the deployed spec's plans, and the claim that can replace an API key.
export async function readTerms(d) {
  const document = await call("GET", at(d.key) + (d.deployedRevision ? "?deployed=true" : ""));
  const plans = new Set();
  JSON.stringify(document, (name, value) => {
    if (name === "plans" && value && typeof value === "object") for (const plan of Object.keys(value)) plans.add(plan);
    return value;
  });
  return { plans: [...plans].sort(), claim: (d.apis && (document.products?.[d.key] ?? document).consumerClaim?.claim) || "", what: d.apis ? "product" : "API" };
}

export const planField = ({ plans, what }, value = "") => {
  const input = el("input", { type: "text", list: "plans", value, maxlength: "64", spellcheck: "false" });
  return [field("Plan", input, plans.length ? `available plans: ${plans.join(", ")}` : `this ${what} has no plans`), el("datalist", { id: "plans" }, plans.map((p) => el("option", { value: p }))), input];
};

// written formats labels for editing, and changed computes the update, with an empty value for each removed label.
const written = (labels) => Object.entries(labels ?? {}).sort().map(([name, value]) => `${name}=${value}`).join("\n");
function changed(old, text) {
  const labels = Object.fromEntries(Object.keys(old ?? {}).map((name) => [name, ""]));
  for (const line of text.split("\n").map((l) => l.trim()).filter(Boolean)) {
    const [, name, value] = line.match(/^([^=]*)=?(.*)$/);
    labels[name.trim().toLowerCase()] = value.trim();
  }
  return labels;
}

// consumer shows one consumer with its keys and quota usage.
export async function consumer(d, context, id) {
  const { may, failed, ask, every } = context;
  const manages = may("support");
  const [terms, view, used] = [await readTerms(d), el("div", {}), el("section", { class: "card" })];
  const act = (run) => async () => {
    try {
      await run();
    } catch (error) {
      failed(error);
    }
  };
  const [expires, asked] = expiresField();
  async function issue(path, more) {
    const made = await post(pathOf(d.key, id) + path, { ...asked(), ...more });
    if (made.pending?.length) announce("The key was created.", made);
    await draw();
    await reveal(made.key, ask);
  }
  const create = act(() => issue("/keys"));
  const rotate = act(async () => {
    const overlap = await ask(`Rotate the keys of ${id}?`, "This creates a key. The old ones expire after the overlap, unless they already expire earlier.", "Rotate them", { input: "Overlap", value: "7d" });
    if (overlap !== null) await issue("/keys/rotate", { overlap: overlap.trim() });
  });
  const drop = (prefix) => act(async () => {
    if (!await ask(`Delete the key ${prefix}…?`, "Requests with this key will be rejected with HTTP 401.", "Delete it", { danger: true })) return;
    const deleted = await call("DELETE", `${pathOf(d.key, id)}/keys/${encodeURIComponent(prefix)}`);
    announce(`The key ${prefix}… was deleted.`, deleted, "the key may still be accepted there");
    await draw();
  });
  const remove = act(async () => {
    if (!await ask(`Delete ${id}?`, "Its API keys will stop working.", "Delete it", { danger: true })) return;
    const deleted = await call("DELETE", pathOf(d.key, id));
    announce(`${id} was deleted.`, deleted, "its API keys may still be accepted there");
    location.hash = link(d.key, "consumers");
  });
  const suspend = (suspended) => act(async () => {
    if (suspended && !await ask(`Suspend ${id}?`, "Its requests will be rejected with HTTP 403 until you lift the suspension. Its keys, labels and quota usage are kept.", "Suspend it", { danger: true })) return;
    const saved = await call("PUT", pathOf(d.key, id), { body: JSON.stringify({ suspended }) });
    if (suspended) announce(`${id} is suspended.`, saved, "its requests may still be accepted there");
    else announce(`${id} is no longer suspended.`, saved);
    await draw();
  });
  async function draw() {
    const c = await get(pathOf(d.key, id));
    const name = el("input", { type: "text", value: c.name, maxlength: "256" });
    const labels = el("textarea", { class: "short", spellcheck: "false", placeholder: "organisation=acme-inc" }, written(c.labels));
    const claim = el("input", { type: "text", value: c.claimValue ?? "", maxlength: "256", spellcheck: "false" });
    const [planned, known, plan] = planField(terms, c.plan);
    const form = el("form", {}, el("div", { class: "row top" }, field("Name", name), planned, known, terms.claim && field(`Value of ${terms.claim}`, claim, "identifies this consumer in a JWT")),
      field("Labels", labels, "one per line, for limits keyed by label"),
      el("div", { class: "row" }, el("button", { class: "main" }, "Save"),
        c.suspended ? el("button", { type: "button", onclick: suspend(false) }, "Lift the suspension") : el("button", { type: "button", onclick: suspend(true) }, "Suspend…"),
        el("button", { type: "button", class: "danger last", onclick: remove }, "Delete the consumer…")));
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      act(async () => {
        const body = { name: name.value, plan: plan.value, labels: changed(c.labels, labels.value), ...(terms.claim ? { claimValue: claim.value.trim() } : {}) };
        const saved = await call("PUT", pathOf(d.key, id), { body: JSON.stringify(body) });
        announce(`${id} was saved.`, saved);
        await draw();
      })();
    });
    put(view, el("section", { class: "card" }, el("h2", {}, "Consumer ", id, " ", c.suspended && badge("bad", "suspended")), manages ? form : el("p", {}, `Name: ${c.name || "–"}, plan: ${c.plan || "–"}, labels: ${written(c.labels).replaceAll("\n", ", ") || "–"}`)),
      el("section", { class: "card" }, c.keys.length === 0 ? el("p", {}, "This consumer has no API keys yet.") : table("API keys", [
        { title: "Prefix", cell: (k) => el("code", {}, k.prefix) }, { title: "Created", cell: (k) => when(k.createdAt) }, { title: "Expires", cell: expiry },
        ...(manages ? [{ title: "Actions", cell: (k) => el("div", { class: "row" }, el("button", { class: "danger", onclick: drop(k.prefix), "aria-label": `Delete the key ${k.prefix}` }, "Delete…")) }] : []),
      ], c.keys), manages && [expires, el("div", { class: "row" }, el("button", { onclick: create }, "Create a key"), c.keys.length > 0 && el("button", { onclick: rotate }, "Rotate the keys…"))],
      el("p", {}, el("a", { href: `#/explain?${new URLSearchParams({ consumer: d.apis ? `${d.key}/${id}` : id })}` }, "Explain a request of this consumer"))), used);
  }
  async function usage() {
    const { conditions } = await get(`${at(d.key)}/quota?caller=${encodeURIComponent(id)}`);
    const own = conditions.filter((c) => c.caller && (c.by === "consumer" || c.by?.startsWith("label:")));
    put(used, own.length === 0 ? el("p", {}, `This ${d.apis ? "product" : "API"} has no per-consumer limits (such as `, el("code", {}, "100/m by consumer"), ").") : table(`Quotas for ${id}`, [
      { title: "Applies to", cell: (c) => [counts(c), c.by !== "consumer" && el("div", { class: "small" }, `shared by all consumers with ${c.by.slice(6)}=${c.caller}`)] }, { title: "Window", cell: lasts }, { title: "Used", cell: meter }, { title: "State", cell: state }, { title: "Resets", cell: (c) => when(c.windowEndsAt) },
      ...(manages ? [{ title: "Actions", cell: (c) => actions(d.key, c, context, usage) }] : []),
    ], own));
  }
  await Promise.all([draw(), usage()]);
  every(2, async () => { if (!document.querySelector("dialog[open]")) await usage(); });
  return el("div", {}, view, d.apis ? await balance(pathOf(d.key, id), context) : "", await recorded(d.key, id));
}

// reveal shows a new key, which cannot be retrieved again.
async function reveal(key, ask) {
  const shown = el("textarea", { readonly: true, class: "key", rows: 1, onfocus: (event) => event.target.select() }, key);
  const copied = el("span", { role: "status" });
  const copy = async () => {
    shown.select();
    // Without HTTPS, only the legacy clipboard API is available.
    const done = await (navigator.clipboard?.writeText(key) ?? Promise.reject()).then(() => true, () => document.execCommand("copy"));
    copied.textContent = done ? "Copied." : "Press Ctrl+C to copy it.";
  };
  await ask("New API key", "Copy it now. It cannot be shown again, because the cluster stores only its hash.", "", {
    cancel: "Close", more: el("div", {}, field("API key", shown), el("div", { class: "row" }, el("button", { type: "button", class: "main", onclick: copy }, "Copy"), copied)),
  });
}
