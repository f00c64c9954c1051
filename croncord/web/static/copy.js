// Copy buttons. `data-copy` has the ID of the element or field whose text is copied.

const FEEDBACK_MS = 3000;

function copySelection(source) {
  if (source.select) source.select();
  else getSelection().selectAllChildren(source);
  return document.execCommand("copy");
}

async function copy(source) {
  // Browsers offer navigator.clipboard only on HTTPS and localhost, and can deny its use.
  if (!navigator.clipboard) return copySelection(source);
  const text = source.value ?? source.textContent;
  return navigator.clipboard.writeText(text).then(() => true, () => copySelection(source));
}

document.addEventListener("click", async (event) => {
  const button = event.target.closest?.("[data-copy]");
  if (!button) return;
  const label = button.firstElementChild;
  label.dataset.idle ??= label.textContent;
  const isCopied = await copy(document.getElementById(button.dataset.copy));
  label.textContent = isCopied ? "Copied" : "Press Ctrl+C to copy";
  setTimeout(() => (label.textContent = label.dataset.idle), FEEDBACK_MS);
});
