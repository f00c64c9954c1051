// Live regions, list filters, and the marks of a page that cannot refresh.
// After `GRACE_MS`, such a page turns gray, says "Not updating", and shows the reason and the age of
// its data. It recovers by itself, unless the user needs to sign in again.

import { debounce, urlFor, parseHtml } from "./ask.js";
import { connect } from "./events.js";
import { changedParts } from "./parts.js";
import { serverNow, tick } from "./times.js";

const PULSE_MS = 2000;
const PAGE_MS = 9000;
const HIDDEN_MS = 30000;
const TIMEOUT_MS = 5000;
const GRACE_MS = 10000; // outlasts a failover, and a few requests that a proxy sends to a frozen node
const WAKE_GRACE_MS = 2000;
const FILTER_MS = 150;
const REST_FACTOR = 4; // so changes keep a node busy with this tab for at most a fifth of the time
const INDEX_HEADER = "X-Croncord-Index";
const PULSE_URL = urlFor("/pulse");

const sent = new WeakMap(); // region → its markup as the server sent it
const newer = new Map(); // region → deferred HTML
const deadlines = new Map(); // reason → timer that marks the page as stale, unless a response cancels it
const isSignedIn = "signedIn" in document.body.dataset;
const banner = document.querySelector("[data-away] .banner");
const newerButton = document.getElementById("newer");
let hasContent = Boolean(document.querySelector("main [data-live-region]"));
let isRefreshing = false;
let departures = 0;
let lastBeat = Date.now();
let updatedAt = serverNow();
let lastPage = Date.now();
let lastReply = 0;
let notBefore = 0;
let pending = null; // the headers of the next refresh
let rest = null; // the timer until which changes in the cluster wait
let stale = ""; // the reason, which selects the banner's text
let token = tokenOf(document);

const plainTitle = document.title.slice(titlePrefix().length);

function titlePrefix() {
  if (stale) return "Not updating · ";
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
  const menu = region.querySelector(".menu:popover-open")?.id;
  region.innerHTML = html;
  if (menu) region.querySelector(`[popovertarget="${menu}"]`)?.click();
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
  setStale(stale);
  if (newerButton) newerButton.hidden = !newer.size;
  document.dispatchEvent(new CustomEvent("croncord:page", { detail: fresh }));
}

function setStale(why) {
  stale = why;
  document.body.toggleAttribute("data-stale", Boolean(why));
  banner.hidden = !why;
  for (const text of banner.querySelectorAll("[data-why]")) text.hidden = text.dataset.why !== why;
  document.title = titlePrefix() + plainTitle;
  if (!why) return;
  for (const claim of document.querySelectorAll("[data-stale-text]")) {
    claim.textContent = claim.dataset.staleText;
    sent.delete(claim.closest("[data-live-region]"));
  }
  const since = new Date(updatedAt).toISOString();
  banner.querySelector("[data-updated]").innerHTML = `<time data-relative datetime="${since}"></time>`;
  tick();
}

function startDeadline(why, ms) {
  if (deadlines.has(why)) return;
  const expire = () => {
    if (!stale || why === "silent") setStale(why);
  };
  deadlines.set(why, setTimeout(expire, ms));
}

function cancelDeadline(why) {
  clearTimeout(deadlines.get(why));
  deadlines.delete(why);
}

function markCurrent() {
  cancelDeadline("failing");
  updatedAt = serverNow();
  setStale("");
}

/** Return a node's page and status. There is no page after an error, a timeout or a proxy's own response. */
async function fetchPage(url, headers, signal = AbortSignal.timeout(TIMEOUT_MS)) {
  const zone = document.querySelector("[data-drawn-in]")?.dataset.drawnIn ?? "";
  const parts = url === PULSE_URL ? { read: parseHtml } : changedParts();
  const visit = departures;
  let response, fresh;
  startDeadline("silent", GRACE_MS);
  try {
    response = await fetch(url, {
      headers: { "X-Croncord-Live": "1", "X-Croncord-Zone": zone, ...parts.headers, ...headers },
      signal,
    });
    fresh = await parts.read(response);
  } catch {
    const isUnreachable = url === PULSE_URL && !response && !signal.aborted && visit === departures;
    if (isUnreachable) setStale("silent");
    return {};
  }
  if (!fresh.querySelector('[data-live-region="banner"]')) return {};
  cancelDeadline("silent");
  lastReply = Date.now();
  if (response.status === 503) notBefore = lastReply + 1000 * response.headers.get("Retry-After");
  if (!response.url.startsWith(urlFor("/login"))) return { fresh, status: response.status };
  setStale("signed-out");
  return {};
}

