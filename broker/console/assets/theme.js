// Applies the chosen theme. This is a classic script, so that it runs before the page is first drawn.
try {
  const theme = localStorage.getItem("odeon-theme");
  if (theme) document.documentElement.dataset.theme = theme;
} catch {
  // Without storage, the system's theme applies.
}
