// The script editor: indentation, line numbers, highlighting and syntax checks.

import { debounce, urlFor } from "./ask.js";
import { tokenize } from "./script-colours.js";

const CHECK_MS = 700;
const ROWS_MAX = 24;
const OVERSCAN = 30; // lines rendered beyond the viewport, for scrolling

/** Replace a range as typing would, so Undo works. */
function type(box, text, from = box.selectionStart, to = box.selectionEnd) {
  box.setSelectionRange(from, to);
  document.execCommand(text ? "insertText" : "delete", false, text);
}

const lineStart = (text, pos) => text.slice(0, pos).lastIndexOf("\n") + 1;

function indent(box, outdent) {
  const { value, selectionStart: start, selectionEnd: end } = box;
  const step = /^(\t| {2,8})\S/m.exec(value)?.[1] ?? "    ";
  if (start === end && !outdent) return type(box, step);
  const from = lineStart(value, start);
  const isWhole = end > start && value[end - 1] === "\n"; // excludes the next line
  const rest = isWhole ? end - 1 : value.indexOf("\n", end);
  const to = rest < 0 ? value.length : rest;
  const old = value.slice(from, to);
  const back = new RegExp(`^(\t| {1,${step.length}})`, "gm");
  const text = outdent ? old.replace(back, "") : old.replace(/^(?=.)/gm, step);
  if (text === old) return;
  type(box, text, from, to);
  const caret = Math.max(from, start + text.length - old.length);
  if (start === end) box.setSelectionRange(caret, caret);
  else box.setSelectionRange(from, from + text.length + isWhole);
}

function startKeys(box) {
  let editing = false; // until then, Tab moves the focus
  box.addEventListener("focus", () => (editing = false));
  for (const name of ["click", "input"]) box.addEventListener(name, () => (editing = true));
  box.addEventListener("keydown", (event) => {
    const { key, code, shiftKey } = event;
    if (event.isComposing || event.ctrlKey || event.altKey || event.metaKey) return;
    if (key === "Tab" || code === "Tab") {
      // WebKit reports Shift+Tab only in `code`
      if (!editing) return;
      event.preventDefault();
      indent(box, shiftKey);
    } else if (key === "Enter") {
      const { value, selectionStart: pos } = box;
      const [spaces] = /^[\t ]*/.exec(value.slice(lineStart(value, pos), pos));
      if (!spaces) return;
      event.preventDefault();
      type(box, `\n${spaces}`);
    } else if (key !== "Shift") editing = key !== "Escape";
  });
}

function startNumbers(box) {
  const numbers = box.previousElementSibling;
  let shown = 0;
  const count = () => {
    const lines = box.value.split("\n").length;
    if (lines !== shown) numbers.textContent = Array.from({ length: lines }, (_, i) => i + 1).join("\n");
    box.rows = Math.max(box.rows, Math.min(lines, ROWS_MAX));
    shown = lines;
  };
  box.addEventListener("input", count);
  box.addEventListener("scroll", () => (numbers.scrollTop = box.scrollTop));
  count();
}

function tokenSpan(tone, text) {
  const span = document.createElement("span");
  if (tone) span.className = `tone t-${tone}`;
  span.textContent = text;
  return span;
}

const highlight = (text, from, to) => Array.from(tokenize(text, from, to), (it) => tokenSpan(...it));

/** Draw the visible lines over the textarea's hidden text. Return the repaint function. */
function startOverlay(box, errors) {
  const overlay = document.createElement("div");
  overlay.className = "picture";
  overlay.ariaHidden = "true";
  box.parentElement.prepend(overlay);

  function lines(text, first, count) {
    const parts = [tokenSpan("", "\n".repeat(first))];
    let from = 0;
    for (let line = 0; line < first; line += 1) from = text.indexOf("\n", from) + 1;
    let to = from;
    for (let line = first + 1; line <= first + count && to <= text.length; line += 1) {
      const end = text.indexOf("\n", to);
      const message = errors.get(line);
      to = end < 0 ? text.length : end;
      if (message) {
        parts.push(...highlight(text, from, to), tokenSpan("bad", `  ← ${message}`));
        from = to;
      }
      to += 1;
    }
    return [...parts, ...highlight(text, from, to)];
  }

  const paint = () => {
    overlay.replaceChildren(); // if empty, the textarea shows its text
    if (!box.value) return; // and its placeholder
    const height = parseFloat(getComputedStyle(box).lineHeight);
    const first = Math.max(0, Math.floor(box.scrollTop / height) - OVERSCAN);
    const shown = document.createElement("pre");
    shown.append(...lines(box.value, first, Math.ceil(box.clientHeight / height) + 2 * OVERSCAN));
    shown.style.translate = `${-box.scrollLeft}px ${-box.scrollTop}px`;
    overlay.style.width = `${box.clientWidth}px`;
    overlay.style.height = `${box.clientHeight}px`;
    overlay.append(shown);
  };
  for (const name of ["input", "scroll"]) box.addEventListener(name, paint);
  addEventListener("pageshow", paint);
  new ResizeObserver(paint).observe(box);
  return paint;
}

function startFindings(box, errors, paint) {
  const findings = document.getElementById("script-findings");
  const image = box.form.elements["container.image"];
  const check = debounce(CHECK_MS, async (signal) => {
    const body = new FormData();
    body.set("csrf_token", box.form.elements.csrf_token.value);
    body.set("script", box.value);
    body.set("script.cr", box.form.elements["script.cr"].value);
    body.set(image.name, image.value);
    const headers = { "X-Croncord-Live": "script" };
    const response = await fetch(urlFor("/jobs/check"), { method: "POST", body, headers, signal });
    if (!response.ok || response.redirected) return;
    findings.innerHTML = await response.text();
    errors.clear();
    for (const it of findings.querySelectorAll("[data-caret]")) {
      errors.set(Number(it.dataset.caret), it.nextSibling.textContent.trim());
    }
    paint();
  });
  for (const it of [box, image]) it.addEventListener("input", check);
}

export function startScriptBox(form) {
  const box = form.elements.script;
  startKeys(box);
  startNumbers(box);
  const errors = new Map(); // line → message
  startFindings(box, errors, startOverlay(box, errors));
}
