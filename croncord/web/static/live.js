// Live regions, list filters, and the banner for a node that does not respond.

import { asking, at, read } from "./ask.js";
import { connect } from "./events.js";
import { tick } from "./times.js";

const PULSE_MS = 2000;
const PAGE_MS = 9000;
const PATIENCE_MS = 5000;
const FILTER_MS = 150;

const sent = new WeakMap(); // region → its HTML as the server sent it
const newer = new Map(); // the same, held back
const hasContent = Boolean(document.querySelector("main [data-live-region]"));
const isSignedIn = "signedIn" in document.body.dataset;
const newerButton = document.getElementById("newer");
let looking = null;
let lastPage = Date.now();
let lastAnswer = 0;
let notBefore = 0;
let wanted = null; // the headers of the next refresh
let isSilent = false;

const regions = () => document.querySelectorAll("[data-live-region]");

function focusables(region) {
  return [...region.querySelectorAll("a[href], button, input, select, summary, [tabindex]")];
}

function swap(region, html) {
  const focused = focusables(region).indexOf(document.activeElement);
  const open = [...region.querySelectorAll("details")].map((it) => it.open);
  const ticked = [...region.querySelectorAll(":checked")].map((it) => `${it.name}=${it.value}`);
  region.innerHTML = html;
  for (const box of ticked.length ? region.querySelectorAll("[type=checkbox]") : []) {
    box.checked ||= ticked.includes(`${box.name}=${box.value}`);
  }
  sent.set(region, html);
  newer.delete(region);
  region.querySelectorAll("details").forEach((it, index) => (it.open = open[index] ?? it.open));
  if (focused >= 0) focusables(region)[focused]?.focus({ preventScroll: true });
  tick();
}

function ids(root) {
  return [...root.querySelectorAll("[data-live-rows] > tr")].map((row) => row.id).join(" ");
}

function update(region, fresh) {
  const html = fresh.innerHTML;
  if (sent.get(region) === html || region.querySelector("dialog[open]")) return;
  const isCalm = ids(region) === ids(fresh) || !ids(region) || !region.matches(":hover, :focus-within");
  if (isCalm) swap(region, html);
  else newer.set(region, html);
}

function show(fresh, take = update) {
  // After signing in again in another tab, forms belong to the new session.
  const token = fresh.querySelector('meta[name="csrf-token"]')?.content;
  for (const field of document.getElementsByName("csrf_token")) field.value = token || field.value;
  for (const region of regions()) {
    const other = fresh.querySelector(`[data-live-region="${region.dataset.liveRegion}"]`);
    if (other) take(region, other);
  }
  if (newerButton) newerButton.hidden = !newer.size;
  document.dispatchEvent(new CustomEvent("croncord:page", { detail: fresh }));
}

async function fetchPage(url, signal, headers) {
  const response = await fetch(url, { headers: { "X-Croncord-Live": "1", ...headers }, signal });
  lastAnswer = Date.now();
  if (response.status === 503) notBefore = lastAnswer + 1000 * response.headers.get("Retry-After");
  if (response.url.startsWith(at("/login"))) {
    away("signed-out");
    return null;
  }
  if (response.status >= 500 && response.status !== 503) return null;
  return read(response);
}

function away(why) {
  for (const banner of document.querySelectorAll("[data-why]")) banner.hidden = banner.dataset.why !== why;
  isSilent = why === "silent";
}

async function look(url, headers) {
  if (looking || document.hidden || !isSignedIn) return;
  looking = new AbortController();
  const patience = setTimeout(() => looking.abort(), PATIENCE_MS);
  try {
    const fresh = await fetchPage(url, looking.signal, headers);
    if (fresh) {
      away("");
      show(fresh);
    }
  } catch {
    away("silent");
  }
  clearTimeout(patience);
  looking = null;
  fetchWanted();
}

function fetchWanted() {
  if (!wanted || looking || document.hidden || Date.now() < notBefore) return;
  look(location.href, wanted);
  wanted = null;
  lastPage = Date.now();
}

function refresh({ detail } = {}) {
  if (hasContent) wanted = detail ? { "X-Croncord-Index": detail } : {};
  fetchWanted();
}

function startFilter(form) {
  const filter = asking(FILTER_MS, async (signal) => {
    const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
    const url = `${form.action}${query.size ? `?${query}` : ""}`;
    const fresh = await fetchPage(url, signal);
    if (!fresh) return;
    history.replaceState(null, "", url);
    show(fresh, (region, other) => swap(region, other.innerHTML));
  });
  form.addEventListener("input", filter);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    filter();
  });
}

export function startLive() {
  for (const region of regions()) sent.set(region, region.innerHTML);
  document.querySelectorAll("[data-live-form]").forEach(startFilter);
  document.addEventListener("croncord:refresh", refresh);
  newerButton?.addEventListener("click", () => {
    newer.forEach((html, region) => swap(region, html));
    newerButton.hidden = true;
  });
  setInterval(() => {
    if (wanted || Date.now() - lastPage > PAGE_MS) refresh();
    if (Date.now() - lastAnswer > 1000) look(at("/pulse"));
  }, PULSE_MS);
  document.addEventListener("visibilitychange", refresh);
  const hold = (event) => {
    if (!isSilent) return;
    event.preventDefault();
    event.stopPropagation();
  };
  document.addEventListener("submit", hold, true);
  if (hasContent && isSignedIn) connect();
}
