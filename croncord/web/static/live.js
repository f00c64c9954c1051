// Live regions, list filters, and the banner for a node that does not respond.

import { debounce, urlFor, parseHtml } from "./ask.js";
import { connect } from "./events.js";
import { changedParts } from "./parts.js";
import { tick } from "./times.js";

const PULSE_MS = 2000;
const PAGE_MS = 9000;
const TIMEOUT_MS = 5000;
const FILTER_MS = 150;
const PULSE_URL = urlFor("/pulse");

const sent = new WeakMap(); // region → its markup as the server sent it
const newer = new Map(); // region → deferred HTML
const hasContent = Boolean(document.querySelector("main [data-live-region]"));
const isSignedIn = "signedIn" in document.body.dataset;
const newerButton = document.getElementById("newer");
let request = null;
let lastPage = Date.now();
let lastReply = 0;
let notBefore = 0;
let pending = null; // the headers of the next refresh
let isOffline = false;
let token = tokenOf(document);

const plainTitle = document.title.slice(titlePrefix().length);

function titlePrefix() {
  const count = Number(document.querySelector("[data-problems]")?.dataset.problems);
  return count ? `(${count}) ` : "";
}

const regions = () => document.querySelectorAll("[data-live-region]");

function tokenOf(page) {
  return page.querySelector('meta[name="csrf-token"]')?.content;
}

function fillTokens() {
  for (const field of document.getElementsByName("csrf_token")) field.value = token;
}

/** A region's HTML without what differs in every response. `swap` fills that in. */
function markup(region) {
  const copy = region.cloneNode(true);
  for (const time of copy.querySelectorAll("time[data-relative], time[data-elapsed]")) time.textContent = "";
  for (const field of copy.querySelectorAll("[name=csrf_token]")) field.value = "";
  return copy.innerHTML;
}

function focusables(region) {
  return [...region.querySelectorAll("a[href], button, input, select, summary, [tabindex]")];
}

function swap(region, html) {
  const focused = focusables(region).indexOf(document.activeElement);
  const open = [...region.querySelectorAll("details")].map((it) => it.open);
  const checked = [...region.querySelectorAll(":checked")].map((it) => `${it.name}=${it.value}`);
  region.innerHTML = html;
  fillTokens();
  tick();
  for (const box of checked.length ? region.querySelectorAll("[type=checkbox]") : []) {
    box.checked ||= checked.includes(`${box.name}=${box.value}`);
  }
  sent.set(region, html);
  newer.delete(region);
  region.querySelectorAll("details").forEach((it, index) => (it.open = open[index] ?? it.open));
  if (focused >= 0) focusables(region)[focused]?.focus({ preventScroll: true });
}

function ids(root) {
  return [...root.querySelectorAll("[data-live-rows] > tr")].map((row) => row.id).join(" ");
}

function update(region, fresh) {
  const html = markup(fresh);
  newer.delete(region);
  if (sent.get(region) === html || region.querySelector("dialog[open]")) return;
  const canSwap = ids(region) === ids(fresh) || !ids(region) || !region.matches(":hover, :focus-within");
  if (canSwap) swap(region, html);
  else newer.set(region, html);
}

function show(fresh, apply = update) {
  // After signing in again in another tab, forms belong to the new session.
  token = tokenOf(fresh) || token;
  fillTokens();
  for (const region of regions()) {
    const other = fresh.querySelector(`[data-live-region="${region.dataset.liveRegion}"]`);
    if (other) apply(region, other);
  }
  document.title = titlePrefix() + plainTitle;
  if (newerButton) newerButton.hidden = !newer.size;
  document.dispatchEvent(new CustomEvent("croncord:page", { detail: fresh }));
}

async function fetchPage(url, signal, headers) {
  const zone = document.querySelector("[data-drawn-in]")?.dataset.drawnIn ?? "";
  const parts = url === PULSE_URL ? { read: parseHtml } : changedParts();
  const response = await fetch(url, {
    headers: { "X-Croncord-Live": "1", "X-Croncord-Zone": zone, ...parts.headers, ...headers },
    signal,
  });
  lastReply = Date.now();
  if (response.status === 503) notBefore = lastReply + 1000 * response.headers.get("Retry-After");
  if (response.url.startsWith(urlFor("/login"))) {
    setBanner("signed-out");
    return null;
  }
  if (response.status >= 500 && response.status !== 503) return null;
  return parts.read(response);
}

function setBanner(why) {
  for (const banner of document.querySelectorAll("[data-why]")) banner.hidden = banner.dataset.why !== why;
  isOffline = why === "silent";
}

async function poll(url, headers) {
  if (request || document.hidden || !isSignedIn) return;
  request = new AbortController();
  const timeout = setTimeout(() => request.abort(), TIMEOUT_MS);
  try {
    const fresh = await fetchPage(url, request.signal, headers);
    if (fresh) {
      setBanner("");
      show(fresh);
    }
  } catch {
    if (request.signal.reason !== "left") setBanner("silent");
  }
  clearTimeout(timeout);
  request = null;
  fetchPending();
}

function fetchPending() {
  if (!pending || request || document.hidden || Date.now() < notBefore) return;
  poll(location.href, pending);
  pending = null;
  lastPage = Date.now();
}

function refresh({ detail } = {}) {
  if (hasContent) pending = detail ? { "X-Croncord-Index": detail } : {};
  fetchPending();
}

function startFilter(form) {
  const filter = debounce(FILTER_MS, async (signal) => {
    const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
    const url = `${form.action}${query.size ? `?${query}` : ""}`;
    const fresh = await fetchPage(url, signal);
    if (!fresh) return;
    history.replaceState(null, "", url);
    show(fresh, (region, other) => swap(region, markup(other)));
  });
  form.addEventListener("input", filter);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    filter();
  });
}

export function startLive() {
  for (const region of regions()) sent.set(region, markup(region));
  document.querySelectorAll("[data-live-form]").forEach(startFilter);
  document.addEventListener("croncord:refresh", refresh);
  newerButton?.addEventListener("click", () => {
    newer.forEach((html, region) => swap(region, html));
    newerButton.hidden = true;
  });
  setInterval(() => {
    if (pending || Date.now() - lastPage > PAGE_MS) refresh();
    if (Date.now() - lastReply > 1000) poll(PULSE_URL);
  }, PULSE_MS);
  document.addEventListener("visibilitychange", refresh);
  // WebKit fails a pending poll when the user leaves, and Back restores the page with its banner.
  addEventListener("pagehide", () => {
    request?.abort("left");
    setBanner("");
  });
  const block = (event) => {
    if (!isOffline) return;
    event.preventDefault();
    event.stopPropagation();
  };
  document.addEventListener("submit", block, true);
  if (hasContent && isSignedIn) connect();
}
