// Updates times such as "in 3 min", worded as in croncord.web.format.

const CLOCK_OFFSET = document.body.dataset.now - (performance.timing.responseStart || Date.now());

export const serverNow = () => Date.now() + CLOCK_OFFSET;

const UNITS = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"], [Infinity]];

/** `3 min 12 s`: the largest unit and the next. */
function duration(seconds) {
  const whole = Math.floor(seconds);
  const i = UNITS.findIndex(([size]) => whole >= size || size === 1);
  const [[size, name], [small, smallName]] = UNITS.slice(i);
  const rest = Math.floor((whole % size) / small);
  return `${Math.floor(whole / size)} ${name}` + (rest ? ` ${rest} ${smallName}` : "");
}

function relative(seconds) {
  const [size, largest] = [Math.abs(seconds), duration(Math.abs(seconds)).split(" ", 2).join(" ")];
  if (size < 1) return "now";
  if (seconds < 0) return `${largest} ago`;
  return `in ${size < 3600 ? largest : duration(size)}`;
}

function show(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Bring all times up to date. */
export function tick() {
  const now = serverNow();
  for (const element of document.querySelectorAll("time[data-relative]")) {
    show(element, relative((Date.parse(element.dateTime) - now) / 1000));
  }
  for (const element of document.querySelectorAll("time[data-elapsed]")) {
    show(element, duration(Math.max(0, now - Date.parse(element.dateTime)) / 1000));
  }
}

export function startTimes() {
  setInterval(() => document.hidden || tick(), 1000);
}
