import { get } from "../api.js";
import { el, paged, put, table } from "../dom.js";
import { spark } from "../spark.js";
import { ends } from "./certificates.js";
import { amount, badge, callerOf, customerLink, link, millis, named, number, percent, rate, since, until, urls, windowOf } from "../text.js";

// overview shows which APIs have problems, since when, and how many requests are affected.
export async function overview({ every, signal, may, scope }) {
  const head = el("div", {});
  const body = el("section", { class: "card" });
  const callers = el("div", {});
  let list = null;
  let order = new Map(); // the displayed row order
  async function draw() {
    const seen = await get("/v1/overview", { signal });
    put(head, ...health(seen, scope));
    put(callers, nearLimits(seen));
    if (seen.domains.length === 0) {
      list = null;
      put(body, el("p", {}, "There are no APIs yet. ", may("deploy") && [el("a", { href: "#/domains" }, "Import an API"), "."]));
      return;
    }
    // Don't reorder rows under the pointer or the focus.
    if (body.matches(":hover") || body.contains(document.activeElement)) {
      const place = (d) => order.get(d.key) ?? order.size;
      seen.domains.sort((a, b) => place(a) - place(b));
    }
    order = new Map(seen.domains.map((d, i) => [d.key, i]));
    latest = seen;
    if (list) return list.update(seen.domains);
    put(body, (list = paged("an API", seen.domains, (d) => [d.key, d.name, ...(d.publicUrls ?? []), ...d.problems.map((p) => p.kind)].join(" "), rows)));
  }
  let latest;
  const rows = (some) => table("APIs with problems are listed first. Figures cover the last 5 minutes.", [
    { title: "API", cell: (d) => [el("a", { href: link(d.key) }, el("strong", {}, d.key)), named(d) && el("div", {}, named(d)), el("div", { class: "small" }, urls(d))] },
    { title: "State", cell: (d) => state(d, latest) },
    { title: "Last hour", cell: (d) => spark(d, latest) },
    { title: "Requests/s", number: true, cell: (d) => rate(d.requestsPerSecond) },
    { title: "4xx", number: true, cell: (d) => errors(d, d.clientErrorShare, "clientErrors", "warn") },
    { title: "5xx", number: true, cell: (d) => errors(d, d.serverErrorShare, "serverErrors", "bad") },
    { title: "p99", number: true, cell: (d) => (d.p99Millis === null ? "–" : millis(d.p99Millis)) },
    { title: "Most used quota", cell: (d) => nearest(d) },
  ], some);
  await draw();
  every(5, draw);
  return el("div", {}, el("h1", {}, "Overview"), head, body, callers);
}

// health summarizes the cluster and the APIs in one line each. A scoped token cannot see the cluster.
function health({ cluster, missing, domains, certificates, certificateOrders }, scope) {
  const failed = certificateOrders.filter((o) => o.failures > 0);
  const gone = (cluster.members ?? []).filter((m) => !m.reachable).map((m) => m.id);
  const silent = missing.filter((id) => !gone.includes(id));
  const members = number(cluster.members?.length);
  const sick = domains.filter((d) => d.problems.length > 0).length;
  const unhealthy = (cluster.members ?? []).filter((m) => m.problem);
  const bad = !cluster.leader || gone.length > 0 || unhealthy.length > 0;
  return [
    !scope && el("p", { class: "card health " + (bad ? "bad" : "good"), role: bad ? "alert" : null },
      el("strong", {}, bad ? "The cluster has a problem: " : "The cluster is healthy: "),
      !cluster.leader && "there is no leader, so quotas cannot be checked and nothing can be changed. ",
      unhealthy.map((m) => `${m.id} is unhealthy (${m.problem}). `).join(""),
      gone.length > 0 ? `${gone.join(", ")} ${gone.length === 1 ? "is" : "are"} unreachable, out of ${members} nodes. ` : `${members} ${members === "1" ? "node is" : "nodes are"} up${cluster.leader ? `, and ${cluster.leader} is the leader. ` : ". "}`,
      el("a", { href: "#/cluster" }, "Cluster")),
    missing.length > 0 && el("p", { class: "card warn" }, `The figures do not include requests on ${[...missing].join(", ")}${silent.length > 0 ? ", which may be running an older release" : ""}.`),
    certificates.length > 0 && el("p", { class: "card warn" }, certificates.length === 1 ? "A certificate expires soon: " : `${certificates.length} certificates expire soon, starting with `, certificates[0].names[0], " ", ends(certificates[0]), " ", el("a", { href: "#/certificates" }, "Certificates")),
    failed.length > 0 && el("p", { class: "card warn" }, failed.length === 1 ? "The cluster cannot obtain a certificate for " : `The cluster cannot obtain certificates for ${failed.length} hosts, such as `, failed[0].host, ": ", failed[0].error, " ", el("a", { href: "#/certificates" }, "Certificates")),
    domains.length > 0 && el("p", {}, sick === 0 ? `${number(domains.length)} ${domains.length === 1 ? "API is" : "APIs are"} healthy.` : el("strong", {}, `${number(sick)} of ${number(domains.length)} APIs ${sick === 1 ? "has" : "have"} a problem.`)),
  ];
}

