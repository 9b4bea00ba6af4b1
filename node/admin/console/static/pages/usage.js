import { call, domain as at, get, now } from "../api.js";
import { download, el, field, put, table } from "../dom.js";
import { shortened } from "../search.js";
import { amount, customerLink, number, sentence } from "../text.js";

const most = 100; // page size

// usage shows a month by customer, for one product or API. The node sorts and pages, since there can be a million customers.
export async function usage(context, key) {
  const { query, address, failed, signal, part } = context;
  const [products, apis] = await Promise.all([get("/v1/products", { signal }), get("/v1/domains", { signal })]);
  key ||= [...products, ...apis][0]?.key;
  if (!key) return el("div", {}, el("h1", {}, "Usage"), el("p", { class: "card" }, "There are no APIs yet, so there is no usage."));
  const chosen = { month: query.get("month") ?? "", window: query.get("window") ?? "", search: query.get("search") ?? "", sort: query.get("sort") ?? "-units", offset: Number(query.get("offset")) || 0 };
  const group = (label, list) => list.length > 0 && el("optgroup", { label }, list.map((d) => el("option", { value: d.key, selected: d.key === key }, d.key)));
  const owner = el("select", {}, group("Products", products), group("APIs", apis), group("Deleted", [...products, ...apis].some((d) => d.key === key) ? [] : [{ key }]));
  const month = el("select", {}, months(chosen.month));
  const windows = el("select", {}, el("option", { value: "" }, "automatic"),
    [...new Set(["hour", "day", "week", "month", chosen.window])].filter(Boolean).map((value) => el("option", { value, selected: value === chosen.window }, `limits per ${value}`)));
  const search = el("input", { type: "search", value: chosen.search, spellcheck: "false", placeholder: "ID or name" });
  const shown = el("div", {});
  const path = (more) => `${at(key)}/statement?${new URLSearchParams({ month: chosen.month, window: chosen.window, search: chosen.search, sort: chosen.sort, ...more })}`;
  let latest, timer, reported = "";
  // draw cancels the previous request, so that the node stops working on it. With reuse, the node doesn't sum the month again.
  async function draw(reuse) {
    latest?.abort();
    const mine = latest = new AbortController();
    shown.setAttribute("aria-busy", "true");
    const view = await part(get(path({ offset: chosen.offset, limit: most, ...(reuse && { reuse }) }), { signal: AbortSignal.any([signal, mine.signal]) }).then((s) => {
      reported = s.from.slice(0, 7);
      return statement(s, chosen, change);
    }));
    if (mine !== latest) return;
    shown.removeAttribute("aria-busy");
    put(shown, view);
  }
  function change(more) {
    Object.assign(chosen, { offset: 0 }, more);
    address(chosen);
    draw(!("month" in more || "window" in more)).catch(failed);
  }
  const save = async () => download(`${key}-${reported}.csv`, "\ufeff" + await call("GET", path({ csv: true }), { raw: true, signal }));
  owner.addEventListener("change", () => { location.hash = `#/usage/${encodeURIComponent(owner.value)}${chosen.month && "?" + new URLSearchParams({ month: chosen.month })}`; });
  month.addEventListener("change", () => change({ month: month.value }));
  windows.addEventListener("change", () => change({ window: windows.value }));
  search.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(() => change({ search: shortened(search.value) }), 300);
  });
  await draw();
  return el("div", {}, el("h1", {}, "Usage"),
    el("div", { class: "row bottom", "aria-live": "off" }, field("Product or API", owner), field("Month", month), field("Window", windows), field("Find a customer", search),
      el("button", { onclick: () => save().catch(failed) }, "Download CSV")), shown);
}

// months offers the current month, which depends on the quotas' time zone, and the two years up to it.
function months(chosen) {
  const today = new Date(now() * 1000);
  const values = Array.from({ length: 24 }, (_, i) => new Date(Date.UTC(today.getUTCFullYear(), today.getUTCMonth() - i)).toISOString().slice(0, 7));
  return [el("option", { value: "" }, "This month"), [...new Set([...values, chosen])].filter(Boolean).map((value) => el("option", { value, selected: value === chosen }, monthName(value)))];
}

const monthName = (text) => new Date(text.slice(0, 7)).toLocaleDateString("en", { month: "long", year: "numeric", timeZone: "UTC" });

function statement(s, { sort, offset, search }, change) {
  const money = { unit: s.balanceUnit };
  const amounts = [
    { name: "units", title: s.hasBalances ? "Not prepaid" : s.unit ? "Cost" : "Units", of: s },
    s.sum.lost > 0 && { name: "lost", title: "Possibly used on failed nodes", of: s },
    s.hasBalances && { name: "prepaid", title: "Prepaid", of: money },
    s.hasBalances && { name: "balance", title: "Balance now", of: money },
  ].filter(Boolean);
  // Amounts sort in descending order first.
  const sorting = (name, first) => ({
    order: { [name]: "ascending", ["-" + name]: "descending" }[sort],
    by: () => change({ sort: sort === name ? "-" + name : sort === "-" + name ? name : first + name }),
  });
  const turn = (by, label) => el("button", { "aria-label": label, disabled: offset + by < 0 || offset + by >= s.total, onclick: () => change({ offset: offset + by }) }, label);
  const messages = [...(s.warnings ?? []).map((w) => w.message), ...(s.incomplete ? ["this node is still copying usage records from other nodes, so some usage may be missing"] : [])];
  const figures = [["Customers", number(s.total)], ...amounts.map((a) => [a.title, amount(a.of, s.sum[a.name])])];
  return [
    ...messages.map((message) => el("p", { class: "card warn" }, sentence(message))),
    s.total > 0 && el("dl", { class: "figures wide" }, figures.map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value)))),
    el("section", { class: "card" }, s.total === 0
      ? el("p", {}, search ? "No customer matches." : `No usage by customer is recorded for ${monthName(s.from)}. That needs requests under a limit or meter by consumer, with a window of an hour or more.`)
      : table(`${monthName(s.from)}${s.provisional ? ", so far" : ""}.${s.hasBalances ? " Prepaid usage was paid from balances, so don't invoice it again." : ""}`, [
        { title: "Customer", sort: sorting("consumer", ""), cell: (r) => (r.id ? el("a", { href: customerLink(r.domain, r.id) }, r.consumer) : r.consumer || "(unidentified)") },
        { title: "Name", sort: sorting("name", ""), cell: (r) => r.name || "–" },
        { title: "Plan now", sort: sorting("plan", ""), cell: (r) => r.plan || "–" },
        ...amounts.map((a) => ({ title: a.title, number: true, sort: sorting(a.name, "-"), cell: (r) => amount(a.of, r[a.name]) })),
      ], s.rows),
    s.total > most && el("div", { class: "row pages" }, turn(-most, "Previous"), el("span", {}, `${number(offset + 1)} to ${number(offset + s.rows.length)} of ${number(s.total)}`), turn(most, "Next"))),
  ];
}
