// A sparkline of the last hour, with one bar per minute and errors at the bottom.

import { svg } from "./dom.js";
import { rate } from "./text.js";

const height = 28;

// spark draws an API's overview data. now is the time of the response.
export function spark(d, { to, now }) {
  const count = d.requests.length;
  if (count === 0) return "no requests";
  // Extrapolate the current minute to its full length.
  const scale = (list, i) => (list[i] ?? 0) * (i === count - 1 ? 60 / Math.max(10, now - (to - 60) + 1) : 1);
  const most = Math.max(...d.requests.map((_, i) => scale(d.requests, i)));
  const paths = { ok: "", client: "", server: "" };
  for (let i = 0; i < count; i++) {
    let y = height;
    const parts = { server: scale(d.serverErrors, i), client: scale(d.clientErrors, i) };
    parts.ok = scale(d.requests, i) - parts.server - parts.client;
    for (const [name, n] of Object.entries(parts)) {
      if (n <= 0) continue;
      const top = y - Math.max(1, (n * (height - 1)) / most);
      paths[name] += `M${2 * i + 1} ${y.toFixed(1)}V${top.toFixed(1)}`;
      y = top;
    }
  }
  return svg("svg", { class: "spark", viewBox: `0 0 ${2 * count} ${height}`, preserveAspectRatio: "none", role: "img", "aria-label": `Last hour: up to ${rate(most / 60)} requests per second` },
    ...Object.entries(paths).filter(([, d]) => d).map(([name, d]) => svg("path", { class: name, d })));
}
