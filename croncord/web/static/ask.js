// Request helpers.

/** Call `request(signal)` after `wait` ms without a call, aborting the previous one. */
export function debounce(wait, request) {
  let [timer, running] = [0, null];
  return () => {
    clearTimeout(timer);
    timer = setTimeout(async () => {
      running?.abort();
      running = new AbortController();
      try {
        await request(running.signal);
      } catch {
        // aborted, or the banner shows it
      }
    }, wait);
  };
}

export const parseHtml = async (response) => new DOMParser().parseFromString(await response.text(), "text/html");

export const fetchDocument = async (url, options) => parseHtml(await fetch(url, options));

/** Add the public URL's path prefix. */
export const urlFor = (path) => import.meta.resolve(`../..${path}`);
