import { call, domain as at } from "../api.js";
import { changes, told, waiting } from "../changes.js";
import { el, field, put, say } from "../dom.js";
import { link } from "../text.js";

// taking is the import form for the given API, or for any. It has the same options as tollgate import, and saves
// nothing until the user has reviewed the changes.
export function taking(key, { failed, ask, reload }) {
  const input = (more) => el("input", { type: "text", spellcheck: "false", ...more });
  const file = el("input", { type: "file", accept: ".json,.yaml,.yml,application/json,application/yaml" });
  const fields = {
    ...(key ? {} : { key: [input({ placeholder: "shop" }), "API name", "as in /shop/…; defaults to the name in the file"] }),
    endpointServer: [el("input", { type: "url", placeholder: "https://backend.example" }), "Backend", "required if the file has none"],
    publicUrl: [input({ placeholder: "https://api.shop.example/v1" }), "Public URLs", "separated by spaces"],
    name: [input(), "Title", "defaults to the title in the file"],
    scheme: [el("select", {}, [["", "as in the file"], ["http,https", "HTTP and HTTPS"], ["https", "HTTPS only"], ["http", "HTTP only"]].map(([value, title]) => el("option", { value }, title))), "Allowed schemes"],
    note: [input({ maxlength: "200" }), "Note", "shown in the history"],
  };
  const deploy = el("input", { type: "checkbox", id: "deploy-at-once" });
  const outcome = el("div", { "aria-live": "polite" });
  const takeFile = async (chosen) => chosen && take(await chosen.text(), chosen.name);
  // take imports a document. name is its file name, or undefined if it was pasted.
  async function take(text, name) {
    const query = new URLSearchParams();
    for (const [name, [control]] of Object.entries(fields)) {
      const values = name === "endpointServer" || name === "publicUrl" ? (control.value.match(/\S+/g) ?? []) : [control.value.trim()];
      for (const value of values) if (value) query.append(name, value);
    }
    if (deploy.checked) query.set("deploy", "true");
    put(outcome);
    try {
      const saved = await save(key, query, text, name, ask);
      if (!saved) return say("Nothing was changed.", "warn");
      say(`${saved.key}: revision ${saved.revision} is ${saved.deployed ? "live" : "the draft"}.${waiting(saved)}`);
      const to = link(saved.key, saved.deployed ? "" : "changes");
      if (saved.warnings?.length) put(outcome, el("h3", { class: "warn" }, "Warnings"), told(saved.warnings, text), el("p", {}, el("a", { href: to }, "Open " + saved.key)));
      else if (location.hash === to) reload();
      else location.hash = to;
    } catch (error) {
      if (error.problems?.length) put(outcome, el("h3", { class: "bad" }, `Nothing was saved: ${error.message}`), told(error.problems, text));
      else failed(error);
    } finally {
      file.value = "";
    }
  }
  file.addEventListener("change", () => takeFile(file.files[0]));
  const drop = el("div", { class: "drop" }, field(key ? "To create a new draft, drop a tollgate.yaml, Swagger or OpenAPI file here, or choose one" : "Drop a tollgate.yaml, Swagger or OpenAPI file here, or choose one", file));
  for (const name of ["dragenter", "dragover"]) drop.addEventListener(name, (event) => { event.preventDefault(); drop.classList.add("over"); });
  for (const name of ["dragleave", "drop"]) drop.addEventListener(name, () => drop.classList.remove("over"));
  drop.addEventListener("drop", (event) => { event.preventDefault(); takeFile(event.dataTransfer.files[0]); });
  const pasted = el("textarea", { spellcheck: "false", class: "short", placeholder: `apis:\n  ${key ?? "shop"}:\n    backend: …\n    limits: 100/m` });
  const paste = el("div", {}, field("Or paste the file", pasted, "It must contain one API or product. If it refers to variables or other files, use tollgate apply instead."),
    el("p", {}, el("button", { type: "button", onclick: () => (pasted.value.trim() ? take(pasted.value) : pasted.focus()) }, "Import the text")));
  return el("section", { class: key && "card", "aria-label": "Import" },
    el("details", { open: Boolean(key) }, el("summary", {}, "Import options"),
      el("div", { class: "options" }, Object.values(fields).map(([control, title, hint]) => field(title, control, hint)))),
    el("div", { class: "row" }, deploy, el("label", { for: deploy.id }, "Deploy immediately")),
    drop, paste, outcome);
}

// save imports a spec. Before replacing another API or deploying, it shows the warnings and the diff and asks for
// confirmation. It returns null if the user declines.
async function save(key, query, body, file, ask) {
  const type = (file ? /\.ya?ml$/i.test(file) : !body.trimStart().startsWith("{")) ? "application/yaml" : "application/json";
  const send = (more) => {
    const all = new URLSearchParams([...query, ...Object.entries(more)]);
    return call(key ? "PUT" : "POST", `${key ? at(key) : "/v1/domains"}?${all}`, { body, type, file });
  };
  const look = { dryRun: "true", diff: "true" };
  let replace = {};
  let other = "";
  let planned;
  try {
    planned = await send(look);
  } catch (error) {
    if (error.status !== 409 || key) throw error;
    other = error.message.split("; to replace the ")[0] + ".";
    replace = { replace: "true" };
    planned = await send({ ...look, ...replace });
  }
  const live = query.has("deploy");
  const warned = planned.warnings?.length > 0;
  if (other || live || warned) {
    const { diff } = planned;
    const act = live ? "Make it live" : other ? "Replace its draft" : "Save the draft";
    const title = other ? `Replace the API ${planned.key}?` : live ? `Make ${planned.key} live?` : `Save the draft of ${planned.key}?`;
    const more = el("div", {}, warned && [el("h3", { class: "warn" }, "Warnings"), told(planned.warnings, body)],
      el("h3", {}, "Changes"), diff.deployedRevision ? changes(diff.changes, "deployed", "draft", diff.truncated) : el("p", {}, "Nothing has been deployed under this name yet."));
    if (!await ask(title, other, act, { danger: other !== "", more })) return null;
  }
  const saved = await send(replace);
  return { ...saved, warnings: warned ? [] : saved.warnings }; // already shown
}
