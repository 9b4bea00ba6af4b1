// Handles sign-in and routes the URL to a page.

import { call, get, listen, Refused, setToken } from "./api.js";
import { ask, el, field, hush, say } from "./dom.js";
import { audit } from "./pages/audit.js";
import { certificates } from "./pages/certificates.js";
import { cluster } from "./pages/cluster.js";
import { customers } from "./pages/customers.js";
import { domain, domains } from "./pages/domains.js";
import { events as happened, pageOf, told } from "./pages/events.js";
import { explain } from "./pages/explain.js";
import { overview } from "./pages/overview.js";
import { secrets } from "./pages/secrets.js";
import { usage } from "./pages/usage.js";
import { customerLink, link, sentence } from "./text.js";

const pages = [
  { at: "overview", title: "Overview", show: overview },
  { at: "customers", title: "Customers", show: customers },
  { at: "domains", title: "APIs", show: domains },
  { at: "usage", title: "Usage", show: usage },
  { at: "explain", title: "Explain", show: explain },
  { at: "cluster", title: "Cluster", show: cluster, unscoped: true },
  { at: "events", title: "Events", show: happened },
  { at: "certificates", title: "Certificates", show: certificates },
  { at: "secrets", title: "Secrets", show: secrets, unscoped: true },
  { at: "audit", title: "Audit", show: audit },
];
const includes = { read: ["read"], support: ["read", "support"], deploy: ["read", "deploy"], admin: ["read", "support", "deploy", "admin"] };
const main = document.getElementById("main");
const nav = document.getElementById("nav");
const who = document.getElementById("who");

let caller = null;
let shown = null; // cancels the previous page's background work
let events = null;

// may reports whether the user's role includes the given one.
const may = (role) => includes[caller?.role]?.includes(role) ?? false;

async function signIn(message) {
  shown?.abort();
  events?.abort();
  caller = null;
  nav.hidden = true;
  who.replaceChildren();
  const input = el("input", { type: "password", autocomplete: "off", required: true, spellcheck: "false" });
  const form = el("form", { class: "card signin" },
    el("h1", {}, "Sign in"),
    message && el("p", { class: "bad", role: "alert" }, message),
    field("Token", input),
    el("p", { class: "soft" }, "Enter a token from the node's --admin-token-file. It is stored only in this tab, until you close it."),
    el("button", { class: "main" }, "Sign in"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    setToken(input.value.trim());
    enter();
  });
  main.replaceChildren(form);
  document.title = "Sign in – Tollgate";
  input.focus();
}

async function enter() {
  try {
    caller = await get("/v1/whoami");
  } catch (error) {
    if (error.status === 401) {
      const given = sessionStorage.length > 0;
      setToken("");
      return signIn(given ? error.message : "");
    }
    main.replaceChildren(trouble(error));
    return;
  }
  who.replaceChildren(
    el("span", {}, caller.name ? `${caller.name}, ${caller.role}${caller.scope ? ` for ${caller.scope}` : ""}` : caller.role),
    caller.name ? el("button", { onclick: () => { setToken(""); hush(); signIn(); } }, "Sign out") : "");
  attend();
  show();
}

// attend subscribes to events only while the page is visible, because the stream occupies one of the six
// connections per node that all tabs share.
function attend() {
  events?.abort();
  events = new AbortController();
  if (!document.hidden && may("read")) listen(heard, events.signal);
}

// heard announces a cluster event.
function heard(event) {
  say([el("a", { href: pageOf(event) }, event.domain), `: ${told(event)}.`], "warn");
  window.dispatchEvent(new CustomEvent("tollgate", { detail: event }));
}

// trouble renders a load error under a heading of the given level.
function trouble(error, heading = "h1") {
  const lacksQuorum = error.status === 503 && !/took too long on this node|this node is busy/.test(error.message);
  const titles = { 0: "The node is not responding", 403: "Your role does not allow this", 404: "Not found", 503: lacksQuorum ? "The cluster is unavailable" : "The node is busy" };
  return el("div", { class: "card trouble", role: "alert" },
    el(heading, {}, titles[error.status] ?? "Something went wrong"), el("p", {}, sentence(error.message)),
    lacksQuorum && el("p", { class: "soft" }, "Without a quorum, the cluster cannot make changes or serve consistent reads, but the nodes keep serving your APIs. ", !caller?.scope && [el("a", { href: "#/cluster" }, "See which nodes are up"), "."]),
    el("button", { onclick: show }, "Try again"));
}

