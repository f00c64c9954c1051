// Pickers for jobs, tags, secrets and nodes. They edit the text fields that the form submits.

import { debounce, urlFor } from "./ask.js";
import { dependency, entries, lines, unquote } from "./field-text.js";

const WAIT_MS = 150;

export function setValue(field, value) {
  field.value = value;
  field.dispatchEvent(new Event("input", { bubbles: true }));
}

/** Show the names that match `query()` as buttons in `box`, once `input` is near the viewport. */
function suggest(input, box, field, { query, taken, pick }) {
  const load = debounce(WAIT_MS, async (signal) => {
    const response = await fetch(`${urlFor("/suggestions")}?${new URLSearchParams({ field, q: query() })}`, { signal });
    if (!response.ok || response.redirected) return;
    box.innerHTML = await response.text();
    for (const button of box.querySelectorAll("button")) button.hidden = taken().includes(button.value);
  });
  input.addEventListener("input", load);
  input.addEventListener("keydown", (event) => {
    if (event.isComposing || !["Enter", "ArrowDown"].includes(event.key)) return;
    event.preventDefault(); // Enter would save the job with a partial name
    box.querySelector("button:not([hidden])")?.focus();
  });
  new IntersectionObserver(([it]) => it.isIntersecting && !box.innerHTML && load(), { rootMargin: "300%" }).observe(input);
  box.addEventListener("click", ({ target }) => target.value && pick(target));
}

function startList(input) {
  const box = document.getElementById(`${input.id}-suggestions`);
  let partial = ""; // the last entry, while the user is typing it
  input.addEventListener("input", ({ isTrusted }) => {
    const isTyping = isTrusted && !/,\s*$/.test(input.value);
    partial = (isTyping && entries(input.value).at(-1)) || "";
  });
  suggest(input, box, input.name, {
    query: () => partial,
    taken: () => entries(input.value).map(unquote),
    pick({ value, dataset }) {
      const kept = entries(input.value);
      if (partial && value.toLowerCase().includes(partial.toLowerCase())) kept.pop();
      setValue(input, `${[...new Set([...kept, dataset.entry])].join(", ")}, `);
      input.focus();
    },
  });
}

function startUpstream(form) {
  const { after, name } = form.elements;
  const list = document.getElementById("upstream");
  const add = list.nextElementSibling;
  let written = null;

  const rows = () => [...list.children].map((row) => [row.querySelector("input").value.trim(), row.querySelector("select").value]);
  const write = () => {
    written = rows().filter(([job]) => job).map(([job, on]) => `${job} on ${on}`).join("\n");
    setValue(after, written);
  };

  function addRow({ job, on }) {
    const row = document.getElementById("upstream-row").content.firstElementChild.cloneNode(true);
    const [input, condition, remove, box] = row.children;
    [input.value, condition.value, box.hidden] = [job, on, Boolean(job)];
    input.addEventListener("input", () => (box.hidden = false));
    suggest(input, box, "after", {
      query: () => input.value.trim(),
      taken: () => [name.value, ...rows().map(([it]) => it)],
      pick({ value }) {
        [input.value, box.hidden] = [value, true];
        condition.focus();
        write();
      },
    });
    remove.addEventListener("click", () => {
      row.remove();
      add.focus();
      write();
    });
    list.append(row);
    return input;
  }

  const read = () => {
    if (after.value === written) return;
    list.replaceChildren();
    (after.value.trim() ? lines(after.value) : [""]).map(dependency).forEach(addRow);
  };
  list.addEventListener("input", write);
  add.addEventListener("click", () => addRow(dependency("")).focus());
  after.addEventListener("input", read); // a restored draft
  addEventListener("pageshow", read, { once: true }); // after the browser has restored the fields
}

function startJobName(input) {
  const box = Object.assign(document.createElement("div"), { className: "acts suggestions", hidden: Boolean(input.value) });
  input.after(box);
  input.parentElement.classList.add("full");
  input.addEventListener("input", ({ isTrusted }) => (box.hidden = !isTrusted && Boolean(input.value)));
  suggest(input, box, "after", {
    query: () => input.value.trim(),
    taken: () => [input.form.elements.name.value],
    pick({ value }) {
      setValue(input, value);
      input.focus();
    },
  });
}

export function startPickers(form) {
  form.querySelectorAll('.condition [name$=".job"]').forEach(startJobName);
  startUpstream(form);
  startList(form.elements.tags);
  startList(form.elements.secrets);
  form.querySelectorAll('[name="target.nodes"]:not([type=checkbox])').forEach(startList);
}
