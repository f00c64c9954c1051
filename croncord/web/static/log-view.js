// Streams the log as rendered HTML, pausing while the tab is hidden.

import { releaseSlot, takeSlot } from "./events.js";
import { startLineLinks } from "./log-lines.js";

const LINES_MAX = 20000;
const CHARACTERS_MAX = 4_000_000;
const CHUNK_LINES = 100;
const NEAR_END_PX = 40;
const STATUS_MS = 10000;
const SILENCE_MS = 8000;

const progressBar = () => document.querySelector("[data-log-progress]");

export function startLogView() {
  const box = document.querySelector("[data-log]");
  if (!box) return;
  const view = box.querySelector("[data-log-view]");
  const last = view.querySelector("[data-log-unfinished]");
  const status = box.querySelector("[data-log-status]");
  const follow = box.querySelector("[data-log-follow]");
  const [chunks, queue] = [[], []];
  let [source, opening, cursor, lines, statusAt, top] = [null, false, box.dataset.place, 0, 0, 0];
  let characters = 0;
  let [percent, heardAt, knownEnd] = [null, Date.now(), cursor];

  // Append and scroll in one step, so a position above `top` means that the user scrolled.
  const show = () => {
    queue.splice(0).forEach(append);
    let y = follow?.checked ? view.scrollHeight : view.scrollTop;
    while ((lines > LINES_MAX || characters > CHARACTERS_MAX) && chunks.length > 1) {
      const { pre, count, size } = chunks.shift();
      if (!follow?.checked) y -= pre.offsetHeight; // WebKit would shift the view
      pre.remove();
      lines -= count;
      characters -= size;
    }
    if (view.scrollTop !== y) view.scrollTop = y;
    top = view.scrollTop;
  };
  const setStatus = (text) => {
    statusAt = Date.now();
    status.textContent = text;
  };

  function showProgress(value) {
    const bar = progressBar();
    if (!bar) return; // a test run, or a finished one
    bar.hidden = false;
    bar.querySelector("progress").value = percent = value;
    bar.querySelector("span").textContent = `${value} %`;
  }

  // A refresh reads only the last lines, which may not have the last percentage.
  function keepProgress() {
    const bar = progressBar();
    if (bar && !bar.hidden) percent = bar.querySelector("progress").value;
    else if (percent !== null) showProgress(percent);
  }

  function append({ lines: html, count, unfinished, progress }) {
    if (progress !== null) showProgress(progress);
    view.querySelector("[data-log-empty]")?.remove();
    if (count) {
      let chunk = chunks.at(-1);
      if (!chunk || chunk.count + count > CHUNK_LINES) {
        if (chunk) {
          chunk.pre.classList.add("full"); // skips layout while off screen
          chunk.pre.style.containIntrinsicHeight = `auto ${chunk.count * 1.55}em`;
        }
        chunk = { pre: document.createElement("pre"), count: 0, size: 0 };
        chunks.push(chunk);
        last.before(chunk.pre);
      }
      chunk.pre.insertAdjacentHTML("beforeend", html);
      chunk.count += count;
      chunk.size += html.length;
      lines += count;
      characters += html.length;
    }
    if (last.innerHTML !== unfinished) last.innerHTML = unfinished;
    if (Date.now() - statusAt > STATUS_MS) setStatus(`Running, ${lines.toLocaleString("en")} new lines`);
  }

  // Without a slot, the server closes after the available data and the browser reconnects.
  async function open() {
    if (source || opening || !box.dataset.log || !box.isConnected || document.hidden) return;
    opening = true;
    const hasSlot = await takeSlot();
    opening = false;
    const stream = new EventSource(
      `${box.dataset.log}&from=${encodeURIComponent(cursor)}${hasSlot ? "" : "&once=1"}`,
    );
    source = stream;
    const on = (kind, handle) => {
      stream.addEventListener(kind, (event) => {
        heardAt = Date.now();
        if (!box.isConnected) close(); // another log replaced this one
        if (stream === source) handle(event);
        else stream.close(); // WebKit reopens it when the page is restored
      });
    };
    on("lines", (event) => {
      cursor = event.lastEventId || cursor;
      if (queue.push(JSON.parse(event.data)) === 1) requestAnimationFrame(show);
    });
    on("end", ({ data }) => {
      close();
      box.dataset.log = "";
      setStatus(JSON.parse(data).ended);
      document.dispatchEvent(new Event("croncord:refresh"));
    });
    on("error", () => {
      if (hasSlot) setStatus("Reconnecting…");
      if (stream.readyState === EventSource.CLOSED) {
        close();
        setTimeout(open, 2000);
      }
    });
    on("open", () => setStatus(status.dataset.open ?? "Running"));
  }

  function close() {
    show(); // hidden pages get no animation frames
    if (source) releaseSlot();
    source?.close();
    source = null;
  }

  // A stream from a frozen node stays open, while the page's refreshes show that the log has changed.
  function replaceSilentStream(end) {
    if (!source || Date.now() - heardAt < SILENCE_MS) return;
    if (end === knownEnd && source.readyState === EventSource.OPEN) return;
    [knownEnd, heardAt] = [end, Date.now()];
    close();
    open();
  }

  view.addEventListener("scroll", () => {
    const below = view.scrollHeight - view.clientHeight - view.scrollTop;
    if (follow && view.scrollTop < top && below > 1) follow.checked = false;
    else if (follow && view.scrollTop > top && below < NEAR_END_PX) follow.checked = true;
    top = view.scrollTop;
  });
  const wheel = ({ deltaY }) => {
    if (follow && deltaY < 0 && view.scrollTop > 0) follow.checked = false; // before the next lines scroll back
  };
  view.addEventListener("wheel", wheel, { passive: true });
  follow?.addEventListener("change", show);
  document.addEventListener("visibilitychange", () => (document.hidden ? close() : open()));
  document.addEventListener("croncord:page", ({ detail }) => {
    const fresh = detail.querySelector("[data-log]");
    if (fresh && fresh.dataset.attempt !== box.dataset.attempt) location.reload(); // a new attempt
    else if (fresh) replaceSilentStream(fresh.dataset.place);
    keepProgress();
  });
  keepProgress();
  if (view.hasAttribute("data-log-at-end")) view.scrollTop = view.scrollHeight;
  top = view.scrollTop;
  startLineLinks(box, view);
  open();
}
