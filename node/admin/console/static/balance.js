// A consumer's prepaid balance, for the consumer page.

import { get, post } from "./api.js";
import { el, field, put, say, table } from "./dom.js";
import { number, when } from "./text.js";

const latest = 20; // top-ups shown

// balance shows the balance at a consumer's path, or nothing if the product has no balances.
export async function balance(path, { may, failed, every }) {
  const read = () => get(`${path}/balance?optional=true`);
  const first = await read();
  if (!first.prepaid && first.added === 0 && first.topUps.length === 0 && first.lostAllowance === 0) return "";
  const books = el("div", {});
  const term = (title, name) => ({ title, number: true, cell: (b) => number(b[name]) });
  const draw = (b) => put(books,
    table("Prepaid balance", [term("Top-ups", "added"), term("Paid", "paid"), term("Reserved", "reserved"), term("Lost", "lost"), term("Balance", "balance"), term("Unpaid", "unpaid")], [b]),
    b.lostAllowance > 0 && el("p", { class: "warn" }, `Allowance lost with failed nodes: ${number(b.lostAllowance)}.`),
    b.topUps.length > 0 && table("Latest top-ups", [
      { title: "ID", cell: (t) => el("code", {}, t.id) }, term("Amount", "amount"), { title: "Added", cell: (t) => when(t.at) },
    ], b.topUps.slice(-latest).reverse()));
  const amount = el("input", { type: "number", required: true, step: "1" });
  const id = el("input", { type: "text", required: true, spellcheck: "false", maxlength: "128" });
  const form = el("form", {},
    el("div", { class: "row top" }, field("Amount", amount, "negative to correct an error"), field("Top-up ID", id, "such as an invoice number")), el("button", {}, "Top up"));
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    try {
      const done = await post(`${path}/balance`, { id: id.value.trim(), amount: Number(amount.value) });
      say(`${done.repeated ? "This top-up was already applied. " : ""}The balance is ${number(done.balance)}.`, done.repeated ? "warn" : "good");
      form.reset();
      draw(done);
    } catch (error) {
      failed(error);
    }
  });
  draw(first);
  every(2, async () => draw(await read()));
  return el("section", { class: "card" }, books, may("support") && form);
}
