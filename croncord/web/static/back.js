// A page that is the response to a POST cannot be loaded again, so Back would show a browser error.
// When its form is submitted, its history entry becomes a GET of the URL in <meta name="back">.

addEventListener("submit", ({ defaultPrevented }) => {
  if (!defaultPrevented) history.replaceState(null, "", document.querySelector("meta[name=back]").content);
});
