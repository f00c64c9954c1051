// The job form: live preview, choice of nodes, script upload and test runs.

import { debounce, parseHtml, urlFor } from "./ask.js";
import { entries, unquote } from "./field-text.js";
import { startJobFile } from "./job-file.js";
import { setValue, startPickers } from "./job-pickers.js";
import { focusField, reveal, startSettings } from "./job-settings.js";
import { startLogView } from "./log-view.js";
import { startScriptBox } from "./script-box.js";
import { startUrlTemplate } from "./url-template.js";

const WAIT_MS = 150;
const UPLOAD_MS = 30_000;
const IN_PREVIEW = /^(name|job_id|version|heartbeat|schedule|timezone|dst|target|calendars|business|after|tags|secrets|container\.image|notify|inherited|turned_on|expect_within|must_end_by)/;

function startPreview(form) {
  const { schedule, timezone } = form.elements;
  const preview = debounce(WAIT_MS, async (signal) => {
    const fields = [...new FormData(form)].filter(([name]) => IN_PREVIEW.test(name));
    const response = await fetch(`${urlFor("/jobs/preview")}?${new URLSearchParams(fields)}`, { signal });
    if (!response.ok || response.redirected) return;
    for (const { id, innerHTML } of (await parseHtml(response)).body.children) {
      const part = document.getElementById(id);
      if (part.innerHTML.trim() !== innerHTML.trim()) part.innerHTML = innerHTML; // a screen reader announces each change
    }
    form.dispatchEvent(new Event("croncord:preview"));
    for (const field of [schedule, timezone]) {
      field.ariaInvalid = form.querySelector(`[data-problem="${field.name}"]`) ? "true" : null;
    }
  });
  form.addEventListener("input", ({ target }) => IN_PREVIEW.test(target.name) && preview());
  // Leaving the page cancels a pending request, and Back can restore the page as it was.
  addEventListener("pageshow", ({ persisted }) => persisted && preview());
  form.addEventListener("click", ({ target }) => {
    if (!target.dataset.preset) return;
    if (form.elements.preset) form.elements.preset.value = ""; // the user chose this schedule
    setValue(schedule, target.dataset.preset);
    document.getElementById("presets").hidePopover();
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
  const field = period.closest(".slot > *");
  const place = () => {
    const slot = document.getElementById(heartbeat.checked ? "late-of-heartbeat" : "late-in-alerts");
    if (!slot.contains(field)) slot.append(field);
    if (period.value && !heartbeat.checked) document.getElementById("alerts").open = true;
  };
  heartbeat.addEventListener("input", place);
  addEventListener("pageshow", place);
  period.addEventListener("input", () => heartbeat.checked && schedule.value === preset?.value && setValue(schedule, "@manual"));
}

// A threshold or a heartbeat turns on its alert, but only once, so that the user can turn it off again.
function startAlerts(form) {
  const eventOf = JSON.parse(form.querySelector("[data-event-of-field]").dataset.eventOfField);
  const { turned_on: turnedOn } = form.elements;
  form.addEventListener("input", ({ target, isTrusted }) => {
    const event = eventOf[target.name];
    const isSet = target.type === "checkbox" ? target.checked : target.value.trim();
    if (!isTrusted || !event || !isSet || turnedOn.value.includes(event)) return;
    turnedOn.value = turnedOn.value ? `${turnedOn.value}, ${event}` : event;
    form.querySelector(`[name="notify.on"][value="${event}"]`).checked = true;
  });
}

// "Run on" is a shortcut to the setting "Nodes", which has checkboxes, or in a large cluster one text field.
function startRunOn(form) {
  const { run_on: choice, "target.every_node": every } = form.elements;
  const boxes = [...form.querySelectorAll('[name="target.nodes"][type=checkbox]')];
  const list = form.querySelector('[name="target.nodes"]:not([type=checkbox])');
  const valueOf = (entry) => `node:${unquote(entry)}`;
  choice.addEventListener("change", () => {
    if (choice.value === "selected") {
      for (const id of ["f-target-nodes", "f-target-labels"]) reveal(document.getElementById(id));
      return focusField(document.getElementById("f-target-nodes"));
    }
    for (const box of boxes) box.checked = valueOf(box.value) === choice.value;
    if (list) list.value = choice.value.match(/^node:(.*)/)?.[1] ?? "";
    every.checked = choice.value === "every";
    every.dispatchEvent(new Event("input", { bubbles: true }));
  });
  every.closest("[data-setting]").addEventListener("input", () => {
    const nodes = list ? entries(list.value) : boxes.filter((it) => it.checked).map((it) => it.value);
    if (!nodes.length) choice.value = every.checked ? "every" : "any";
    else choice.value = nodes.length === 1 && !every.checked ? valueOf(nodes[0]) : "selected";
    choice.value ||= "selected"; // a large cluster's nodes are not among the options
  });
}

function startScript(form) {
  const { script: text, script_file: file, "container.image": image, "container.command": command, "container.args": args } = form.elements;
  const facts = form.querySelector("[data-script-facts]");
  const hint = document.getElementById("script-hint");
  const symbol = form.elements["script.cr"];
  const legend = document.getElementById("script-cr");

  const describe = () => {
    const alone = image.value && !text.value.trim();
    if (command.value || args.value) facts.textContent = "Leave empty: the container runs a command";
    else if (alone) facts.textContent = "No commands: the image runs its own";
    else if (text.value.startsWith("#!")) facts.textContent = "";
    else facts.textContent = `Without a #! line, it runs with /bin/${image.value ? "sh" : "bash"} and stops at the first failed command`;
    legend.hidden = !symbol.value || !text.value.includes(symbol.value);
    legend.firstChild.textContent = symbol.value;
  };

  async function read(source) {
    const body = new FormData();
    body.set("csrf_token", form.elements.csrf_token.value);
    body.set(file.name, source.slice(0, Number(file.dataset.max) + 1), source.name); // enough to be too large
    const request = { method: "POST", body, headers: { "X-Croncord-Live": "upload" }, signal: AbortSignal.timeout(UPLOAD_MS) };
    const response = await fetch(urlFor("/jobs/check"), request);
    if (!response.ok || response.redirected) throw new Error(response.statusText);
    return response.json();
  }

  // A selected file overrides the editor when the form is saved, so the editor is locked until it is cleared.
  async function load() {
    const [source] = file.files;
    text.readOnly = Boolean(source);
    if (!source) return;
    const answer = await read(source).catch(() => ({ error: `${source.name} was not loaded. Try again in a moment.` }));
    if (file.files[0] !== source) return; // the user has chosen another file
    file.value = "";
    text.readOnly = false;
    hint.className = answer.error ? "err" : "hint";
    hint.textContent = answer.error ?? [`${source.name} is loaded in the editor but not saved.`, ...answer.notes].join(" ");
    for (const [name, value] of Object.entries(answer.values ?? {})) setValue(form.elements[name], value);
  }

  for (const it of [text, symbol, image, command, args]) it.addEventListener("input", describe);
  file.addEventListener("change", load);
  document.addEventListener("click", ({ target }) => {
    const line = Number(target.dataset?.caret);
    if (!line) return;
    const before = text.value.split("\n").slice(0, line - 1).join("\n").length + (line > 1);
    text.focus();
    text.setSelectionRange(before, before);
    text.scrollTop = ((line - 4) * text.scrollHeight) / text.value.split("\n").length;
  });
  describe();
  load();
}

// Submit the form for a test run, and show the response beside it.
function startTestRun(form) {
  const box = document.getElementById("trial");
  form.addEventListener("click", async (event) => {
    const { target } = event;
    const send = (body, headers) => fetch(target.formAction, { method: "POST", body, headers });
    if ("kill" in target.dataset) {
      const { ok } = await send(new URLSearchParams({ csrf_token: form.elements.csrf_token.value }));
      target.disabled = ok;
    }
    if (!("testRun" in target.dataset)) return;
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
    startLogView();
  });
}

const form = document.querySelector("[data-job-form]");
startPreview(form);
startScheduleSwitch(form);
startHeartbeat(form);
startAlerts(form);
startRunOn(form);
startScript(form);
startScriptBox(form);
startUrlTemplate(form);
startPickers(form);
startJobFile(form);
startTestRun(form);
startSettings(form);
