// The forms and buttons that change a customer.

import { call, domain as at, post } from "../api.js";
import { waiting } from "../changes.js";
import { el, field, put, say } from "../dom.js";
import { expiresField } from "../keys.js";
import { amount, entered, inDollars, labelsOf, link, sentence, step } from "../text.js";

export const pathOf = (key, id) => `${at(key)}/consumers/${encodeURIComponent(id)}`;

// warned appends a response's warnings to a message.
const warned = (saved) => (saved.warnings ?? []).map((w) => ` ${sentence(w.message)}`).join("");

// announce reports a change to a customer, as a warning if it has warnings or some nodes have not confirmed it.
// The risk argument says what those nodes may still do.
export function announce(text, saved, risk = "") {
  const late = waiting(saved);
  say(text + late + (late && risk && ` Until then, ${risk}.`) + warned(saved), late || saved.warnings ? "warn" : "good");
}

// planList offers the plans to choose from. It keeps a current plan that the config no longer has.
export const planList = (plans, current = "") => el("select", {}, el("option", { value: "" }, "none (default limits)"),
  [...new Set([...plans, current])].filter(Boolean).map((p) => el("option", { value: p, selected: p === current }, plans.includes(p) ? p : `${p} (not in the config)`)));

// labelChanges computes the update from the edited lines, with an empty value for each removed label.
function labelChanges(old = {}, text) {
  const labels = new Map(Object.keys(old).map((name) => [name, ""]));
  for (const line of text.split("\n").map((l) => l.trim()).filter(Boolean)) {
    const [, name, value] = line.match(/^([^=]*)=?(.*)$/);
    labels.set(name.trim().toLowerCase(), value.trim());
  }
  return Object.fromEntries([...labels].filter(([name, value]) => old[name] !== value));
}

// handler turns an action into an event handler that shows its errors.
const handler = (failed, run) => (event) => {
  event.preventDefault();
  run().catch(failed);
};

// editing shows the forms that change a customer. changed redraws the rest of the page, and returns the new status.
export function editing(first, context, changed) {
  const [details, keys] = [el("div", {}), el("div", {})];
  const draw = (status) => {
    put(details, detailsForm(status, context, async () => draw(await changed())));
    put(keys, keysForm(status, context, async () => draw(await changed())));
  };
  draw(first);
  return el("section", { class: "card editing" }, el("h2", {}, "Edit"), details, keys, first.balance && topUpForm(first, context, changed));
}

function detailsForm({ domain, consumer: c, plans, claim }, { ask, failed }, done) {
  const path = pathOf(domain, c.id);
  const inputs = {
    name: el("input", { type: "text", value: c.name, maxlength: "256" }),
    plan: planList(plans, c.plan),
    claimValue: el("input", { type: "text", value: c.claimValue ?? "", maxlength: "256", spellcheck: "false" }),
  };
  const labels = el("textarea", { class: "short", spellcheck: "false", placeholder: "organisation=acme-inc" }, labelsOf(c).join("\n"));
  const save = handler(failed, async () => {
    // Only edited fields are sent, so that a change made elsewhere since the page was loaded survives.
    const edited = Object.entries(inputs).map(([name, input]) => [name, input.value.trim()]).filter(([name, value]) => value !== (c[name] ?? "").trim());
    announce(`${c.id} was saved.`, await call("PUT", path, { body: JSON.stringify({ ...Object.fromEntries(edited), labels: labelChanges(c.labels, labels.value) }) }));
    await done();
  });
  const suspend = handler(failed, async () => {
    if (!c.suspended && !await ask(`Suspend ${c.id}?`, "Its requests will be rejected with HTTP 403 until you lift the suspension. Its keys, labels and quota usage are kept.", "Suspend it", { danger: true })) return;
    const saved = await call("PUT", path, { body: JSON.stringify({ suspended: !c.suspended }) });
    if (c.suspended) announce(`${c.id} is no longer suspended.`, saved);
    else announce(`${c.id} is suspended.`, saved, "its requests may still be accepted there");
    await done();
  });
  const remove = handler(failed, async () => {
    if (!await ask(`Delete ${c.id}?`, "Its API keys will stop working.", "Delete it", { danger: true })) return;
    announce(`${c.id} was deleted.`, await call("DELETE", path), "its API keys may still be accepted there");
    location.hash = link(domain, "consumers");
  });
  return el("form", { onsubmit: save },
    el("div", { class: "row top" }, field("Name", inputs.name), field("Plan", inputs.plan), claim && field(`Value of ${claim}`, inputs.claimValue, "identifies this customer in a JWT")),
    field("Labels", labels, "one per line, for limits keyed by label"),
    el("div", { class: "row" }, el("button", { class: "main" }, "Save"),
      el("button", { type: "button", onclick: suspend }, c.suspended ? "Lift the suspension" : "Suspend…"),
      el("button", { type: "button", class: "danger last", onclick: remove }, "Delete the customer…")));
}

