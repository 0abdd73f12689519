// What a reader can do with the timeline: move the view, select, search, and link to a place.

// ---- The view

const SHORTEST_VIEW = 0.02;
const viewLength = () => view.until - view.from;

function show(from, until) {
  const length = clamp(until - from, SHORTEST_VIEW, span[1]);
  view.from = clamp((from + until - length) / 2, 0, span[1] - length);
  view.until = view.from + length;
  changed();
}

const pan = (share) => show(view.from + share * viewLength(), view.until + share * viewLength());
const centre = (at) => show(at - viewLength() / 2, at + viewLength() / 2);
const zoom = (factor, at = (view.from + view.until) / 2) =>
  show(at - (at - view.from) * factor, at + (view.until - at) * factor);

/** Fills most of the view with an item. */
function frame({ from, until }) {
  const margin = (until - from) * 0.3 || 50;
  show(from - margin, until + margin);
}

/** Selects an item and brings it into the view. Keeps the scale if it fits. */
function reveal(item) {
  if (item.until - item.from > viewLength()) frame(item);
  else if (item.from < view.from || item.until > view.until) centre((item.from + item.until) / 2);
  select(item);
}

// ---- Selection: the details of an item, the state of the cluster, and the logs at that time

const OUTCOME_TEXT = ["succeeded", "failed, no effect", "outcome unknown"];

function describe(item) {
  const where = item.nodes.join(", ");
  if (item.kind !== "op") return item.title.includes(where) ? item.title : `${where}: ${item.title}`;
  return `${operationLabel(item)}, client p${item.process} at ${where}: ${OUTCOME_TEXT[item.outcome]}`;
}

/** A point in time, which can be selected like an item. */
function moment(at) {
  return { run: main, address: `at=${(at / 1000).toFixed(6)}`, nodes: [], title: seconds(at), from: at, until: at };
}

function select(item) {
  selected = item;
  changed();
  $("selected").textContent = item ? describe(item) : "Select an event to see its details.";
  $("more").replaceChildren(...(item ? [fields(item), surroundings(item)] : []));
}

function fields(item) {
  const { run, from, until } = item;
  const list = element("dl", "");
  const field = (name, value) => value && list.append(element("dt", "", name), element("dd", "", value));
  const length = until > from ? `, for ${duration(until - from)}` : "";
  field("Time", seconds(from, 6) + (item.isOpen ? ", never returned" : length));
  field("Line", item.kind === "op" && `${item.id} of the history`);
  field("Details", item.text && element("pre", "", item.text));
  // What a client saw is decided when its operation ends.
  const at = item.kind === "op" ? until : from;
  const during = (others) => others.filter((o) => o.from <= at && o.until >= at).map(describe).join(" · ") || "none";
  field("Leaders", run.leaders.length && during(run.leaders));
  field("Faults", run.faults.length && during(run.faults.filter((f) => !f.is_exit && Object.keys(f.labels).length)));
  const commits = Object.entries(run.chart.commits).filter(([, steps]) => valueAt(steps, at));
  field("Last seen commit", commits.map(([node, steps]) => `${node}:\u00a0${valueAt(steps, at)}`).join(" · "));
  return list;
}

/** The log and the trace of each of its nodes, or else of all: some lines before the item, and some from then on. */
function surroundings(item) {
  const { run, from } = item;
  const lines = new Set();
  for (const node of item.nodes.length ? item.nodes : run.chart.nodes) {
    for (const source of [run.logs, run.traces]) {
      const own = source.filter((line) => line.nodes[0] === node);
      const next = own.findLastIndex((line) => line.from < from) + 1;
      for (const line of own.slice(Math.max(0, next - 3), next + 5)) lines.add(line);
    }
  }
  if (!lines.size) return "";
  const row = (line) => {
    const offset = line === item ? "now" : `${line.from < from ? "" : "+"}${duration(line.from - from)}`;
    const cells = [element("td", "time", offset), element("td", line.kind ?? "", describe(line))];
    return element("tr", line === item ? "now" : "", ...cells);
  };
  return element("table", "", element("caption", "", "Logs and events"), ...byTime(lines.add(item)).map(row));
}

/** Left and right go through the items of a track, up and down to the nearest item of another track. */
let trackIndex = 0;
function step(along, across) {
  const tracks = groups.flatMap((group) => group.tracks.map((track) => track.items)).filter((own) => own.length);
  if (!tracks.length) return;
  // A fault can be in several tracks.
  if (!tracks[trackIndex].includes(selected)) trackIndex = tracks.findIndex((own) => own.includes(selected));
  trackIndex = clamp(trackIndex + across, 0, tracks.length - 1);
  const track = tracks[trackIndex];
  const distance = (item) => Math.abs(item.from - (selected ?? view).from);
  if (track.includes(selected)) reveal(track[clamp(track.indexOf(selected) + along, 0, track.length - 1)]);
  else reveal(track.reduce((best, item) => (distance(item) < distance(best) ? item : best)));
}

// ---- Search

/** Finds the items that contain all words. Numbers match as a whole, so that `r1` does not find `r10`. */
function search() {
  const words = ($("query").value.match(/\S+/g) ?? []).map((word) => {
    const literal = word.replace(/[.*+?^${}()|[\]\\]/g, "\\$&");
    return new RegExp(`${/^\d/.test(word) ? "(?<!\\d)" : ""}${literal}${/\d$/.test(word) ? "(?!\\d)" : ""}`, "i");
  });
  const matches = (item) => words.every((word) => word.test((item.searched ??= `${describe(item)} ${item.text}`)));
  hits = words.length ? new Set(items.filter(matches)) : null;
  changed();
}

