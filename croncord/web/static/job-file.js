// The job form as a JSON job file. It is built in the browser, because the node may be down.
// Invalid text is copied as typed, and the import reports it.

import { dependency, entries, lines, unquote } from "./field-text.js";

const list = (text) => entries(text).map(unquote);
const sorted = (text) => list(text).sort().join();
const number = (text) => (Number.isFinite(Number(text)) ? Number(text) : text);

function pair(text) {
  const [, name, value = ""] = /^("(?:\\.|[^"\\])*"|[^=]*)(?:=(.*))?$/s.exec(text);
  return [unquote(name.trim()), unquote(/\s$/.test(name) ? value.trimStart() : value)];
}

function pairs(text) {
  const found = text.split("=").length === 2 ? [text] : entries(text);
  const split = (it) => (it.split(/\s+/).every((part) => /^[^"=]+=[^"]+$/.test(part)) ? it.split(/\s+/) : it);
  return Object.fromEntries(found.flatMap(split).map(pair));
}

function cron(line) {
  const translated = document.querySelector(`[data-english="${CSS.escape(line.trim())}"]`);
  return translated?.textContent ?? line.trim();
}

function codeRange(word) {
  const [, first, last = first] = /^(\d{1,3})(?:-(\d{1,3}))?$/.exec(word) ?? [];
  return last - first >= 0 ? Array.from({ length: last - first + 1 }, (_, it) => Number(first) + it) : word;
}

const codes = (text) => text.split(/[\s,]+/).filter(Boolean).flatMap(codeRange);
const share = (text) => number(text.replace(/\s%/, "%"));

const BY_KIND = { list, lines, pairs, codes, share, number, count: number, span: number, size: number, tick: Boolean };
const BY_NAME = {
  schedule: (text) => lines(text).map(cron),
  after: (text) => lines(text).map(dependency),
  environment: (text) => Object.fromEntries(lines(text).map(pair)),
};
const IN_ROW = { choices: list, by_schedule: pairs, required: Boolean, min_bytes: number, new: Boolean };

function rowOf(row, data) {
  const found = {};
  const kind = row.querySelector("select").value;
  for (const field of row.querySelectorAll("[name]")) {
    const [key, raw] = [field.name.split(".")[2], data.get(field.name)];
    const text = key === "default" && kind === "text" ? raw : raw?.trim();
    const applies = field.closest("[data-kinds]")?.dataset.kinds.includes(kind) ?? true;
    if (text && applies) found[key] = (IN_ROW[key] ?? String)(text);
  }
  return found;
}

function jobOf(form, fields) {
  const [job, data] = [{}, new FormData(form)];
  for (const [name, kind, standard, nullable] of fields) {
    if (form.querySelector(`[name="${name}"]:disabled`)) continue;
    const raw = data.getAll(name).join(", ").replaceAll("\r\n", "\n");
    const text = kind === "lines" || ["script", "environment"].includes(name) ? raw : raw.trim();
    if (data.has(`inherited.${name}`) && sorted(text) === sorted(data.get(`inherited.${name}`))) continue;
    if (text === standard || !(text || nullable || kind === "tick")) continue;
    const [key, group] = name.split(".").reverse();
    const holder = group ? (job[group] ??= {}) : job;
    holder[key] = !text && nullable ? null : (BY_NAME[name] ?? BY_KIND[kind] ?? String)(text);
  }
  if (!job.script?.trim()) delete job.script;
  else if (data.get("script.cr")) job.script = job.script.replaceAll(data.get("script.cr"), "\r");
  delete job[job.heartbeat ? "script" : "ping_grace_seconds"];
  const rows = (selector) => [...form.querySelectorAll(selector)].map((row) => rowOf(row, data)).filter((it) => !it.remove);
  const parameters = rows(".parameter").filter((it) => Object.keys(it).length > 1);
  const conditions = rows(".condition").filter((it) => it.job || it.file);
  if (parameters.length) job.parameters = parameters;
  if (conditions.length) job.wait_for = conditions.map((it) => ({ ...it, kind: undefined }));
  return job;
}

export function startJobFile(form) {
  const file = document.getElementById("job-file");
  const section = file.closest("details");
  const fields = JSON.parse(file.dataset.fields);
  const write = () => {
    if (section.open) file.textContent = JSON.stringify({ jobs: [jobOf(form, fields)] }, null, 2);
  };
  section.addEventListener("toggle", write);
  for (const name of ["input", "croncord:preview"]) form.addEventListener(name, write);
  form.addEventListener("click", ({ target }) => {
    if (!target.closest("[data-copy]")) return;
    section.open = true; // without HTTPS, only visible text can be copied
    write();
  });
}
