"use strict";
// Hides the runs that do not match the filters. The address keeps the filters, so that a link shows the same runs.
const form = document.getElementById("filters");
const rows = [...document.querySelectorAll("#runs tbody tr")].map(row => ({
  row,
  text: row.textContent.toLowerCase(),
  values: Object.fromEntries([...row.querySelectorAll("[data-name]")].map(cell => [cell.dataset.name, cell.textContent])),
}));
const selects = [...form.querySelectorAll("select")];
const query = document.getElementById("query");

function apply() {
  const words = query.value.toLowerCase().split(/\s+/).filter(Boolean);
  let shown = 0;
  for (const { row, text, values } of rows) {
    const matches = words.every(word => text.includes(word))
      && selects.every(select => !select.value || values[select.name] === select.value);
    row.hidden = !matches;
    shown += matches;
  }
  document.getElementById("shown").textContent = shown === rows.length ? "" : `${shown} of ${rows.length} runs`;
  const filters = [["q", query.value], ...selects.map(select => [select.name, select.value])];
  const hash = new URLSearchParams(filters.filter(([, value]) => value)).toString();
  history.replaceState(null, "", hash ? `#${hash}` : location.pathname);
}

const saved = new URLSearchParams(location.hash.slice(1));
query.value = saved.get("q") ?? "";
for (const select of selects) select.value = saved.get(select.name) ?? "";
form.addEventListener("input", apply);
form.addEventListener("submit", event => event.preventDefault());
form.hidden = false;
apply();
