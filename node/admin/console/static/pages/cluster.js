import { get, post } from "../api.js";
import { el, paged, put, say, table } from "../dom.js";
import { badge, number } from "../text.js";
import { regions } from "./regions.js";

// cluster shows the members and the responding node's own status.
export async function cluster({ every, may, failed, ask }) {
  const view = el("div", {});
  const act = (done, run) => async () => {
    try {
      await run();
      say(done);
      await draw();
    } catch (error) {
      failed(error);
    }
  };
  const transfer = (member) => act(`${member.id} is now the leader.`, () => post("/v1/cluster/transfer", { id: member.id }));
  const leave = (member) => async () => {
    const sure = await ask(`Remove ${member.id} from the cluster?`, "It will stop serving requests, and can rejoin only with an empty data directory.", "Remove it", { danger: true });
    if (sure) act(`${member.id} was removed.`, () => post("/v1/cluster/leave", { id: member.id }))();
  };

  async function draw() {
    const [status, ready, others] = await Promise.all([get("/v1/cluster?clocks=true"), readiness(), regions()]);
    const members = status.members ?? [];
    members.sort((a, b) => a.reachable - b.reachable); // unreachable members first
    const latest = Math.max(0, ...members.map((m) => m.appliedIndex));
    const gone = members.filter((m) => !m.reachable);
    const unhealthy = members.filter((m) => m.problem);
    const voters = members.filter((m) => m.voter);
    const elects = 2 * voters.filter((m) => m.reachable).length > voters.length;
    const columns = [
      { title: "Node", cell: (m) => el("strong", {}, m.id) },
      { title: "Health", cell: health },
      { title: "Role", cell: (m) => (m.id === status.leader ? badge("good", "leader") : m.voter ? "voter" : "nonvoter") },
      { title: "Lag", cell: (m) => (!m.reachable ? "–" : latest === m.appliedIndex ? "up to date" : `${number(latest - m.appliedIndex)} log entries`) },
      { title: "Clock", cell: clock },
      { title: "Version", cell: (m) => m.version || "–" },
      { title: "Client address", cell: (m) => el("span", { class: "mono" }, m.proxyAddress) },
    ];
    if (may("admin")) {
      columns.push({
        title: "Actions", cell: (m) => el("div", { class: "row" },
          m.voter && m.reachable && status.leader && m.id !== status.leader && el("button", { onclick: transfer(m), "aria-label": `Make ${m.id} leader` }, "Make leader"),
          el("button", { class: "danger", onclick: leave(m), "aria-label": `Remove ${m.id}` }, "Remove…")),
      });
    }
    const show = (rows) => table("Nodes", columns, rows);
    const problems = ready.filter((line) => line && !line.endsWith(": ok"));
    const old = view.querySelector("input[type=search]");
    if (old?.value || (old && old === document.activeElement)) return; // don't disturb a search
    put(view,
      el("h1", {}, "Cluster"),
      !status.leader && el("p", { class: "card bad", role: "alert" }, `There is no leader: ${elects ? "the nodes are electing one. Until then," : "without a quorum,"} quotas cannot be checked and nothing can be changed.`),
      gone.length > 0 && el("p", { class: "card bad", role: "alert" }, `${gone.map((m) => m.id).join(", ")} ${gone.length === 1 ? "is unreachable. Restart it, or remove it if it is permanently lost." : "are unreachable. Restart them, and remove any that are permanently lost."}`),
      ...unhealthy.map((m) => el("p", { class: "card bad", role: "alert" }, `${m.id} is unhealthy: ${m.problem}.`)),
      el("dl", { class: "figures" }, ...[
        ["Leader", status.leader || "none"], ["Healthy nodes", `${number(members.length - gone.length - unhealthy.length)} of ${number(members.length)}`],
      ].map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value)))),
      el("section", { class: "card" }, members.length > 20 ? paged("a node", members, (m) => m.id + m.proxyAddress, show) : show(members)),
      others,
      el("section", { class: "card" }, el("h2", {}, "This node"),
        problems.length === 0 ? el("p", {}, badge("good", "healthy"), " Ready to serve requests.") : el("ul", {}, problems.map((line) => el("li", { class: "bad" }, line))),
        el("p", { class: "soft" }, "Cluster ID: ", el("code", {}, status.clusterId || "none"), `, Raft term ${number(status.term)}`)));
  }
  await draw();
  every(2, async () => { if (!document.querySelector("dialog[open]")) await draw(); });
  return view;
}

function health(m) {
  if (!m.reachable) return badge("bad", "unreachable");
  return m.problem ? badge("bad", "unhealthy") : badge("good", "healthy");
}

// clock shows a member's clock offset from the responding node.
function clock(m) {
  if (m.clockAheadSeconds === undefined || !m.reachable) return "–";
  const ahead = m.clockAheadSeconds;
  if (Math.abs(ahead) <= 1) return "in sync";
  return el("span", { class: "bad" }, `${Math.abs(ahead).toFixed(1)} s ${ahead > 0 ? "fast" : "slow"}`);
}

// readiness fetches /readyz, which is plain text.
async function readiness() {
  const answer = await fetch("/readyz", { cache: "no-store" });
  return (await answer.text()).trim().split("\n");
}
