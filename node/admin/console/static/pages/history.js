import { domain as at, get, post } from "../api.js";
import { changes, told, waiting } from "../changes.js";
import { el, say, table } from "../dom.js";
import { badge, sentence, when } from "../text.js";

// difference shows what a deploy of the draft would change.
export async function difference(d) {
  if (!d.deployedRevision) return el("p", { class: "card" }, "Nothing has been deployed yet, so there is no live revision to compare the draft with.");
  const diff = await get(at(d.key) + "/diff");
  return el("section", { class: "card" }, el("h2", {}, `Live revision ${diff.deployedRevision} and draft revision ${diff.draftRevision}`),
    changes(diff.changes, "deployed", "draft", diff.truncated));
}

// publish shows the diff, asks for confirmation and deploys a revision.
export async function publish(d, revision, { ask, failed, reload }) {
  try {
    let more = el("p", {}, "Nothing has been deployed under this name yet.");
    if (d.deployedRevision) {
      const diff = await get(`${at(d.key)}/diff?from=${d.deployedRevision}&to=${revision}`);
      more = el("div", {}, diff.warnings && [el("h3", { class: "warn" }, "Warnings"), told(diff.warnings, "")], changes(diff.changes, "from", "to", diff.truncated));
    }
    const back = d.deployedRevision > revision;
    if (!await ask(`Make revision ${revision} live?`, d.deployedRevision ? `It will replace revision ${d.deployedRevision}, which is serving clients now.` : "", back ? "Roll back" : "Make it live", { more })) return;
    const saved = await post(at(d.key) + "/deploy", revision === d.draftRevision ? {} : { revision });
    say(`Revision ${saved.revision} is live${back ? " again" : ""}.${waiting(saved)}${(saved.warnings ?? []).map((w) => ` ${sentence(w.message)}`).join("")}`, saved.warnings?.length ? "warn" : "good");
    reload();
  } catch (error) {
    failed(error);
  }
}

// history lists the revisions for comparison and rollback.
export async function history(d, context) {
  const { may, failed } = context;
  const list = await get(at(d.key) + "/revisions");
  const compared = el("div", { "aria-live": "polite" });
  const compare = async (revision) => {
    try {
      const [from, to] = d.deployedRevision ? [d.deployedRevision, revision] : [revision, d.draftRevision];
      const diff = await get(`${at(d.key)}/diff?from=${from}&to=${to}`);
      compared.replaceChildren(el("section", { class: "card" }, el("h2", {}, `${d.deployedRevision ? "Live revision" : "Revision"} ${diff.from} and revision ${diff.to}`), changes(diff.changes, "from", "to", diff.truncated)));
      compared.scrollIntoView({ block: "nearest" });
    } catch (error) {
      failed(error);
    }
  };
  return el("div", {}, el("section", { class: "card" }, table("Revisions, latest first", [
    { title: "Revision", cell: (r) => [`Revision ${r.revision} `, r.deployed && badge("good", "live"), r.revision === d.draftRevision && badge("soft", "draft")] },
    { title: "Saved", cell: (r) => when(r.at) },
    { title: "By", cell: (r) => r.name || "–" },
    { title: "Files", cell: (r) => r.files?.join(", ") || "–" },
    { title: "Note", cell: (r) => r.note || "–" },
    { title: "Actions", cell: (r) => (r.deployed ? "–" : el("div", { class: "row" },
      el("button", { onclick: () => compare(r.revision), "aria-label": `Compare revision ${r.revision} with the live one` }, "Compare"),
      may("deploy") && el("button", { onclick: () => publish(d, r.revision, context), "aria-label": `Make revision ${r.revision} live` }, "Make it live…"))) },
  ], list)), compared);
}