async function fetchPulse() {
  if (!hasContent) startDeadline("failing", GRACE_MS);
  const { fresh, status } = await fetchPage(PULSE_URL);
  if (status !== 200) return;
  if (!hasContent) {
    markCurrent();
  } else if (stale === "silent" || stale === "signed-out") {
    setStale("failing"); // until the content is current too
    refresh();
  }
  show(fresh);
}

/** A list with an invalid filter has an error status, but is no error page. */
const isContent = (fresh, status) => status === 200 || fresh?.querySelector("main [data-live-region]");

/** Load the page of a renamed job, because the links in its charts have the old name. */
function followRename(fresh) {
  const [before, now] = [document, fresh].map((it) => it.querySelector("[rel=canonical]")?.getAttribute("href"));
  if (before && now && before !== now) location.replace(now + location.search + location.hash);
}

/** Return whether a node has said what the page is now. */
async function fetchContent(headers) {
  const wasAsleep = serverNow() - updatedAt > PAGE_MS + GRACE_MS;
  startDeadline("failing", wasAsleep ? WAKE_GRACE_MS : GRACE_MS);
  const path = document.body.dataset.livePath;
  const { fresh, status } = await fetchPage(path ? urlFor(path) + location.search : location.href, headers);
  if (status === 405) {
    hasContent = false; // the page is the response to a form
    return true;
  }
  if (!isContent(fresh, status)) return false;
  if (status === 403 || status === 404) setStale("gone");
  else markCurrent();
  show(fresh);
  followRename(fresh);
  return true;
}

async function fetchPending() {
  const isPaused = (document.hidden && !stale) || stale === "signed-out"; // the pulse notices a sign-in
  if (!pending || isRefreshing || isPaused || !isSignedIn || Date.now() < notBefore) return;
  if (rest && pending[INDEX_HEADER]) return;
  const headers = pending;
  [pending, isRefreshing, lastPage] = [null, true, Date.now()];
  const isDone = await fetchContent(headers).finally(() => (isRefreshing = false));
  if (!isDone) {
    pending = {}; // for the next beat
    return;
  }
  startRest(REST_FACTOR * (Date.now() - lastPage));
  fetchPending();
}

/** A user's action and the refresh after `PAGE_MS` do not wait for the end of a rest. */
function startRest(ms) {
  clearTimeout(rest);
  rest = setTimeout(() => {
    rest = null;
    fetchPending();
  }, ms);
}

/** A hidden tab only keeps its title current. */
function beat() {
  const isInDoubt = deadlines.size > 0 && !stale;
  if (document.hidden && !isInDoubt && Date.now() - lastBeat < HIDDEN_MS) return;
  lastBeat = Date.now();
  if (lastBeat - lastPage > PAGE_MS) refresh();
  else fetchPending();
  if (lastBeat - lastReply > 1000) fetchPulse();
}

function refresh({ detail } = {}) {
  if (hasContent) pending = detail ? { [INDEX_HEADER]: detail } : {};
  fetchPending();
}

function startFilter(form) {
  const filter = debounce(FILTER_MS, async (signal) => {
    const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
    const url = `${form.action}${query.size ? `?${query}` : ""}`;
    const { fresh, status } = await fetchPage(url, {}, signal);
    if (signal.aborted) return;
    history.replaceState(null, "", url);
    if (isContent(fresh, status)) show(fresh, (region, other) => swap(region, markup(other)));
    else refresh();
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
  if (isSignedIn) setInterval(beat, PULSE_MS);
  document.addEventListener("visibilitychange", refresh);
  // WebKit fails a pending poll when the user leaves, and Back restores the page with its banner.
  addEventListener("pagehide", () => {
    departures += 1;
    cancelDeadline("silent");
    cancelDeadline("failing");
    setStale("");
  });
  const block = (event) => {
    if (stale !== "silent") return;
    event.preventDefault();
    event.stopPropagation();
  };
  document.addEventListener("submit", block, true);
  if (hasContent && isSignedIn) connect();
}
