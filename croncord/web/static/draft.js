// Stores a draft of a form in the browser. main.js removes it once the job is saved.

import { debounce } from "./ask.js";

const DRAFT_MS = 500;
const SENT = "croncord-draft-sent";

const isJob = (form) => "jobForm" in form.dataset; // other forms start a run
const sorted = (values) => JSON.stringify(JSON.parse(values).sort()); // adding a setting moves its fields

function startDraft(form) {
  const key = `croncord-draft:${form.dataset.draft}`;
  const isSaved = ([name, value]) => typeof value === "string" && !/^(csrf_token$|secret\.)/.test(name);
  const values = () => JSON.stringify([...new FormData(form)].filter(isSaved));
  const stored = sessionStorage.getItem(key);
  if (stored) form.reset(); // some browsers refill part of it after Back
  const start = sorted(values());
  const isChanged = (text) => sorted(text) !== start;
  sessionStorage.removeItem(SENT); // the form is back, so saving failed
  if (stored && isChanged(stored) && !document.querySelector(".problems")) {
    if (performance.getEntriesByType("navigation")[0].type === "back_forward") restore(form, stored);
    else if (isJob(form)) offerDraft(form, key, stored);
    else sessionStorage.removeItem(key);
  }
  const save = () => {
    try {
      if (isChanged(values())) sessionStorage.setItem(key, values());
      else sessionStorage.removeItem(key);
    } catch {
      // storage is full; the form still has the values
    }
  };
  form.addEventListener("input", debounce(DRAFT_MS, save));
  addEventListener("pagehide", () => isChanged(values()) && save());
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
  if (isJob(field.form)) field.dispatchEvent(new Event("croncord:restored", { bubbles: true }));
  else for (let it = field.closest("details"); it; it = it.parentElement.closest("details")) it.open = true;
}

function restore(form, stored) {
  const shown = new FormData(form);
  const ticked = [...form.querySelectorAll("[type=checkbox]:checked")];
  for (const box of ticked) box.checked = false;
  for (const [name, value] of JSON.parse(stored)) {
    for (const field of form.querySelectorAll(`[name="${CSS.escape(name)}"]:not([data-off])`)) {
      if (field.type === "checkbox") field.checked ||= field.value === value;
      else if (field.type === "radio") field.checked = field.value === value;
      else field.value = value;
      if (!shown.getAll(name).includes(value)) reveal(field);
      field.dispatchEvent(new Event("input", { bubbles: true }));
    }
  }
  for (const box of ticked.filter((it) => !it.checked)) {
    reveal(box);
    box.dispatchEvent(new Event("input", { bubbles: true }));
  }
}

document.querySelectorAll("[data-draft]").forEach(startDraft);
