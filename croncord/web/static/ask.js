// Asks the server while somebody types: after a pause, one question at a time.

/** Return a function that calls `ask(signal)` once it was not called for `wait` ms. */
export function asking(wait, ask) {
  let [timer, running] = [0, null];
  return () => {
    clearTimeout(timer);
    timer = setTimeout(async () => {
      running?.abort();
      running = new AbortController();
      try {
        await ask(running.signal);
      } catch {
        // aborted, or the banner shows it
      }
    }, wait);
  };
}

export const read = async (answer) => new DOMParser().parseFromString(await answer.text(), "text/html");

export const fetchDocument = async (url, options) => read(await fetch(url, options));

/** Add the public URL's path prefix. */
export const at = (path) => import.meta.resolve(`../..${path}`);
