// Parses a pasted curl command.

// words splits a command as a shell does: quotes, backslashes, and $'…' with its escapes.
function words(text) {
  const all = [];
  let word = null;
  for (let i = 0; i < text.length; i++) {
    const c = text[i];
    if (/\s/.test(c)) {
      if (word !== null) all.push(word);
      word = null;
    } else if (c === "\\") {
      i++;
      if (text[i] === "\r" && text[i + 1] === "\n") i++;
      if (text[i] !== "\n" && i < text.length) word = (word ?? "") + text[i];
    } else if (c === "'" || c === '"' || (c === "$" && text[i + 1] === "'")) {
      const ansi = c === "$";
      const end = ansi ? "'" : c;
      word ??= "";
      for (i += ansi ? 2 : 1; text[i] !== end; i++) {
        if (i >= text.length) throw new Error(`The command is missing a closing ${end}.`);
        if (text[i] !== "\\" || end === "'" && !ansi) word += text[i];
        else if (!ansi) word += '"\\$`'.includes(text[i + 1]) ? text[++i] : text[i + 1] === "\n" ? (i++, "") : "\\";
        else if (text[++i] === "u") word += String.fromCharCode(parseInt(text.slice(i + 1, (i += 4) + 1), 16));
        else word += { n: "\n", r: "\r", t: "\t" }[text[i]] ?? text[i];
      }
    } else {
      word = (word ?? "") + c;
    }
  }
  if (word !== null) all.push(word);
  return all;
}

// Options that take a value, by purpose. The values of other options are ignored.
const valued = {
  "-X": "method", "--request": "method", "-H": "header", "--header": "header", "--url": "url", "-A": "User-Agent", "--user-agent": "User-Agent",
  "-e": "Referer", "--referer": "Referer", "-b": "Cookie", "--cookie": "Cookie", "-u": "user", "--user": "user", "--oauth2-bearer": "bearer", "--json": "json",
  "-d": "body", "--data": "body", "--data-raw": "body", "--data-binary": "body", "--data-ascii": "body", "--data-urlencode": "body", "-F": "form", "--form": "form", "-T": "upload", "--upload-file": "upload",
};
for (const name of ["-o", "--output", "-m", "--max-time", "--connect-timeout", "--cacert", "--cert", "-E", "--key", "--resolve", "--connect-to", "-w", "--write-out", "-x", "--proxy", "--retry", "-c", "--cookie-jar", "-D", "--dump-header", "--limit-rate", "--interface", "-K", "--config"]) valued[name] = "";

// curl returns {method, url, headers}, where headers is a list of [name, value]. It throws an Error for invalid
// input.
export function curl(command) {
  const args = words(command.trim().replace(/^\$\s+/, ""));
  if (!/(^|\/)curl(\.exe)?$/.test(args.shift() ?? "")) throw new Error("The command does not begin with curl.");
  let method = "", url = "", body = null, get = false, head = false;
  const headers = [];
  const has = (name) => headers.some(([n]) => n.toLowerCase() === name);
  while (args.length > 0) {
    let arg = args.shift(), value;
    if (!arg.startsWith("-") || arg === "-") {
      url ||= arg;
      continue;
    }
    if (!arg.startsWith("--")) { // -sXPOST is -s -X POST
      const at = [...arg].findIndex((c, i) => i > 0 && "-" + c in valued);
      const flags = at < 0 ? arg : arg.slice(0, at);
      if (flags.includes("G")) get = true;
      if (flags.includes("I")) head = true;
      if (at < 0) continue;
      value = arg.slice(at + 1) || undefined;
      arg = "-" + arg[at];
    } else if (arg.includes("=") && arg.split("=")[0] in valued) {
      [arg, value] = [arg.split("=")[0], arg.slice(arg.indexOf("=") + 1)];
    }
    if (arg === "--get") get = true;
    if (arg === "--head") head = true;
    if (!(arg in valued)) continue;
    value ??= args.shift();
    if (value === undefined) throw new Error(`${arg} has no value.`);
    switch (valued[arg]) {
      case "method": method = value; break;
      case "url": url = value; break;
      case "header": {
        const colon = value.indexOf(":");
        if (colon > 0 && value.slice(colon + 1).trim()) headers.push([value.slice(0, colon).trim(), value.slice(colon + 1).trim()]);
        break;
      }
      case "user": headers.push(["Authorization", "Basic " + btoa(String.fromCharCode(...new TextEncoder().encode(value)))]); break;
      case "bearer": headers.push(["Authorization", "Bearer " + value]); break;
      case "json": case "body": case "form": case "upload":
        body = body === null ? value : `${body}&${value}`;
        if (valued[arg] === "upload") method ||= "PUT";
        if (valued[arg] === "json") for (const name of ["Content-Type", "Accept"]) if (!has(name.toLowerCase())) headers.push([name, "application/json"]);
        break;
      case "": break;
      default: headers.push([valued[arg], value]);
    }
  }
  if (!url) throw new Error("The command has no URL.");
  if (get && body !== null) url += (url.includes("?") ? "&" : "?") + body;
  if (!get && body !== null && !has("content-type")) headers.push(["Content-Type", "application/x-www-form-urlencoded"]);
  return { method: method || (head ? "HEAD" : body !== null && !get ? "POST" : "GET"), url, headers };
}