function goToHit(direction) {
  const all = [...(hits ?? [])];
  const following = all.findLastIndex((hit) => hit.from < (selected ?? view).from) + 1;
  const index = hits?.has(selected) ? all.indexOf(selected) + direction : following + Math.min(direction, 0);
  if (all.length) reveal(all.at(index % all.length));
}

// ---- The address: #t=3.300,4.100&q=r10&op=2658 opens the same view

let addressTimer = 0;

function changed() {
  redraw();
  const position = hits?.has(selected) ? `${[...hits].indexOf(selected) + 1} of ` : "";
  $("hits").textContent = hits ? `${position}${hits.size} found` : "";
  const times = [view.from, view.until].map((at) => (at / 1000).toFixed(viewLength() < 20 ? 6 : 3));
  const parts = [`t=${times}`, hits && `q=${encodeURIComponent($("query").value)}`, selected?.address];
  clearTimeout(addressTimer); // browsers limit how often a page may change its address
  addressTimer = setTimeout(() => history.replaceState(null, "", `#${parts.filter(Boolean).join("&")}`), 200);
}

function openAddress() {
  const values = new URLSearchParams(location.hash.slice(1));
  const named = [...values].map((pair) => byAddress.get(pair.join("="))).find(Boolean);
  const at = parseFloat(values.get("at")) * 1000;
  const [from, until] = (values.get("t") ?? "").split(",").map((value) => parseFloat(value) * 1000);
  $("query").value = values.get("q") ?? "";
  search();
  if (named || at >= 0) reveal(named ?? moment(at));
  else if (values.has("op")) $("selected").textContent = "That operation is only in the history, not on this page.";
  if (until > from) show(from, until);
}

// ---- Pointer and keyboard

const share = (event) => (event.offsetX - GUTTER) / (width - GUTTER);
const timeAt = (event) => view.from + share(event) * viewLength();

/** The item under the pointer, or else one within 4 px. What was painted last is on top. */
function itemAt({ offsetX: px, offsetY: py }) {
  const within = (reach) =>
    targets.findLast(([left, top, right, low]) => py >= top && py <= low && px >= left - reach && px <= right + reach);
  return (within(0) ?? within(4))?.[4];
}

let drag = null;
$("rows").addEventListener("pointerdown", (event) => {
  drag = { at: timeAt(event), px: event.offsetX };
  $("rows").setPointerCapture(event.pointerId);
});
$("rows").addEventListener("pointermove", (event) => {
  const item = itemAt(event);
  $("rows").title = item ? describe(item) : "";
  if (drag && event.buttons === 1) pan((drag.at - timeAt(event)) / viewLength());
});
$("rows").addEventListener("click", (event) => {
  const isClick = Math.abs(event.offsetX - drag?.px) < 4 && share(event) >= 0;
  if (isClick) select(itemAt(event) ?? (isComparison ? null : moment(timeAt(event))));
  drag = null;
});
for (const type of ["pointerdown", "pointermove"])
  $("ruler").addEventListener(type, (event) => event.buttons === 1 && centre(share(event) * span[1]));

// The wheel scrolls the page, as everywhere. With Ctrl, it zooms.
$("rows").addEventListener("wheel", (event) => {
  const { deltaX, deltaY } = event;
  if (event.ctrlKey || event.metaKey) zoom(1.002 ** clamp(deltaY, -300, 300), timeAt(event));
  else if (event.shiftKey || Math.abs(deltaX) > Math.abs(deltaY)) pan((deltaX || deltaY) / width);
  else return;
  event.preventDefault();
});

const actions = {
  ArrowLeft: () => step(-1, 0),
  ArrowRight: () => step(1, 0),
  ArrowUp: () => step(0, -1),
  ArrowDown: () => step(0, 1),
  "+": () => zoom(0.5, selected && isVisible(selected) ? Math.max(selected.from, view.from) : undefined),
  "=": () => actions["+"](),
  "-": () => zoom(2),
  PageUp: () => pan(-0.5),
  PageDown: () => pan(0.5),
  0: () => show(...span),
  f: () => show(...firstView),
  Enter: () => selected && frame(selected),
  Escape: () => select(null),
  "/": () => $("query").focus(),
};
$("rows").addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || !actions[event.key]) return;
  actions[event.key]();
  event.preventDefault();
});
for (const own of document.querySelectorAll("[data-key]")) own.addEventListener("click", actions[own.dataset.key]);
$("query").addEventListener("input", search);
$("previous").addEventListener("click", () => goToHit(-1));
$("search").addEventListener("submit", (event) => {
  event.preventDefault();
  goToHit(1);
});
addEventListener("hashchange", () => {
  openAddress();
  $("timeline").scrollIntoView();
});
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", paint);
new ResizeObserver(redraw).observe($("plot"));

// ---- The first view

$("timeline").hidden = false;
$("omitted").textContent = main.chart.note;
$("failure").hidden = $("violation").hidden = !main.findings.length;
$("pre-vote").hidden = runs.every((run) => !run.pre_votes.length);
show(...firstView);
select(main.marks.find((mark) => mark.tint !== "lead") ?? null);
openAddress();
clearTimeout(addressTimer);
