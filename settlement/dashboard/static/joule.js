// Pages work without this file. It says whether a page is live, and shows the Print buttons.
"use strict";

const silenceMs = 7000; // the server sends an event every 2 s
const freshness = document.getElementById("freshness");
let silence;

document.addEventListener("htmx:sse:after:message", () => {
  const time = new Date().toISOString().slice(11, 19);
  freshness.textContent = "live";
  freshness.className = "state ok";
  clearTimeout(silence);
  silence = setTimeout(() => {
    freshness.textContent = `last answer ${time} UTC`;
    freshness.className = "state critical";
  }, silenceMs);
});

document.addEventListener("signed-out", () => location.replace(location.pathname + location.search));

for (const button of document.querySelectorAll("[data-print]")) {
  button.hidden = false;
  button.addEventListener("click", () => print());
}
