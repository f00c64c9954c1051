// Stores a draft of a form in the browser. main.js removes it once the job is saved.

import { debounce } from "./ask.js";

const DRAFT_MS = 500;
const SENT = "croncord-draft-sent";

const isJob = (form) => "jobForm" in form.dataset; // other forms start a run

function startDraft(form) {
  const key = `croncord-draft:${form.dataset.draft}`;
  const isSaved = ([name, value]) => typeof value === "string" && !/^(csrf_token$|secret\.)/.test(name);
  const values = () => JSON.stringify([...new FormData(form)].filter(isSaved));
  const stored = sessionStorage.getItem(key);
  if (stored) form.reset(); // some browsers refill part of it after Back
  const start = values();
  sessionStorage.removeItem(SENT); // the form is back, so saving failed
  if (stored && stored !== start && !document.querySelector(".problems")) {
    if (performance.getEntriesByType("navigation")[0].type === "back_forward") restore(form, stored);
    else if (isJob(form)) offerDraft(form, key, stored);
    else sessionStorage.removeItem(key);
  }
  const save = () => {
    try {
      if (values() === start) sessionStorage.removeItem(key);
      else sessionStorage.setItem(key, values());
    } catch {
      // storage is full; the form still has the values
    }
  };
  form.addEventListener("input", debounce(DRAFT_MS, save));
  addEventListener("pagehide", () => values() !== start && save());
  form.addEventListener("submit", () => {
    save();
    if (isJob(form)) sessionStorage.setItem(SENT, key);
  });
}

function offerDraft(form, key, stored) {
  const offer = document.getElementById("draft");
  offer.hidden = false;
  offer.addEventListener("click", ({ target }) => {
    if (target.value === "restore") restore(form, stored);
    else if (target.value === "forget") sessionStorage.removeItem(key);
    else return;
    offer.hidden = true;
  });
}

function reveal(field) {
  for (let it = field.closest("details"); it; it = it.parentElement.closest("details")) [it.open, it.hidden] = [true, false];
}

function restore(form, stored) {
  const shown = new FormData(form);
  for (const box of form.querySelectorAll("[type=checkbox]")) box.checked = false;
  for (const [name, value] of JSON.parse(stored)) {
    for (const field of form.querySelectorAll(`[name="${CSS.escape(name)}"]:not([data-off])`)) {
      if (field.type === "checkbox") field.checked ||= field.value === value;
      else if (field.type === "radio") field.checked = field.value === value;
      else field.value = value;
      if (!shown.getAll(name).includes(value)) reveal(field);
      field.dispatchEvent(new Event("input", { bubbles: true }));
    }
  }
}

document.querySelectorAll("[data-draft]").forEach(startDraft);
