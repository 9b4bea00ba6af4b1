import { el, field } from "./dom.js";
import { badge, when } from "./text.js";

// soon is how long before its expiry a key is highlighted, which is also when the event is sent.
const soon = 14 * 86400 * 1000;

// expiry shows when an API key expires.
export function expiry({ expiresAt }) {
  if (!expiresAt) return "never";
  const left = Date.parse(expiresAt) - Date.now();
  return [when(expiresAt), " ", left <= 0 ? badge("bad", "expired") : left <= soon && badge("warn", "expires soon")];
}

// lastExpiry shows when the last of a consumer's keys expires.
export const lastExpiry = ({ keys }) => (keys.length === 0 ? "–" : expiry(keys.find((k) => !k.expiresAt) ?? keys.reduce((a, b) => (a.expiresAt > b.expiresAt ? a : b))));

// expiresField asks for a new key's expiry. It returns the field, and a function that returns its part of the request.
export function expiresField() {
  const input = el("input", { type: "text", placeholder: "90d", spellcheck: "false" });
  return [field("New key expires (optional)", input, "a duration or a date such as 2030-06-30; defaults to keyLifetime"), () => (input.value.trim() ? { expires: input.value.trim() } : {})];
}
