// Clears the custom bounds of a time range when the user selects another option.

const range = document.querySelector("[data-time-range]");
range?.querySelector("select").addEventListener("input", () => {
  if (range.querySelector("[data-custom]").selected) return;
  for (const bound of range.querySelectorAll("input")) bound.value = "";
});
