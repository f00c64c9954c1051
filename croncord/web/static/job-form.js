// The job form: live preview, script upload, validation and test runs.

import { debounce, urlFor } from "./ask.js";
import { startJobFile } from "./job-file.js";
import { setValue, startPickers } from "./job-pickers.js";
import { startLogView } from "./log-view.js";
import { startScriptBox } from "./script-box.js";
import { tick } from "./times.js";
import { startUrlTemplate } from "./url-template.js";

const WAIT_MS = 150;

function startPreview(form) {
  const { schedule, timezone } = form.elements;
  const isRelevant = (name) => /^(heartbeat|schedule|timezone|dst|target|calendars|business|after|tags|secrets|container\.image)/.test(name);
  const box = document.getElementById("preview");
  const reading = document.getElementById("reading");
  const preview = debounce(WAIT_MS, async (signal) => {
    const fields = [...new FormData(form)].filter(([name]) => isRelevant(name));
    const response = await fetch(`${urlFor("/jobs/preview")}?${new URLSearchParams(fields)}`, { signal });
    if (!response.ok || response.redirected) return;
    box.innerHTML = await response.text();
    reading.replaceChildren(box.querySelector("template").content);
    form.dispatchEvent(new Event("croncord:preview"));
    for (const field of [schedule, timezone]) {
      field.ariaInvalid = reading.querySelector(`[data-problem="${field.name}"]`) ? "true" : null;
    }
    tick();
  });
  form.addEventListener("input", ({ target }) => isRelevant(target.name) && preview());
  // Leaving the page cancels a pending request, and Back can restore the page as it was.
  addEventListener("pageshow", ({ persisted }) => persisted && preview());
  form.addEventListener("click", ({ target }) => {
    if (!target.dataset.preset) return;
    if (form.elements.preset) form.elements.preset.value = ""; // the user chose this schedule
    setValue(schedule, target.dataset.preset);
    schedule.focus();
  });
}

// The first upstream job replaces the schedule that a new form suggested.
function startScheduleSwitch(form) {
  const { after, preset, schedule } = form.elements;
  const note = document.getElementById("schedule-dropped");
  schedule.addEventListener("input", () => (note.textContent = ""));
  after.addEventListener("input", () => {
    if (!after.value || !preset?.value || schedule.value !== preset.value) return;
    preset.value = "";
    setValue(schedule, "@manual");
    note.textContent = "The hourly schedule was changed to @manual, so this job runs only after its upstream jobs.";
  });
}

// A heartbeat job has its period next to the schedule. It replaces a suggested schedule.
function startHeartbeat(form) {
  const { heartbeat, expect_within_seconds: period, preset, schedule } = form.elements;
  const field = period.closest(".field");
  const home = field.previousSibling;
  const place = () => (heartbeat.value ? form.querySelector("[data-for-heartbeats]").prepend(field) : home.after(field));
  for (const it of heartbeat) it.addEventListener("input", place);
  addEventListener("pageshow", place);
  period.addEventListener("input", () => heartbeat.value && schedule.value === preset?.value && setValue(schedule, "@manual"));
}

// A threshold or a heartbeat turns on its alert, but only once, so that the user can turn it off again.
function startAlerts(form) {
  const eventOf = JSON.parse(form.querySelector("[data-event-of-field]").dataset.eventOfField);
  const { turned_on: turnedOn } = form.elements;
  form.addEventListener("input", ({ target, isTrusted }) => {
    const event = eventOf[target.name];
    if (!isTrusted || !event || !target.value.trim() || turnedOn.value.includes(event)) return;
    turnedOn.value = turnedOn.value ? `${turnedOn.value}, ${event}` : event;
    form.querySelector(`[name="notify.on"][value="${event}"]`).checked = true;
  });
}

