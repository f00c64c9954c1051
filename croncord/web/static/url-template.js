// The "Call a URL" template of the job form. The server writes the script.

import { urlFor } from "./ask.js";
import { setValue } from "./job-pickers.js";

export function startUrlTemplate(form) {
  const { script, "call.written": written } = form.elements;
  const template = written.closest("[data-setting]");
  const [write, undo] = template.querySelectorAll("button");
  const status = template.querySelector("[role=status]");
  let [own, generated] = ["", null];

  async function request() {
    const body = new URLSearchParams([...new FormData(form)].filter(([name]) => /^(call\.|csrf_token$)/.test(name)));
    const response = await fetch(urlFor("/jobs/check"), { method: "POST", body, headers: { "X-Croncord-Live": "url" } });
    if (!response.ok || response.redirected) throw new Error(response.statusText);
    return response.json();
  }

  template.addEventListener("input", () => (written.value = ""));
  write.addEventListener("click", async () => {
    const answer = await request().catch(() => ({ error: "No response. Try again in a moment." }));
    status.className = answer.error ? "err" : "hint";
    status.textContent = answer.error ?? "The script is in the editor above.";
    if (answer.error) return;
    if (script.value !== generated) own = script.value;
    [written.value, undo.hidden] = ["yes", false];
    setValue(script, answer.script);
    generated = script.value;
  });
  undo.addEventListener("click", () => {
    [written.value, undo.hidden, status.textContent] = ["yes", true, "Your previous script is back."];
    setValue(script, own);
    write.focus();
  });
}
