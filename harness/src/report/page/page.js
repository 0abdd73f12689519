"use strict";

// What the pages of runs and of series share. Text from a run is never parsed as markup: it goes through `element`,
// `textContent` or a canvas.

const $ = (id) => document.getElementById(id);

function element(tag, className, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  made.append(...children);
  return made;
}

function button(text, onClick) {
  const made = element("button", "", text);
  made.addEventListener("click", onClick);
  return made;
}

/** If a run's page was moved together with its record, makes its commands name the new place. */
function followRecord(record) {
  const { path, suffix } = record.dataset;
  const page = decodeURIComponent(location.pathname);
  if (!page.endsWith(suffix) || `/${page}`.endsWith(`/${path}${suffix}`)) return;
  const quoted = `'${page.slice(0, -suffix.length).replaceAll("'", "'\\''")}'`;
  for (const code of record.querySelectorAll("code")) {
    const [program, command] = code.textContent.split(" ");
    code.textContent = `${program} ${command} ${quoted}`;
  }
}

if ($("record") && location.protocol === "file:") followRecord($("record"));

for (const code of document.querySelectorAll(".commands code")) {
  const copy = button("Copy", async () => {
    try {
      await navigator.clipboard.writeText(code.textContent);
      copy.textContent = "Copied";
    } catch {
      // Not every browser allows it in a local file.
      getSelection().selectAllChildren(code);
      copy.textContent = "Press Ctrl+C";
    }
    setTimeout(() => (copy.textContent = "Copy"), 2000);
  });
  copy.setAttribute("aria-label", `Copy: ${code.textContent}`);
  code.after(copy);
}

// Many browsers hide their scroll bars, so a story that does not fit would seem to be complete.
for (const story of document.querySelectorAll(".lines")) {
  if (story.scrollHeight <= story.clientHeight + 1) continue;
  const expand = button(`Show all ${story.children.length} lines`, () => {
    story.classList.add("whole");
    story.focus();
    expand.remove();
  });
  story.after(expand);
  const violation = story.querySelector(".violation");
  if (violation) story.scrollTop = violation.getBoundingClientRect().bottom - story.getBoundingClientRect().bottom;
}
