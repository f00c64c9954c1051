// Makes dialogs modal (popovers without JavaScript) and prevents double submits.

export function startDialogs() {
  document.addEventListener("click", (event) => {
    const button = event.target.closest?.("[popovertarget]");
    const dialog = document.getElementById(button?.getAttribute("popovertarget"));
    if (dialog?.showModal) {
      event.preventDefault();
      if (button.getAttribute("popovertargetaction") === "hide") dialog.close();
      else if (!dialog.open) dialog.showModal();
    } else if (event.target.showModal) {
      event.target.close(); // the backdrop
    }
  });
  document.addEventListener("submit", (event) => {
    const form = event.target;
    if (form.method !== "post" || event.defaultPrevented) return;
    if (form.dataset.sent) event.preventDefault();
    form.dataset.sent = "yes";
    // A reload sends the same key, so it starts no second run. See pages/submission.py.
    if (!/\/(re)?run$/.test(form.getAttribute("action")) || form.elements.submission) return;
    const key = crypto.getRandomValues(new BigUint64Array(2)).join("-");
    form.addEventListener("formdata", ({ formData }) => formData.set("submission", key), { once: true });
  });
  addEventListener("pageshow", () => {
    for (const form of document.querySelectorAll("form[data-sent]")) delete form.dataset.sent;
  });
  document.addEventListener("keydown", (event) => {
    // Enter on a checkbox would press the form's first button.
    if (event.key === "Enter" && event.target.matches?.("input[type=checkbox]")) event.preventDefault();
  });
  for (const box of document.querySelectorAll("[data-show-password]")) {
    const field = document.getElementById(box.dataset.showPassword);
    box.addEventListener("change", () => (field.type = box.checked ? "text" : "password"));
  }
}
