// The page's side of events-hub.js.

let port = null;
let onSlot = null;
const shown = document.body.dataset.liveJobs?.split(" ");

export function connect() {
  if (port || !("SharedWorker" in window)) return port;
  port = new SharedWorker(new URL("./events-hub.js", import.meta.url)).port;
  port.onmessage = ({ data }) => {
    if (data.slot !== undefined) onSlot?.(data.slot);
    else if (!shown || !data.jobs || data.jobs.some((job) => shown.includes(job))) {
      document.dispatchEvent(new CustomEvent("croncord:refresh", { detail: data.index }));
    }
  };
  port.start();
  addEventListener("pagehide", () => port.postMessage("bye"));
  addEventListener("pageshow", (event) => event.persisted && port.postMessage("back"));
  return port;
}

/** Whether this page may keep a log stream open. */
export function takeSlot() {
  if (!connect()) return Promise.resolve(true);
  return new Promise((resolve) => {
    onSlot = resolve;
    port.postMessage("take");
  });
}

export function releaseSlot() {
  port?.postMessage("give");
}
