// "Add a setting": a search over the settings of the job form. All of their controls are in the
// form from the start. Adding one only moves it from the hidden list to the settings in use.

const CONTROLS = "input:not([type=hidden]), select, textarea, button, details:not([open]) > summary";

const wordsOf = (text) => text.toLowerCase().match(/[\p{L}\d]+/gu) ?? [];
const stem = (word) => (word.length > 3 ? word.replace(/s$/, "") : word);
const beginsAny = (words, start) => words.some((it) => it.startsWith(start));
const textsOf = (root, selector) => [...root.querySelectorAll(selector)].map((it) => it.textContent).join(" ");

/** Make an element of the form visible. */
export function reveal(element) {
  const offered = element.closest("#more-settings [data-setting]");
  if (offered) document.getElementById("in-use").append(offered);
  for (let it = element.closest("details"); it; it = it.parentElement.closest("details")) it.open = true;
}

export function focusField(element) {
  reveal(element);
  const isUsable = (it) => it.matches(CONTROLS) && !it.matches(":disabled") && it.offsetParent;
  const setting = element.closest("[data-setting]") ?? element;
  const candidates = [element, ...element.querySelectorAll(CONTROLS), ...setting.querySelectorAll(CONTROLS)];
  const control = candidates.find(isUsable) ?? Object.assign(setting, { tabIndex: -1 });
  control.focus({ preventScroll: true });
  for (const it of [setting, control]) it.scrollIntoView({ block: "nearest" });
}

/** Rank a setting: its title counts more than its names and labels, and those more than its help. */
function score(setting, query) {
  const { setting: title, words, heading = "" } = setting.dataset;
  const tiers = [title, `${words} ${textsOf(setting, "label, legend")}`, heading, textsOf(setting, ".hint, option")].map(wordsOf);
  const ranks = query.map((word) => tiers.findIndex((it) => beginsAny(it, word)));
  const found = ranks.filter((it) => it >= 0);
  const rank = found.reduce((sum, it) => sum + it, 0);
  return { missing: query.length - found.length, rank, length: rank ? 0 : tiers[0].length };
}

/** Return the settings that match the most words of the query, the best first, and of matching titles the shortest. */
function search(settings, query) {
  const scored = settings.map((setting) => ({ setting, ...score(setting, query) }));
  const fewest = Math.min(query.length - 1, ...scored.map((it) => it.missing));
  const best = scored.filter((it) => it.missing === fewest);
  return best.sort((a, b) => a.rank - b.rank || a.length - b.length).map((it) => it.setting);
}

/** Return the field whose label the query names, or else the whole setting. */
function fieldOf(setting, query) {
  const isNamed = (words) => query.every((word) => beginsAny(words, word));
  if (isNamed(wordsOf(setting.dataset.setting))) return setting;
  return [...setting.querySelectorAll("label")].find((it) => isNamed(wordsOf(it.textContent)))?.control ?? setting;
}

function element(className, attributes, ...children) {
  const node = Object.assign(document.createElement("div"), { className });
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

function startFinder(form) {
  const input = document.getElementById("add-setting");
  const list = document.getElementById("setting-list");
  const status = list.nextElementSibling;
  const more = document.getElementById("more-settings");
  const settings = [...new Set([...more.querySelectorAll("[data-setting]"), ...form.querySelectorAll("[data-setting]")])];
  const query = () => wordsOf(input.value).map(stem);
  let [options, active] = [[], -1];

  function applies(setting) {
    const other = form.elements.heartbeat.checked ? "[data-for-scripts]" : "[data-for-heartbeats]";
    return !setting.matches(other);
  }

  function option(setting, ...details) {
    const { setting: title } = setting.dataset;
    const node = element("", { role: "option", id: `option-${options.length}`, "aria-label": title }, title, ...details);
    node.addEventListener("click", () => {
      const field = fieldOf(setting, query());
      input.value = "";
      focusField(field);
    });
    options.push(node);
    return node;
  }

  function result(setting) {
    const help = [setting.dataset.heading, setting.querySelector(".hint, .tick")?.textContent.trim()];
    return option(setting, element("hint clip", {}, help.filter(Boolean).join(" · ")));
  }

  function groups(listed) {
    const headings = new Set(listed.map((it) => it.dataset.heading).filter(Boolean));
    return [...headings].map((heading) => {
      const entries = listed.filter((it) => it.dataset.heading === heading).map((it) => option(it));
      return element("", { role: "group", "aria-label": heading }, element("hint", { "aria-hidden": true }, heading), element("", {}, ...entries));
    });
  }

  function activate(index) {
    options[active]?.removeAttribute("aria-selected");
    active = index;
    if (!options[active]) return input.removeAttribute("aria-activedescendant");
    options[active].setAttribute("aria-selected", true);
    options[active].scrollIntoView({ block: "nearest" });
    input.setAttribute("aria-activedescendant", options[active].id);
  }

  function open() {
    const [words, listed] = [query(), settings.filter(applies)];
    options = [];
    list.replaceChildren(...(words.length ? search(listed, words).map(result) : groups(listed)));
    [list.hidden, input.ariaExpanded] = [!options.length, Boolean(options.length)];
    status.textContent = options.length ? "" : "No setting matches. Clear the search to see all of them.";
    activate(words.length ? 0 : -1);
  }

  function close() {
    [list.hidden, input.ariaExpanded, status.textContent, options] = [true, false, "", []];
    list.replaceChildren();
    activate(-1);
  }

  for (const name of ["click", "input"]) input.addEventListener(name, open);
  input.addEventListener("blur", close);
  list.addEventListener("mousedown", (event) => event.preventDefault()); // the input keeps the focus
  input.addEventListener("keydown", (event) => {
    if (event.isComposing || !["ArrowDown", "ArrowUp", "Enter", "Escape"].includes(event.key)) return;
    event.preventDefault(); // Enter would save the job
    if (event.key === "Escape") return close();
    if (list.hidden) open();
    else if (event.key === "Enter") options[active]?.click();
    if (event.key === "ArrowDown") activate((active + 1) % options.length);
    if (event.key === "ArrowUp") activate((active > 0 ? active : options.length) - 1);
  });
  [more.hidden, input.parentElement.hidden] = [true, false];
}

export function startSettings(form) {
  const fieldAt = (link) => link && document.getElementById(link.hash.slice(1));
  startFinder(form);
  form.addEventListener("croncord:restored", ({ target }) => reveal(target));
  form.addEventListener("click", ({ target }) => {
    const details = target.closest("summary")?.parentElement;
    if (details) requestAnimationFrame(() => details.scrollIntoView({ block: "nearest" })); // from behind the buttons
  });
  form.addEventListener("invalid", ({ target }) => reveal(target), true);
  document.addEventListener("click", (event) => {
    const field = fieldAt(event.target.closest?.('a[href^="#f-"]'));
    if (!field) return;
    event.preventDefault();
    focusField(field);
  });
  const firstError = fieldAt(document.querySelector('.problems li:first-child a[href^="#f-"]'));
  if (firstError) focusField(firstError);
}
