import { get, now } from "../api.js";
import { el, table } from "../dom.js";
import { about, badge, broken, link, when } from "../text.js";

const uses = { clients: "clients, at the client port", admin: "the admin API and this console", backend: "backends" };

// ends shows a certificate's expiry and whether it needs attention.
export function ends(c) {
  const left = c.endsAt - now();
  if (left <= 0) return badge("bad", `ended ${about(-left + 1)} ago`);
  return badge(left < 14 * 86400 ? "warn" : "good", `ends in ${about(left)}`);
}

// certificates lists the certificates that nodes present.
export async function certificates() {
  const { certificates: list, missing, orders } = await get("/v1/certificates");
  return el("div", {}, el("h1", {}, "Certificates"),
    missing.length > 0 && el("p", { class: "card warn" }, `The list is without the certificates of ${missing.join(", ")}.`),
    orders.length > 0 && el("section", { class: "card warn" }, table("Certificates that the cluster orders", [
      { title: "For", cell: (o) => el("strong", {}, o.host) },
      { title: "State", cell: (o) => (o.failures === 0 ? badge("warn", "is being ordered") : badge("bad", `failed ${o.failures === 1 ? "once" : `${o.failures} times`}`)) },
      { title: "Last error", cell: (o) => o.error ?? "" },
      { title: "Next attempt", cell: (o) => (o.nextAt ? when(o.nextAt * 1000) : "") },
    ], orders)),
    el("section", { class: "card" }, list.length === 0 ? el("p", {}, "No node shows a certificate: clients and the admin API use http. The settings --tls-cert and --acme-email give clients https.") : table("Certificates, those that end first at the top", [
      { title: "For", cell: (c) => el("strong", {}, c.names.join(", ")) },
      { title: "State", cell: ends },
      { title: "Ends", cell: (c) => when(c.endsAt * 1000) },
      { title: "Next renewal", cell: (c) => (c.renewsAt ? when(c.renewsAt * 1000) : "") },
      { title: "Issuer", cell: (c) => c.issuer },
      { title: "Shown to", cell: (c) => [uses[c.use] ?? c.use, c.domain && [" of ", el("a", { href: link(c.domain) }, c.domain)]] },
      { title: "From", cell: (c) => (c.file ? el("code", {}, broken(c.file)) : c.renewsAt ? "the CA, ordered by the cluster" : c.use === "backend" ? "the document" : "the cluster key") },
      { title: "Nodes", cell: (c) => c.nodes.join(", ") },
    ], list)));
}
