import { get, now } from "../api.js";
import { el, table } from "../dom.js";
import { about, badge, broken, link, when } from "../text.js";

const uses = { clients: "API clients", admin: "the admin API and this console", backend: "backends" };

// ends shows a certificate's expiry and whether it needs attention.
export function ends(c) {
  const left = c.endsAt - now();
  if (left <= 0) return badge("bad", `expired ${about(-left + 1)} ago`);
  return badge(left < 14 * 86400 ? "warn" : "good", `expires in ${about(left)}`);
}

// certificates lists the certificates that nodes present.
export async function certificates() {
  const { certificates: list, missing, orders } = await get("/v1/certificates");
  return el("div", {}, el("h1", {}, "Certificates"),
    missing.length > 0 && el("p", { class: "card warn" }, `Certificates on ${missing.join(", ")} are not included, because there was no response.`),
    orders.length > 0 && el("section", { class: "card warn" }, table("Pending ACME orders", [
      { title: "Host", cell: (o) => el("strong", {}, o.host) },
      { title: "State", cell: (o) => (o.failures === 0 ? badge("warn", "in progress") : badge("bad", `failed ${o.failures === 1 ? "once" : `${o.failures} times`}`)) },
      { title: "Last error", cell: (o) => o.error ?? "" },
      { title: "Next attempt", cell: (o) => (o.nextAt ? when(o.nextAt * 1000) : "") },
    ], orders)),
    el("section", { class: "card" }, list.length === 0 ? el("p", {}, "No node has a certificate, so clients and the admin API use plain HTTP. To enable HTTPS for clients, set --tls-cert or --acme-email.") : table("Certificates, sorted by expiry", [
      { title: "Hosts", cell: (c) => el("strong", {}, c.names.join(", ")) },
      { title: "State", cell: ends },
      { title: "Expires", cell: (c) => when(c.endsAt * 1000) },
      { title: "Next renewal", cell: (c) => (c.renewsAt ? when(c.renewsAt * 1000) : "") },
      { title: "Issuer", cell: (c) => c.issuer },
      { title: "Presented to", cell: (c) => [uses[c.use] ?? c.use, c.domain && [" of ", el("a", { href: link(c.domain) }, c.domain)]] },
      { title: "Source", cell: (c) => (c.file ? el("code", {}, broken(c.file)) : c.renewsAt ? "ACME" : c.use === "backend" ? "the API's configuration" : "the cluster key") },
      { title: "Nodes", cell: (c) => c.nodes.join(", ") },
    ], list)));
}
