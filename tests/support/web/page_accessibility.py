"""What axe, a narrow phone, 200 % zoom and the Tab key say of a page that is open."""

from weakref import WeakKeyDictionary

from tests.support.waiting import eventually
from tests.support.web.browser_window import WIDE, Axe

RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]
COLOUR_RULES = {"type": "rule", "values": ["color-contrast", "link-in-text-block"]}
PHONE, ZOOMED = {"width": 320, "height": 640}, {"width": 640, "height": 430}
"""The second is a window of 1280 by 860 at 200 %."""
_STEPS_MAX = 400

_UNFOLD = "document.querySelectorAll('details').forEach((it) => (it.open = true))"
# Axe would take the controls that scroll behind this bar for its neighbours. `walk` checks what it covers.
_UNSTICK = "document.querySelectorAll('.savebar').forEach((it) => (it.style.position = 'relative'))"
# As a script of every later page, the source is sent and compiled once. It runs only when called.
_LOADER = f"void (window.loadAxe = function () {{\n{Axe().axe_script}\n}});"
# Measuring contrast is most of axe's work, and most text repeats: navigation, rows, labels. The look
# of a text is a hash of the tag, classes and colour-related styles of its element and all ancestors.
# A look that passed is not measured again. One that failed or could not be judged always is.
_JUDGE = """async ([rules, passedBefore]) => {
  const STYLES = ["color", "-webkit-text-fill-color", "fill", "background-color", "background-image",
    "opacity", "filter", "mix-blend-mode", "font-size", "font-weight", "text-shadow", "position"];
  const looks = new Map(), passed = new Set(JSON.parse(passedBefore));
  const lookOf = (it) => {
    if (!it) return 0;
    if (!looks.has(it)) {
      const style = getComputedStyle(it), values = STYLES.map((name) => style.getPropertyValue(name));
      const text = [lookOf(it.parentElement), it.tagName, it.getAttribute("class"), values].join();
      let high = 1, low = 2;
      for (let i = 0; i < text.length; i += 1) {
        high = Math.imul(high ^ text.charCodeAt(i), 2654435761) ^ (low >>> 15);
        low = Math.imul(low ^ text.charCodeAt(i), 1597334677) ^ (high >>> 13);
      }
      looks.set(it, (high >>> 11) * 2 ** 32 + (low >>> 0));
    }
    return looks.get(it);
  };
  if (!window.axe) loadAxe();
  const rule = axe._audit.getRule("color-contrast"), check = axe._audit.checks["color-contrast"];
  const {matches} = rule, {evaluate} = check;
  if (passedBefore !== null) {
    rule.matches = function (it, ...more) {
      return !passed.has(lookOf(it)) && matches.call(this, it, ...more);
    };
    check.evaluate = function (it, ...more) {
      if (passed.has(lookOf(it))) return true;
      let measured;
      const data = (found) => this.data((measured = found));
      const verdict = evaluate.call({...this, data}, it, ...more);
      if (verdict === true && measured?.contrastRatio) passed.add(lookOf(it));
      return verdict;
    };
  }
  const page = {exclude: [["datalist"]]};  // hundreds of time zones, drawn by the browser
  const found = await axe.run(page, {runOnly: rules, resultTypes: ["violations"], selectors: false});
  [rule.matches, check.evaluate] = [matches, evaluate];
  const faults = found.violations.flatMap((rule) => rule.nodes.slice(0, 3)
    .map((it) => [rule.id, it.html.slice(0, 160), it.failureSummary]));
  return [faults, JSON.stringify([...passed])];
}"""
_passed_looks = WeakKeyDictionary()
"""By browser tab, the looks whose contrast passed in it, as JSON."""

