// Fills a job's status card with the last log lines of its running run.

const POLL_MS = 2000;
const TIMEOUT_MS = 5000;

let [url, text] = ["", ""];

// A live update replaces the card with an empty one.
function show() {
  const box = document.querySelector("[data-tail]");
  const wanted = box?.querySelector("a").href ?? "";
  if (wanted !== url) [url, text] = [wanted, ""];
  const lines = box?.querySelector("span");
  if (lines && lines.textContent !== text) lines.textContent = text;
}

async function load(from) {
  try {
    const options = { headers: { "X-Croncord-Live": "1" }, signal: AbortSignal.timeout(TIMEOUT_MS) };
    const response = await fetch(from, options);
    const fresh = await response.text();
    if (response.ok && !response.redirected && from === url) text = fresh;
  } catch {
    // The page shows by itself that it is out of date.
  }
}

async function poll() {
  show();
  if (url && !document.hidden) await load(url);
  show();
  setTimeout(poll, POLL_MS);
}

document.addEventListener("croncord:page", show);
poll();