// failed shows an action's error, or asks the user to sign in.
function failed(error) {
  if (error.name === "AbortError") return;
  if (error instanceof Refused && error.status === 401) {
    setToken("");
    signIn(error.message);
    return;
  }
  const problems = error.problems?.map((p) => (p.path ? `${p.path}: ${p.message}` : p.message)) ?? [];
  say([sentence(error.message), ...problems].join(" – "), "bad");
}

// movedTo returns the current URL for one from an earlier release, and the first page for a support token.
function movedTo(at, [key, tab, id], query) {
  if (at === "quotas" || at === "statistics") return key ? link(key, at, query.size > 0 && query) : "#/overview";
  if (at === "domains" && tab === "consumers" && id) return customerLink(key, id);
  const has = (...names) => at === "domains" && key && !tab && names.some((name) => query.has(name));
  if (has("last", "from", "endpoint")) return link(key, "statistics", query);
  if (has("search", "plan", "label")) return link(key, "consumers", query);
  return !at && caller.role === "support" ? "#/customers" : "";
}

async function show() {
  if (!caller) return;
  shown?.abort();
  const signal = (shown = new AbortController()).signal;
  const [path, search] = location.hash.replace(/^#\//, "").split("?");
  const [at, ...rest] = path.split("/").map(decodeURIComponent);
  const moved = movedTo(at, rest, new URLSearchParams(search));
  if (moved) return location.replace(moved);
  const offered = pages.filter((p) => !p.unscoped || !caller.scope);
  const page = offered.find((p) => p.at === at) ?? offered[0];
  nav.replaceChildren(...offered.map((p) => el("a", { href: "#/" + p.at, "aria-current": p === page && "page" }, p.title)));
  nav.hidden = false;
  nav.scrollLeft = nav.querySelector("[aria-current]").offsetLeft - nav.clientWidth / 2; // it scrolls on a phone
  document.title = `${rest[0] ? (at === "customers" ? rest.at(-1) : rest[0]) + " – " : ""}${page.title} – Tollgate`;
  const context = {
    signal, may, failed, ask, call,
    scope: caller.scope, // undefined for an unscoped token
    // part renders one section or its error, so that the rest of the page stays usable.
    async part(view) {
      try {
        return await view;
      } catch (error) {
        if (signal.aborted || error.status === 401 || !(error instanceof Refused)) throw error;
        return trouble(error, "h2");
      }
    },
    query: new URLSearchParams(search),
    // address stores the view's state in the URL so that it can be shared. An empty value removes the parameter.
    address(more) {
      if (signal.aborted) return;
      const query = new URLSearchParams(location.hash.split("?")[1]);
      for (const [name, value] of Object.entries(more)) value ? query.set(name, value) : query.delete(name);
      window.history.replaceState(null, "", `#/${path}${query.size > 0 ? "?" + query : ""}`);
    },
    // every runs a function periodically while the page is visible. Runs never overlap, and a slow one delays the next.
    every(seconds, run) {
      let restUntil = 0;
      const timer = setInterval(async () => {
        const began = performance.now();
        if (signal.aborted) return clearInterval(timer);
        if (document.hidden || began < restUntil) return;
        restUntil = Infinity;
        await run().catch(failed);
        restUntil = performance.now() + Math.min(2 * (performance.now() - began), 5000);
      }, seconds * 1000);
    },
    reload: show,
  };
  main.setAttribute("aria-busy", "true");
  try {
    const view = await (page.at === "domains" && rest[0] ? domain : page.show)(context, ...rest);
    if (signal.aborted) return;
    main.replaceChildren(...[view].flat());
    searched(context);
    main.querySelector("[autofocus]")?.focus();
  } catch (error) {
    if (signal.aborted) return;
    if (error.status === 401) return failed(error);
    if (!(error instanceof Refused)) console.error(error);
    main.replaceChildren(trouble(error));
  } finally {
    if (!signal.aborted) main.removeAttribute("aria-busy");
  }
}

// searched stores a list's search text in the URL.
function searched({ query, address }) {
  const search = main.querySelector("input[type=search]:not([aria-live=off] *)");
  if (!search) return;
  if (query.get("find")) {
    search.value = query.get("find");
    search.dispatchEvent(new Event("input"));
  }
  search.addEventListener("input", () => address({ find: search.value }));
}

document.addEventListener("visibilitychange", () => {
  attend();
  if (!document.hidden) window.dispatchEvent(new CustomEvent("tollgate")); // events may have been missed
});
window.addEventListener("pagehide", () => events?.abort());
window.addEventListener("pageshow", (event) => event.persisted && attend());
window.addEventListener("hashchange", () => {
  hush();
  show().then(() => {
    if (!main.querySelector("[autofocus]")) main.focus({ preventScroll: true });
    scrollTo(0, 0);
  });
});
enter();
