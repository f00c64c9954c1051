// Downloads only the parts of a page that this tab does not have. See croncord.web.pages.parts.

import { parseHtml } from "./ask.js";

let latest = [];

/** Return the headers for one request, and a function that turns its response into the whole page. */
export function changedParts() {
  const known = latest;
  async function read(response) {
    // Error pages arrive whole.
    if (!response.headers.get("Content-Type")?.startsWith("application/json")) return parseHtml(response);
    const { csrf, parts } = await response.json();
    latest = parts.flatMap((it) => (Array.isArray(it) ? known.slice(...it) : it));
    const page = new DOMParser().parseFromString(latest.map((it) => it.text).join(""), "text/html");
    page.querySelector('meta[name="csrf-token"]')?.setAttribute("content", csrf);
    return page;
  }
  return { headers: { "X-Croncord-Parts": known.map((it) => it.hash).join("") || "-" }, read };
}