function keysForm({ domain, consumer: c }, { ask, failed }, done) {
  const [expires, asked] = expiresField();
  async function issue(path, more) {
    const made = await post(pathOf(domain, c.id) + path, { ...asked(), ...more });
    if (made.pending?.length || made.warnings) announce("The key was created.", made);
    await done().catch(failed); // the key must be shown even if the page cannot be redrawn
    await reveal(made.key, ask);
  }
  const rotate = handler(failed, async () => {
    const overlap = await ask(`Rotate the keys of ${c.id}?`, "This creates a key. The old ones expire after the overlap, unless they already expire earlier.", "Rotate them", { input: "Overlap", value: "7d" });
    if (overlap !== null) await issue("/keys/rotate", { overlap: overlap.trim() });
  });
  return el("form", { onsubmit: handler(failed, () => issue("/keys")) }, expires,
    el("div", { class: "row" }, el("button", {}, "Create a key"), c.keys.length > 0 && el("button", { type: "button", onclick: rotate }, "Rotate the keys…")));
}

function topUpForm({ domain, consumer, balance }, { failed }, done) {
  const typed = el("input", { type: "number", required: true, step: step(balance) });
  const id = el("input", { type: "text", required: true, spellcheck: "false", maxlength: "128" });
  const topUp = handler(failed, async () => {
    const [units, unit] = entered(balance, typed.value);
    const b = await post(`${pathOf(domain, consumer.id)}/balance?withoutTopUps=true`, { id: id.value.trim(), amount: units, ...unit });
    say(`${b.repeated ? "This top-up was already applied. " : ""}The balance is ${amount(b, b.balance)}.`, b.repeated ? "warn" : "good");
    form.reset();
    await done();
  });
  const form = el("form", { onsubmit: topUp },
    el("div", { class: "row top" }, field(inDollars(balance) ? "Amount in dollars" : "Amount", typed, "negative to correct an error"), field("Top-up ID", id, "such as an invoice number")),
    el("button", {}, "Top up"));
  return form;
}

// keyActions returns the buttons that change one API key.
export function keyActions({ domain, consumer }, { prefix, budget }, { ask, failed }, done) {
  const path = `${pathOf(domain, consumer.id)}/keys/${encodeURIComponent(prefix)}`;
  const drop = handler(failed, async () => {
    if (!await ask(`Delete the key ${prefix}…?`, "Requests with this key will be rejected with HTTP 401.", "Delete it", { danger: true })) return;
    announce(`The key ${prefix}… was deleted.`, await call("DELETE", path), "the key may still be accepted there");
    await done();
  });
  const rebudget = handler(failed, async () => {
    const input = inDollars(budget) ? { input: "Budget in dollars", value: budget.units / 1e6 } : { input: "Budget", value: budget.units };
    const typed = await ask(`Change the budget of ${prefix}…?`, `The new total includes the ${amount(budget, budget.used)} that the key has used.`, "Change it", { ...input, type: "number", step: step(budget) });
    if (!typed) return;
    const [units, unit] = entered(budget, typed);
    announce(`The budget is ${amount(budget, units)}.`, await call("PUT", path, { body: JSON.stringify({ budget: units, ...unit }) }));
    await done();
  });
  return el("div", { class: "row" }, budget && el("button", { onclick: rebudget, "aria-label": `Change the budget of ${prefix}` }, "Budget…"),
    el("button", { class: "danger", onclick: drop, "aria-label": `Delete the key ${prefix}` }, "Delete…"));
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
