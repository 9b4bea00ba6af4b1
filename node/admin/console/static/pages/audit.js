import { get } from "../api.js";
import { el, paged, table } from "../dom.js";
import { amount, link, when } from "../text.js";

// words maps actions to readable labels.
const words = {
  import: "saved a draft", deploy: "deployed the draft", rollback: "rolled back", delete: "deleted the API",
  "consumer.put": "saved a consumer", "consumer.delete": "deleted a consumer", "consumer.import": "imported consumers", "consumer.move": "moved the consumers to a product", "key.create": "created an API key", "key.rotate": "rotated the API keys", "key.delete": "deleted an API key",
  "quota.reset": "reset a quota", "quota.adjust": "adjusted a quota", "member.join": "added a node", "member.leave": "removed a node",
  "quota.set": "set an individual limit", "quota.unset": "removed an individual limit", "key.put": "changed an API key",
  "quota.refund": "refunded lost units, raising what is left",
  "balance.add": "changed a balance", "balance.refund": "refunded lost units, raising a balance",
  "secret.put": "stored a secret", "secret.delete": "deleted a secret",
  "member.transfer": "transferred leadership", backup: "made a backup", restore: "restored a backup",
};

// described says what an entry did, with the values that it changed. withKey adds the API key that it was about.
export function described(a, withKey = false) {
  const value = (text) => (text === "" || text === null || text === undefined ? el("span", { class: "soft" }, "(none)") : el("code", {}, String(text)));
  return [(words[a.action] ?? a.action) + (a.amount ? ` by ${a.amount > 0 ? "+" : ""}${amount(a, a.amount)}` : ""), withKey && a.key && [" ", el("code", {}, a.key)],
    a.topUpId && el("div", { class: "small" }, "top-up ", value(a.topUpId)), a.detail && el("div", { class: "small" }, a.detail),
    (a.changes ?? []).map((c) => el("div", { class: "small" }, `${c.field}: `, value(c.old), " → ", value(c.new)))];
}

// audit lists who changed what.
export async function audit() {
  const list = await get("/v1/audit?limit=1000");
  const about = (a) => (!a.domain ? "–" : a.action.startsWith("secret.") ? el("a", { href: "#/secrets" }, a.domain) : a.action.startsWith("member.") ? el("a", { href: "#/cluster" }, a.domain) : el("a", { href: link(a.domain, a.revision ? "history" : "") }, a.domain));
  return el("div", {}, el("h1", {}, "Audit"), el("section", { class: "card" }, list.length === 0 ? el("p", {}, "The audit log is empty.")
    : paged("a change", list, (a) => [when(a.at), a.name, a.action, words[a.action], a.domain, a.consumer, a.label, a.key, a.address].join(" "), (rows) => table("Changes, latest first", [
      { title: "Time", cell: (a) => when(a.at) },
      { title: "Who", cell: (a) => (a.name ? [a.name, " ", el("span", { class: "small" }, a.role)] : a.role || "–") },
      { title: "Action", cell: (a) => described(a) },
      { title: "Target", cell: (a) => (a.consumer || a.label ? [about(a), ` ${a.consumer ?? a.label} `, a.key && el("code", {}, `${a.key}…`)] : about(a)) },
      { title: "Revision", number: true, cell: (a) => a.revision || "–" },
      { title: "From", cell: (a) => el("span", { class: "mono" }, a.address || "–") },
    ], rows))));
}
