import { get } from "../api.js";
import { el, paged, table } from "../dom.js";
import { badge, link, when } from "../text.js";

const users = (s) => (s.usedBy.length === 0 ? "–" : s.usedBy.flatMap((key, i) => [i > 0 ? ", " : "", el("a", { href: link(key) }, key)]));

// secrets lists the secrets' names. The admin API never returns their values.
export async function secrets() {
  const list = await get("/v1/secrets");
  return el("div", {}, el("h1", {}, "Secrets"), el("section", { class: "card" },
    list.length === 0 ? el("p", {}, "There are no secrets. Store one with ", el("code", {}, "tollgate secrets put NAME"), ", and refer to it as ", el("code", {}, "${secret:NAME}"), ".")
      : paged("a secret", list, (s) => [s.name, ...s.apis, ...s.usedBy].join(" "), (rows) => table("Secrets, whose values are never shown", [
        { title: "Name", cell: (s) => [el("strong", {}, s.name), " ", s.unreadable ? badge("bad", "cannot be decrypted") : ""] },
        { title: "Changed", cell: (s) => when(s.changedAt) },
        { title: "Allowed APIs", cell: (s) => s.apis.join(", ") || "any" },
        { title: "Used by", cell: users },
      ], rows))));
}