function startSummaries(form) {
  const update = debounce(WAIT_MS, async (signal) => {
    const body = new URLSearchParams([...new FormData(form)].filter(([name]) => !name.startsWith("script")));
    const headers = { "X-Croncord-Live": "summaries" };
    const response = await fetch(urlFor("/jobs/check"), { method: "POST", body, headers, signal });
    if (!response.ok || response.redirected) return;
    const summaries = await response.json();
    for (const it of form.querySelectorAll("[data-summary]")) it.textContent = summaries[it.dataset.summary];
  });
  const updateIfClosed = ({ target }) => target.closest("details:not([open])") && update();
  for (const name of ["toggle", "input"]) form.addEventListener(name, updateIfClosed, true);
}

function startScript(form) {
  const { script: text, script_file: file, "container.image": image, "container.command": command, "container.args": args } = form.elements;
  const facts = form.querySelector("[data-script-facts]");
  const hint = document.getElementById("script-hint");

  const describe = () => {
    const [first, ...rest] = text.value.trimEnd().split("\n");
    const runs = first.startsWith("#!") ? `runs with ${first.slice(2).trim()}` : `no #! line: runs with /bin/${image.value ? "sh" : "bash"}`;
    const alone = image.value && ["", text.dataset.template.trim()].includes(text.value.trim());
    if (command.value || args.value) facts.textContent = "Leave empty: the container runs a command";
    else facts.textContent = alone ? "No commands: the image runs its own" : `${rest.length + 1} line${rest.length ? "s" : ""}, ${runs}`;
  };

  async function load(source) {
    try {
      if (source.size > Number(file.dataset.max)) throw new RangeError();
      const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
      const content = decoder.decode(await source.arrayBuffer());
      if (content.includes("\0")) throw new TypeError();
      const breaks = content.split("\r\n").length - 1;
      text.value = content.replace("\ufeff", "");
      file.value = "";
      const notes = [`${source.name} is loaded in the editor but not saved.`];
      if (content.startsWith("\ufeff")) notes.push("Its byte order mark was removed.");
      if (breaks) notes.push(`${breaks} Windows line endings were converted to LF.`);
      hint.textContent = notes.join(" ");
      text.dispatchEvent(new Event("input", { bubbles: true }));
    } catch (error) {
      const why = error instanceof RangeError ? "larger than 1 MiB" : "not UTF-8 text";
      hint.textContent = `${source.name} is ${why} and will be rejected.`;
    }
  }

  for (const it of [text, image, command, args]) it.addEventListener("input", describe);
  file.addEventListener("change", () => file.files[0] && load(file.files[0]));
  document.addEventListener("click", ({ target }) => {
    const line = Number(target.dataset?.caret);
    if (!line) return;
    const before = text.value.split("\n").slice(0, line - 1).join("\n").length + (line > 1);
    text.focus();
    text.setSelectionRange(before, before);
    text.scrollTop = ((line - 4) * text.scrollHeight) / text.value.split("\n").length;
  });
  describe();
}

// Check and test run: submit the form and show the response beside it.
function startActions(form) {
  form.addEventListener("click", async (event) => {
    const { target } = event;
    const send = (body, headers) => fetch(target.formAction, { method: "POST", body, headers });
    if ("kill" in target.dataset) {
      const { ok } = await send(new URLSearchParams({ csrf_token: form.elements.csrf_token.value }));
      target.disabled = ok;
    }
    const box = document.getElementById(target.dataset.answer);
    if (!box) return;
    event.preventDefault();
    try {
      const response = await send(new FormData(form), { "X-Croncord-Live": "1" });
      if (!response.ok || response.redirected) throw new Error(response.statusText);
      box.innerHTML = await response.text();
    } catch {
      box.textContent = "No response. Try again in a moment.";
    }
    box.hidden = false;
    box.scrollIntoView({ block: "nearest" });
    if (target.dataset.answer === "trial") startLogView();
  });
}

const form = document.querySelector("[data-job-form]");
startPreview(form);
startScheduleSwitch(form);
startHeartbeat(form);
startAlerts(form);
startSummaries(form);
startScript(form);
startScriptBox(form);
startUrlTemplate(form);
startPickers(form);
startJobFile(form);
startActions(form);