const errors = (d, share, problem, kind) => (d.requestsPerSecond === 0 ? "–" : el("span", { class: d.problems.some((p) => p.kind === problem) && kind }, percent(share)));

// state describes an API's problems.
function state(d, seen) {
  if (!d.live) return badge("soft", "not live");
  if (d.problems.length === 0) return badge("good", "healthy");
  return el("ul", { class: "problems" }, d.problems.map((p) => el("li", { class: ["backendDown", "serverErrors", "quotaExhausted"].includes(p.kind) ? "bad" : "warn" }, say(p, d, seen))));
}

function say(p, d, { from, now, cluster }) {
  const began = p.since === null ? "" : p.since <= from && p.kind !== "backendDown" ? ", for an hour or more" : `, ${since(p.since, now)}`;
  switch (p.kind) {
    case "backendDown": {
      const nodes = new Set(d.down.flatMap((b) => b.nodes));
      const by = nodes.size < (cluster.members?.length ?? 0) ? ` for ${[...nodes].join(", ")}` : "";
      return `Backend ${d.down.map((b) => b.target).join(", ")} is down${by}${began}`;
    }
    case "serverErrors": return `${percent(d.serverErrorShare)} of requests fail with 5xx${began}`;
    case "clientErrors": return `${percent(d.clientErrorShare)} of requests are rejected with 4xx${began}`;
    case "quotaExhausted": return `A shared quota is exhausted until ${clock(d.quota.windowEndsAt)}`;
    case "quotaNearEnd": return "A shared quota is nearly exhausted";
    default: return p.kind;
  }
}

const clock = (text) => new Date(text).toLocaleString("en", { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

const fullness = (q) => Math.min(1, q.used / q.windowMax);
const share = (q) => `${percent(fullness(q))} of ${amount(q, q.windowMax)} in ${windowOf(q.window)}`;

// whose names the caller of a counter, and links to the customer if there is one.
function whose({ by, caller, consumer }) {
  if (consumer) return [el("a", { href: customerLink(consumer.domain, consumer.id) }, consumer.name || consumer.id), by === "key" && `, key ${caller.split("/").at(-1)}`];
  if (by.startsWith("label:") && caller) return `${by.slice(6)}=${caller}`;
  return caller ?? (["consumer", "key"].includes(by) ? "a deleted or unidentified customer" : callerOf(by));
}

// nearest shows an API's fullest quota.
export function nearest({ key, quota: q }) {
  if (!q) return "–";
  return [el("a", { href: link(key, "quotas") }, share(q)), q.endpoint && el("div", { class: "small" }, q.endpoint), q.by && el("div", { class: "small" }, whose(q))];
}

const mostCallers = 20;

// nearLimits lists the customers who have used at least 80% of a limit, which is no problem of the API.
function nearLimits({ domains, now }) {
  const all = domains.flatMap((d) => (d.callers ?? []).map((q) => ({ ...q, key: d.key }))).sort((a, b) => fullness(b) - fullness(a));
  const state = (q) => (fullness(q) < 1 ? badge("soft", "near the limit") : q.allowance ? badge("soft", "allowance used up") : badge("warn", "at the limit"));
  return all.length > 0 && el("section", { class: "card" }, el("h2", {}, "Customers at or near a limit"),
    table("Up to three for each limit, fullest first. These limits are working as intended.", [
      { title: "Customer", cell: whose },
      { title: "Product or API", cell: (q) => [el("a", { href: link(q.key) }, q.key), q.endpoint && [" ", el("code", {}, q.endpoint)]] },
      { title: "Used", cell: share },
      { title: "State", cell: state },
      { title: "Resets", cell: (q) => until(q.windowEndsAt, now * 1000) },
    ], all.slice(0, mostCallers)));
}
