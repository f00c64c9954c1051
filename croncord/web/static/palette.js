// The command palette (Ctrl+K). It shows the results of /find.

import { debounce, fetchDocument } from "./ask.js";

const WAIT_MS = 120;

/** Return whether it opened; it needs a session. */
export function openPalette() {
  const dialog = document.getElementById("palette");
  if (!dialog || document.querySelector("dialog[open]")) return false;
  dialog.showModal();
  const input = dialog.querySelector("input");
  input.select();
  input.dispatchEvent(new Event("input"));
  return true;
}

export function startPalette() {
  const dialog = document.getElementById("palette");
  if (!dialog) return;
  const input = dialog.querySelector("input");
  const found = dialog.querySelector("[data-found]");
  const links = () => [...found.querySelectorAll("a")];

  const find = async (signal) => {
    const fresh = await fetchDocument(`${input.form.action}?q=${encodeURIComponent(input.value)}`, { signal });
    found.replaceChildren(...(fresh.querySelector("[data-found]")?.childNodes || []));
  };
  input.addEventListener("input", debounce(WAIT_MS, find));
  input.form.addEventListener("submit", async (event) => {
    event.preventDefault();
    await find();
    links()[0]?.click();
  });
  dialog.addEventListener("keydown", (event) => {
    const here = links().indexOf(document.activeElement);
    if (event.key === "ArrowDown") (links()[here + 1] || links()[0])?.focus();
    else if (event.key === "ArrowUp") (links()[here - 1] || input).focus();
    else if (event.key.length === 1 && here >= 0 && !event.ctrlKey && !event.metaKey) return input.focus();
    else return;
    event.preventDefault();
  });
  document.querySelector("[data-open-palette]").addEventListener("click", (event) => {
    if (openPalette()) event.preventDefault();
  });
}
