// Digits choose an answer of the form on the page, Enter keeps it; not while one writes.
document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.altKey || event.metaKey || event.target.matches("textarea, select, input:not([type=radio])")) return;
  const chosen = document.querySelector(`input[data-key="${CSS.escape(event.key)}"]`);
  if (chosen) { chosen.checked = true; chosen.focus(); }
});
// A template is written into the field that it is for, where it can be changed.
document.addEventListener("change", (event) => {
  const field = event.target.dataset.fills;
  if (field) event.target.form.elements[field].value = event.target.value;
});
// A question that was taken leaves its field.
document.addEventListener("htmx:afterRequest", (event) => {
  const field = event.detail.successful && event.target.dataset.clear;
  if (!field) return;
  event.target.elements[field].value = "";
  document.querySelector(".none")?.remove();
  // A page that stays open keeps the newest cards only, as many as it had when it was loaded.
  const cards = [...document.querySelectorAll("#requests > article")];
  const most = Number(document.querySelector("#requests").dataset.most);
  if (cards.length <= most) return;
  for (const old of cards.slice(most)) old.remove();
  Object.assign(document.querySelector("#older"), {href: `/?before=${cards[most - 1].dataset.created}`, hidden: false});
});
// A failure is shown in its form, which keeps its text.
function showError(event, detail) {
  if (event.detail.requestConfig.verb === "get") return;  // a look at how things are; the next one follows
  const form = event.target.closest("form") ?? event.target;
  let place = form.querySelector("[role=alert]");
  if (!place) { place = document.createElement("p"); place.role = "alert"; place.className = "bad"; form.append(place); }
  place.textContent = detail;
}
document.addEventListener("htmx:responseError", (event) => {
  let detail = "The request failed; try again.";
  try { detail = JSON.parse(event.detail.xhr.responseText).detail; } catch { /* no problem detail */ }
  showError(event, detail);
});
document.addEventListener("htmx:sendError", (event) => showError(event, "The gateway cannot be reached; try again."));
document.addEventListener("htmx:beforeRequest", (event) => {
  if (event.target.matches("form")) event.target.querySelector("[role=alert]")?.remove();
});