# Pickers load when they are near the viewport.
_LOAD_PICKERS = """() => {
  const empty = [...document.querySelectorAll(".suggestions:empty")].find((it) => it.checkVisibility());
  empty?.scrollIntoView();
  return !empty;
}"""
# Controls are identified by content, because a live page may replace them during the walk.
_LISTEN = """() => {
  const CONTROLS = "a[href], button, input:not([type=hidden]), select, textarea, summary, [tabindex]";
  window.called = (it) => [it.id, it.name, it.getAttribute("href") || it.textContent, it.value].join();
  window.controls = () => [...document.querySelectorAll(CONTROLS)].filter((it) =>
    it.tabIndex >= 0 && !it.disabled && it.type != "radio" && it.checkVisibility({visibilityProperty: true}));
  window.unreached = new Set(controls().map(called));
  window.start = window.before = null;
  document.body.tabIndex = -1;
  document.body.focus();  // the next Tab begins at the top, wherever the page had put the focus
  document.body.removeAttribute("tabindex");
  scrollTo(0, 0);
}"""
_UNREACHED = """() => controls().filter((it) => unreached.has(called(it)))
  .map((it) => ["not reached", it.outerHTML.slice(0, 120)])"""
# Of what has the focus: is it marked, does anything lie over it, and does it come after what had it
# before in the order of reading, which is further down or to the right? Null at the end of the round.
_JUDGE_FOCUS = """(backwards) => {
  const it = document.activeElement, style = getComputedStyle(it), found = [];
  if (it == document.body) return start ? null : [];
  if (it == start) return null;
  start ||= it;
  unreached.delete(called(it));
  if (style.outlineStyle == "none" || parseFloat(style.outlineWidth) < 2) found.push("not marked");
  const box = it.getClientRects()[0], x = box.x + Math.min(box.width / 2, 40);
  const isCovered = (y) => !it.contains(document.elementFromPoint(x, y));
  const [top, bottom] = [isCovered(box.top + 3), isCovered(box.bottom - 3)];
  if (box.height < 100 ? top || bottom : top && bottom) found.push("covered");
  const sticks = (up) => up && (getComputedStyle(up).position == "sticky" || sticks(up.parentElement));
  const previous = before?.getClientRects()[0];  // measured now: the layout may have changed since
  if (previous && !sticks(before) && !sticks(it)) {
    const [first, second] = backwards ? [box, previous] : [previous, box];
    if (second.bottom <= first.top && second.left < first.right) found.push("out of order");
  }
  before = it;
  return found.map((fault) => [fault, it.outerHTML.slice(0, 120)]);
}"""


async def faults_in(page, *, measures_all=False):
    """Return what axe finds in light and in dark, and whether the page scrolls sideways when narrow.

    Everything that folds is open meanwhile. In dark only the colours differ, so only they are judged.
    `measures_all` measures the contrast of every text, also of one whose look has passed before.
    """
    if page not in _passed_looks:
        _passed_looks[page] = "[]"
        await page.add_init_script(_LOADER)
        await page.evaluate(_LOADER)
    await page.evaluate(_UNFOLD)
    await page.evaluate(_UNSTICK)
    found = []
    for scheme, rules in (("light", RULES), ("dark", COLOUR_RULES)):
        await page.emulate_media(color_scheme=scheme)
        known = None if measures_all else _passed_looks[page]
        faults, _passed_looks[page] = await page.evaluate(_JUDGE, [rules, known])
        found += [(scheme, *fault) for fault in faults]
    for size in (ZOOMED, PHONE):
        await page.set_viewport_size(size)
        width = await page.evaluate("document.documentElement.scrollWidth")
        if width > size["width"]:
            found.append((f"{width} px wide", size))
    await page.set_viewport_size(WIDE)
    await page.emulate_media(color_scheme="light")
    return found


async def walk(page, *, backwards=False):
    """Press Tab until the focus leaves the page; returns what was not reached, not seen or out of order."""
    await page.evaluate(_UNFOLD)
    await eventually(lambda: page.evaluate(_LOAD_PICKERS), "the suggestions of every picker")
    await page.evaluate(_LISTEN)
    found = []
    for _ in range(_STEPS_MAX):
        await page.keyboard.press("Shift+Tab" if backwards else "Tab")
        faults = await page.evaluate(_JUDGE_FOCUS, backwards)
        if faults is None:
            return found + await page.evaluate(_UNREACHED)
        found += faults
    return [*found, "the focus never leaves the page"]
