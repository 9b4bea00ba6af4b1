import { post } from "../api.js";
import { curl } from "../curl.js";
import { el, field, put } from "../dom.js";
import { badge, link, meaning } from "../text.js";

// explain shows how a node would handle a request. The page's URL stores the method and target, but not the
// headers, which may be secret.
export async function explain({ failed, query, address }) {
  const pasted = el("textarea", { spellcheck: "false", placeholder: "curl -H 'X-Api-Key: …' 'http://gateway.example/shop/orders/7'", class: "short" });
  const method = el("select", {}, ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"].map((m) => el("option", {}, m)));
  const url = el("input", { type: "text", required: true, placeholder: "/shop/orders/7?full=true", spellcheck: "false" });
  const client = el("input", { type: "text", placeholder: "192.0.2.7" });
  const consumer = el("input", { type: "text", spellcheck: "false", value: query.get("consumer") ?? "" });
  const headers = el("textarea", { spellcheck: "false", class: "short", placeholder: "Authorization: hmac …\nX-TC-Timestamp: …" });
  const result = el("div", { "aria-live": "polite" });
  const form = el("form", { class: "card" },
    field("Paste a curl command", pasted, "It fills in the fields below. Nothing is sent to the API."),
    el("div", { class: "row top" }, field("Method", method), field("URL, or path and query", url), field("Client IP address (optional)", client)),
    field("Headers, one per line", headers),
    field("Consumer (optional)", consumer, "assumes that the request has an API key of the consumer with this ID"),
    el("p", {}, el("button", { class: "main" }, "Explain")));
  pasted.addEventListener("input", () => {
    if (!pasted.value.trim()) return;
    try {
      const request = curl(pasted.value);
      if (![...method.options].some((o) => o.value === request.method)) method.append(el("option", {}, request.method));
      method.value = request.method;
      url.value = request.url;
      headers.value = request.headers.map(([name, value]) => `${name}: ${value}`).join("\n");
      put(result);
    } catch (error) {
      put(result, el("p", { class: "card warn" }, error.message));
    }
  });
  async function ask() {
    const fields = {};
    for (const line of headers.value.split("\n")) {
      const colon = line.indexOf(":");
      if (colon < 1) continue;
      const name = line.slice(0, colon).trim();
      const known = Object.keys(fields).find((had) => had.toLowerCase() === name.toLowerCase()) ?? name;
      (fields[known] ??= []).push(line.slice(colon + 1).trim());
    }
    const asked = { method: method.value, url: url.value.trim(), headers: fields };
    if (client.value) asked.clientIp = client.value.trim();
    if (consumer.value.trim()) asked.consumer = consumer.value.trim();
    put(result, told(await post("/v1/explain", asked)));
  }
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    address({ method: method.value, url: url.value.trim(), consumer: consumer.value.trim() });
    ask().catch(failed);
  });
  if (query.get("url")) {
    method.value = query.get("method") || "GET";
    url.value = query.get("url");
    await ask().catch(failed);
  }
  return el("div", {}, el("h1", {}, "Explain"), el("p", { class: "soft" }, "See how this node would handle a request, and why. Nothing is sent to the backend or counted against a limit."), form, result);
}

const kinds = { pass: "good", refuse: "bad", answer: "good", call: "good" };
// decisions relabels the admin API's values with the terms that the docs use.
const decisions = { refuse: "reject", answer: "respond" };

function told(e) {
  const answer = (a) => `${a.status}${a.resultMessage ? ", " + a.resultMessage : ""}`;
  const endpoint = e.endpoint && `${e.endpoint.method} ${e.endpoint.pattern}`.trim();
  const code = e.answer?.resultCode ?? e.answer?.resultMessage?.match(/^\d{5}/)?.[0];
  return el("section", { class: "card" },
    el("h2", {}, e.answer ? `The gateway responds with ${answer(e.answer)}` : e.call ? "The request is forwarded to the backend" : "The outcome can only be determined by a real request"),
    code && el("p", {}, el("code", {}, code), ": ", meaning(code)),
    el("p", {}, e.domain ? ["API ", el("a", { href: link(e.domain.key) }, e.domain.key), e.domain.publicUrl && `, matched by ${e.domain.publicUrl}`] : "No API serves this path", e.endpoint && [", route ", e.endpoint.route && `${e.endpoint.route}, operation `, el("a", { href: link(e.domain.key, "", { endpoint }) }, endpoint), e.endpoint.closed && ", which has serve: false"]),
    el("ol", {}, e.plugins.map((p) => el("li", {},
      el("strong", {}, p.key ?? p.plugins.join(", ")), " ", badge(kinds[p.decision] ?? "soft", decisions[p.decision] ?? p.decision), " ", p.reason,
      p.answer && (!e.answer || answer(p.answer) !== answer(e.answer)) && el("div", {}, answer(p.answer)),
      p.stringToSign && el("div", {}, "String to sign:", el("pre", {}, p.stringToSign))))),
    e.call && el("div", {}, el("h3", {}, "Request to the backend"), el("pre", {}, `${e.call.method} ${e.call.url}`),
      el("dl", {}, Object.entries(e.call.setHeaders ?? {}).map(([name, value]) => [el("dt", {}, el("code", {}, name)), el("dd", { class: "mono" }, value)]))));
}
