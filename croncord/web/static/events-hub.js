// The shared worker: one event stream per browser, three log stream slots.

const RETRY_MS = 5000;
const SLOTS = 3;
const ports = new Set();
const holders = new Set();
let source = null;

function open() {
  if (source || ports.size === 0) return;
  source = new EventSource("../../live");
  source.addEventListener("change", ({ data }) => ports.forEach((port) => port.postMessage(JSON.parse(data))));
  source.onerror = () => {
    if (source.readyState !== EventSource.CLOSED) return; // it reconnects by itself
    source = null;
    setTimeout(open, RETRY_MS);
  };
}

function close() {
  if (ports.size > 0) return;
  source?.close();
  source = null;
}

const handlers = {
  take(port) {
    if (holders.size < SLOTS) holders.add(port);
    port.postMessage({ slot: holders.has(port) });
  },
  give: (port) => holders.delete(port),
  back(port) {
    ports.add(port);
    open();
  },
  bye(port) {
    ports.delete(port);
    holders.delete(port);
    close();
  },
};

onconnect = (event) => {
  const port = event.ports[0];
  ports.add(port);
  port.onmessage = ({ data }) => handlers[data](port);
  open();
};
