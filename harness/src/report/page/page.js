"use strict";

// The timeline of a run: operations, leaders, elections, faults, commit indexes and charts on one time axis.
//
// All text of the report is static HTML. This script draws what has a place in time, and links it with the node logs.
// From top to bottom: the run, its items, the rows, painting, selection, search, the address, input.
//
// Text from the run is never parsed as markup: it goes through `textContent`, `append` or the canvas. Times are in
// milliseconds since the start of the history.

const $ = (id) => document.getElementById(id);

// ---- The run. Every field may be missing.

// Characters that change the direction of the text around them are written as escapes.
const run = JSON.parse(
  $("run").textContent.replace(
    /[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g,
    (character) => `\\\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  ),
);
const list = (value) => (Array.isArray(value) ? value : []);
const nodes = list(run.nodes).map(String);
const OUTCOMES = ["ok", "fail", "unknown"];
const OUTCOME_TEXT = ["ok", "failed, no effect", "outcome unknown"];

// ---- Items: everything that can be selected, found and linked to. `until` is null if an operation never returned.

const items = [];
const byAddress = new Map();

function addItem(kind, id, fields) {
  const item = { kind, address: `${kind}=${id}`, nodes: [], text: "", ...fields };
  item.title = String(item.title ?? kind);
  item.text = String(item.text ?? "");
  item.from = Number(item.from) || 0;
  item.until = item.until === null ? null : Math.max(item.from, Number(item.until) || item.from);
  items.push(item);
  byAddress.set(item.address, item);
  return item;
}

const operations = list(run.operations?.id).map((id, i) => {
  const column = (name) => run.operations[name]?.[i];
  const key = list(run.keys)[column("key")];
  return addItem("op", id, {
    id,
    process: column("process"),
    key: key === undefined ? "" : String(key),
    outcome: column("outcome") ?? 2,
    nodes: [nodes[column("node")]].filter(Boolean),
    from: column("start"),
    until: column("end") ?? null,
    title: column("text") ?? list(run.kinds)[column("f")],
  });
});

const addAll = (kind, values, fields) => list(values).map((value, i) => addItem(kind, i, fields(value)));
const node = (value) => (value.node ? [String(value.node)] : []);
const marks = addAll("mark", run.marks, (m) => ({
  title: m.text,
  from: m.at,
  nodes: node(m),
  cause: m.kind === "cause",
}));
const faults = addAll("fault", run.faults, (f) => ({
  ...f,
  title: f.name,
  nodes: list(f.nodes).map(String),
  until: f.until ?? Infinity,
}));
const leaders = addAll("leader", run.leaders, (l) => ({
  ...l,
  nodes: node(l),
  until: l.until ?? Infinity,
}));
const elections = addAll("election", run.elections, (e) => ({ title: e.text, from: e.at, nodes: node(e) }));
const covered = addAll("event", run.covered, (s) => ({ title: s.name, text: s.text, from: s.at }));
const findings = addAll("finding", run.findings, (f) => ({ ...f, title: `${f.checker}: ${f.title}` }));

// Log lines and trace events of each node, in order of time.
const notes = nodes.map((name, n) =>
  ["log", "trace"].map((kind) =>
    list(run[`${kind}s`]?.[name]).map(([at, text], i) =>
      addItem(kind, `${n}.${i}`, { title: text, from: at, nodes: [name] }),
    ),
  ),
);

items.sort((a, b) => a.from - b.from);
// The operations of the counterexamples keep their labels, however narrow they are.
const core = new Set(findings.flatMap((f) => list(f.operations)).map((id) => byAddress.get(`op=${id}`)));

const [runStart, runEnd] =
  list(run.span).length === 2
    ? run.span
    : [0, items.reduce((end, item) => Math.max(end, item.from, Number.isFinite(item.until) ? item.until : 0), 1000)];
const span = [runStart, runEnd + (runEnd - runStart) * 0.01]; // with a margin for what happened last
const failure = list(run.focus).length === 2 ? run.focus : null;
// Where every operation is listed. Elsewhere, long runs list only those that did not succeed.
const listed = run.operations?.complete ?? (run.omitted ? (failure ?? [0, 0]) : span);

const clamp = (value, low, high) => Math.min(Math.max(value, low), high);
const endOf = (item) => Math.min(item.until ?? item.from, runEnd);

// ---- Text

const seconds = (ms, digits = 3) => `${(ms / 1000).toFixed(digits)} s`;
const duration = (ms) =>
  ms < 1 ? `${Math.round(ms * 1000)} µs` : ms < 1000 ? `${+ms.toPrecision(3)} ms` : `${+(ms / 1000).toPrecision(4)} s`;
const count = (value) => value.toLocaleString("en");

/** What an item is, in one line: for the heading of the details, the tooltip and screen readers. */
function describe(item) {
  const where = item.nodes.join(", ");
  const of = (word, name) => (name ? ` ${word} ${name}` : "");
  switch (item.kind) {
    case "op":
      return `${item.title}${of("on", item.key)}, client p${item.process}${of("at", where)}: ${OUTCOME_TEXT[item.outcome]}`;
    case "fault":
      return `${item.title}${of("of", where)}`;
    case "leader":
      return `${where}: ${item.title}`;
    case "log":
    case "trace":
      return `${where} ${item.kind}: ${item.title}`;
    default:
      return item.title;
  }
}

/** Shortens a long text. The whole text is in the files of the run. */
const shorten = (text, length) =>
  text.length > length ? `${text.slice(0, length)}… (${count(text.length)} characters)` : text;

// ---- Rows: first those of the cluster, then a group for each node

const MARK_LANES = 4,
  CLIENT_LANES = 12;
const rows = [];
let rowsHeight = 0;

/** Gives each interval the first lane that is free, and returns the number of lanes. */
function pack(intervals) {
  const ends = [];
  for (const interval of intervals) {
    let lane = ends.findIndex((end) => end <= interval.from);
    if (lane < 0) lane = ends.length;
    ends[lane] = endOf(interval);
    interval.lane = lane;
  }
  return ends.length;
}

/** One lane for each client, so that it can be followed. With many clients, operations share the lanes. */
function packClients(ops) {
  const clients = new Map();
  for (const op of ops) {
    const client = clients.get(op.process);
    if (client) client.until = Math.max(client.until, endOf(op));
    else clients.set(op.process, { from: op.from, until: endOf(op) });
  }
  const lanes = pack(clients.values());
  if (lanes > CLIENT_LANES) return pack(ops);
  for (const op of ops) op.lane = clients.get(op.process).lane;
  return lanes;
}

function addRow(kind, name, rowItems, lanes, laneHeight) {
  if (!lanes) return;
  rows.push({ kind, node: name, items: rowItems, lanes, laneHeight, top: rowsHeight, height: lanes * laneHeight });
  rowsHeight += lanes * laneHeight + 3;
}

const byTime = (values) => [...values].sort((a, b) => a.from - b.from);
byTime(marks).forEach((mark, i) => {
  mark.lane = i % MARK_LANES;
});
for (const event of covered) event.lane = 0;
addRow("marks", null, byTime(marks), Math.min(marks.length, MARK_LANES), 18);
addRow("covered", null, byTime(covered), covered.length && 1, 18);
for (const name of nodes) {
  const here = (values) => byTime(values.filter((item) => item.nodes.includes(name)));
  rowsHeight += 6;
  // A skipped fault had no effect. It is in the table only.
  const hereFaults = here(faults)
    .filter((fault) => fault.outcome !== "skipped")
    .map((fault) => ({ from: fault.from, until: fault.until, fault }));
  const hereOperations = here(operations),
    lanes = packClients(hereOperations);
  addRow("leader", name, here([...leaders, ...elections]), 1, 16);
  addRow("faults", name, hereFaults, pack(hereFaults), 16);
  addRow("commit", name, list(run.commits?.[name]), list(run.commits?.[name]).length && 1, 22);
  addRow("clients", name, hereOperations, lanes, lanes > 6 ? 10 : 14);
}
rowsHeight += 4;

// ---- The view: the visible part of the run

const SHORTEST_VIEW = 0.02;
const view = { from: span[0], until: span[1] };
let width = 800,
  gutter = 92;
let selected = null,
  query = "",
  hits = [],
  hitSet = null;

const x = (at) => gutter + ((at - view.from) / (view.until - view.from)) * (width - gutter);
const timeAt = (px) => view.from + ((px - gutter) / (width - gutter)) * (view.until - view.from);
const isVisible = (item) => item.from <= view.until && (item.until ?? item.from) >= view.from;

function show(from, until) {
  const length = clamp(until - from, SHORTEST_VIEW, span[1] - span[0]);
  view.from = clamp((from + until - length) / 2, span[0], span[1] - length);
  view.until = view.from + length;
  redraw();
  keepAddress();
}

const pan = (share) =>
  show(view.from + share * (view.until - view.from), view.until + share * (view.until - view.from));
function zoom(factor, at = (view.from + view.until) / 2) {
  const length = clamp((view.until - view.from) * factor, SHORTEST_VIEW, span[1] - span[0]);
  const share = (at - view.from) / (view.until - view.from);
  show(at - share * length, at + (1 - share) * length);
}

/** Fills most of the view with an item. */
function frame(item) {
  const margin = (endOf(item) - item.from) * 0.3 || 50;
  show(item.from - margin, endOf(item) + margin);
}

/** Brings an item into the view. Keeps the scale if it fits. */
function reveal(item) {
  const length = view.until - view.from,
    end = endOf(item);
  if (item.from >= view.from && end <= view.until) return;
  if (end - item.from > length * 0.9) frame(item);
  else show((item.from + end - length) / 2, (item.from + end + length) / 2);
}

// ---- Painting

const colours = {};
const hatches = new Map();
let targets = []; // what the last painting shows, for the pointer: [left, top, right, bottom, item]
let frameRequest = 0;

function redraw() {
  frameRequest ||= requestAnimationFrame(() => {
    frameRequest = 0;
    paint();
  });
}

function paint() {
  paintOverview();
  paintAxis();
  paintRows();
  paintCharts();
  const digits = view.until - view.from < 20 ? 6 : 3,
    until = Math.min(view.until, runEnd);
  $("window").textContent =
    `${seconds(view.from, digits)} to ${seconds(until, digits)} (${duration(until - view.from)})`;
}

function readColours() {
  const style = getComputedStyle(document.documentElement);
  for (const name of [
    "page",
    "panel",
    "ink",
    "faint",
    "line",
    "ok",
    "fail",
    "unknown",
    "lead",
    "fault",
    "cause",
    "select",
  ])
    colours[name] = style.getPropertyValue(`--${name}`).trim();
  hatches.clear();
}

/** The cleared canvas, in CSS pixels. */
function surface(canvas, height) {
  const ratio = devicePixelRatio || 1;
  const size = [Math.round(width * ratio), Math.round(height * ratio)];
  if (canvas.width !== size[0] || canvas.height !== size[1]) {
    [canvas.width, canvas.height] = size;
    canvas.style.height = `${height}px`;
  }
  const c = canvas.getContext("2d");
  c.setTransform(ratio, 0, 0, ratio, 0, 0);
  c.clearRect(0, 0, width, height);
  c.textBaseline = "middle";
  setFont(c);
  return c;
}

const setFont = (c, style = "11.5px system-ui, sans-serif") => {
  c.font = style;
};
const MONO = "11px ui-monospace, SFMono-Regular, Menlo, Consolas, 'DejaVu Sans Mono', monospace";

function box(c, colour, left, top, boxWidth, height, alpha = 1) {
  c.globalAlpha = alpha;
  c.fillStyle = colour;
  c.fillRect(left, top, boxWidth, height);
  c.globalAlpha = 1;
}

/** Begins a path through points, given as x, y, x, y, … */
function path(c, ...points) {
  c.beginPath();
  for (let i = 0; i < points.length; i += 2) c.lineTo(points[i], points[i + 1]);
}

/** Diagonal lines: a texture distinguishes faults and failures without their colour. */
function hatch(c, colour) {
  if (!hatches.has(colour)) {
    const ratio = devicePixelRatio || 1,
      tile = document.createElement("canvas");
    tile.width = tile.height = Math.round(6 * ratio);
    const t = tile.getContext("2d");
    t.strokeStyle = colour;
    t.lineWidth = ratio;
    for (const shift of [-1, 0, 1]) {
      path(t, shift * tile.width, tile.width, (shift + 1) * tile.width, 0);
      t.stroke();
    }
    const pattern = c.createPattern(tile, "repeat");
    pattern.setTransform(new DOMMatrix().scale(6 / tile.width));
    hatches.set(colour, pattern);
  }
  return hatches.get(colour);
}

/** Writes as much of a text as has room, and returns its width. Control and direction characters would garble it. */
function write(c, text, left, middle, room, colour = colours.ink) {
  text = text.slice(0, 300).replace(/[\p{C}\p{Zl}\p{Zp}]+/gu, " ");
  let size = c.measureText(text).width;
  if (size > room) {
    const length = Math.floor((text.length * room) / size) - 1;
    if (length < 3) return 0;
    text = `${text.slice(0, length)}…`;
    size = room;
  }
  c.fillStyle = colour;
  c.fillText(text, left, middle, room);
  return size;
}

/** A bar with a light fill and a label, at least 2 px wide. Its label stays visible while the bar is. */
function paintBar(c, item, top, height, label, colour, texture) {
  const left = clamp(x(item.from), gutter - 2, width),
    right = Math.max(clamp(x(endOf(item)), 0, width + 2), left + 2);
  box(c, colour, left, top, right - left, height, texture ? 0.2 : 0.4);
  if (texture) box(c, texture, left, top, right - left, height, 0.5);
  c.strokeStyle = colour;
  c.strokeRect(left + 0.5, top + 0.5, right - left - 1, height - 1);
  const start = Math.max(left, gutter) + 8,
    room = right - start - 4;
  if (room > 20) {
    if (texture) box(c, colours.page, start - 3, top + 2, Math.min(c.measureText(label).width, room) + 6, height - 4);
    write(c, label, start, top + height / 2 + 0.5, room);
  }
  targets.push([left, top, right, top + height, item]);
}

/** A label at a moment: behind it or, near the right edge, before it. It ends at the next flag of its lane. */
function paintFlag(c, row, item, sign, colour) {
  if (!isVisible(item)) return;
  const at = x(item.from),
    top = row.top + item.lane * row.laneHeight,
    middle = top + row.laneHeight / 2;
  const others = row.items.filter((other) => other.lane === item.lane && isVisible(other)),
    index = others.indexOf(item);
  const before = at - gutter - 12,
    after = (index + 1 < others.length ? x(others[index + 1].from) : width) - at - 8;
  const label = `${sign} ${item.title.slice(0, 200)}`,
    size = c.measureText(label).width;
  const isBefore = size > after && before > after && !index,
    room = Math.min(size, isBefore ? before : after);
  const left = isBefore ? at - 5 - room : at + 5;
  box(c, colours.page, left - 2, top + 1, room + 4, row.laneHeight - 2);
  write(c, label, left, middle, room + 0.5, colour);
  targets.push([Math.min(left, at), top, Math.max(left + room, at), top + row.laneHeight, item]);
}

const painters = {
  marks(c, row) {
    setFont(c, "600 12px system-ui, sans-serif");
    for (const mark of row.items)
      paintFlag(c, row, mark, mark.cause ? "●" : "✗", mark.cause ? colours.cause : colours.fail);
  },

  covered(c, row) {
    for (const event of row.items) paintFlag(c, row, event, "◆", colours.ink);
  },

  leader(c, row) {
    const shown = row.items.filter(isVisible);
    for (const item of shown)
      if (item.kind === "leader") paintBar(c, item, row.top, row.height, item.title, colours.lead);
    for (const item of shown) {
      if (item.kind !== "election") continue;
      const at = x(item.from);
      c.fillStyle = colours.ink;
      path(c, at, row.top + 3, at + 5, row.top + 13, at - 5, row.top + 13);
      c.fill();
      targets.push([at - 5, row.top, at + 5, row.top + row.height, item]);
    }
  },

  faults(c, row) {
    for (const { fault, lane } of row.items) {
      if (!isVisible(fault)) continue;
      const label = fault.outcome && fault.outcome !== "took effect" ? `${fault.title} (${fault.outcome})` : fault.title;
      const top = row.top + lane * row.laneHeight;
      paintBar(c, fault, top, row.laneHeight - 1, label, colours.fault, hatch(c, colours.fault));
    }
  },

  /** All nodes share the scale, so that a node that lags behind is lower. */
  commit(c, row, scale) {
    const y = (index) =>
      row.top + row.height - 3 - ((index - scale.low) / (scale.high - scale.low || 1)) * (row.height - 6);
    const current = valueAt(row.items, view.until),
      start = valueAt(row.items, view.from);
    c.strokeStyle = colours.faint;
    c.lineWidth = 1.5;
    c.beginPath();
    c.moveTo(gutter, y(start));
    let last = start;
    for (const [at, index] of row.items) {
      if (at < view.from || at > view.until) continue;
      c.lineTo(x(at), y(last));
      c.lineTo(x(at), y(index));
      last = index;
    }
    c.lineTo(width, y(last));
    c.stroke();
    c.lineWidth = 1;
    // The value goes where the line is not.
    const label = count(current),
      size = c.measureText(label).width,
      isHigh = y(last) < row.top + row.height / 2;
    write(c, label, width - size - 3, row.top + (isHigh ? row.height - 5 : 6), size + 1, colours.faint);
  },

  clients: paintOperations,
};

/** The value of a step function, given as sorted pairs of time and value. */
function valueAt(steps, at) {
  let value = 0;
  for (const [time, next] of steps) {
    if (time > at) break;
    value = next;
  }
  return value;
}

function paintOperations(c, row) {
  const shown = row.items.filter(isVisible),
    height = row.laneHeight - 2;
  paintCounts(c, row);
  const edges = { 0: [], 1: [], 2: [] };
  // With several operations a pixel, failures take only the upper part, or a few would hide all successes.
  const pixels = shown.length ? x(shown.at(-1).from) - x(shown[0].from) + 1 : 1,
    isDense = shown.length > 2 * pixels * row.lanes;
  // Failures last: successes must not hide them. A bar that adds no pixel to its lane is left out.
  for (const outcome of [0, 2, 1]) {
    for (const op of shown) {
      if (op.outcome !== outcome) continue;
      const left = Math.max(x(op.from), gutter - 2);
      // An operation that never returned has no end to draw: a short open bar.
      const right = Math.max(Math.min(op.until === null ? left + 24 : x(op.until), width + 2), left + 2);
      if (right <= edges[outcome][op.lane] + 0.5 && !core.has(op) && op !== selected) continue;
      edges[outcome][op.lane] = right;
      const top = row.top + op.lane * row.laneHeight + 1;
      paintOperation(
        c,
        op,
        left,
        right,
        top,
        isDense && outcome ? height * 0.4 : height,
        hitSet && !hitSet.has(op) ? 0.2 : 1,
      );
      targets.push([left, top - 1, right, top + height + 1, op]);
    }
  }
  setFont(c, MONO);
  labelOperations(c, row, shown, height);
}

/** Where operations are counted but not listed: the successful ones of the node, per second. */
function paintCounts(c, row) {
  const values = run.seconds?.by_node?.[row.node];
  if (!run.omitted || !values) return;
  const bins = recorded(view.from, view.until, 3, values).filter(
    (bin) => bin.until <= listed[0] || bin.from >= listed[1],
  );
  const highest = Math.max(...bins.map((bin) => bin.ok), 1);
  paintBins(
    c,
    bins.map(({ from, until, ok }) => ({ from, until, ok })),
    x,
    row.top + row.height,
    (row.height - 4) / highest,
  );
}

function paintOperation(c, op, left, right, top, height, alpha) {
  const colour = colours[OUTCOMES[op.outcome]],
    size = right - left;
  if (size < 6) {
    // Too narrow for a texture: an ok is short, a failure tall, and an unknown outcome has a gap.
    if (op.outcome === 0) box(c, colour, left, top + 2, size, height - 4, alpha);
    else box(c, colour, left, top, size, height, alpha);
    if (op.outcome === 2) c.clearRect(left, top + height / 2 - 1.5, size, 3);
    return;
  }
  box(c, colour, left, top, size, height, alpha * 0.25);
  if (op.outcome === 1) box(c, hatch(c, colour), left, top, size, height, alpha * 0.6);
  const low = top + height - 0.5,
    high = top + 0.5;
  c.globalAlpha = alpha;
  c.strokeStyle = colour;
  path(c, right, high, left + 0.5, high, left + 0.5, low, right, low);
  // The end of an unknown outcome is open: it may take effect later.
  if (op.outcome === 2) c.setLineDash([4, 3]);
  else c.closePath();
  c.stroke();
  c.setLineDash([]);
  c.globalAlpha = 1;
}

/** Labels operations inside their bars, or behind them up to the next bar of the lane. */
function labelOperations(c, row, shown, height) {
  if (height < 11) shown = shown.filter((op) => core.has(op) || op === selected);
  const isCrowded = shown.length * 40 > (width - gutter) * row.lanes;
  const next = [],
    nextSpecial = []; // by lane: where the next bar, and the next special label, begin
  for (const op of [...shown].reverse()) {
    const isSpecial = core.has(op) || op === selected,
      limit = next[op.lane] ?? width;
    const left = Math.max(x(op.from), gutter),
      right = Math.max(Math.min(op.until === null ? left + 24 : x(op.until), width), left + 2);
    next[op.lane] = Math.min(left, limit);
    if (!isSpecial && (isCrowded || (hitSet && !hitSet.has(op)))) continue;
    const label = (op.key ? `${op.key} ${op.title}` : op.title).slice(0, isSpecial ? 48 : 200),
      middle = row.top + (op.lane + 0.5) * row.laneHeight + 0.5;
    const isInside = right - left > 60,
      start = isInside ? left + 4 : right + 3;
    if (!isSpecial) {
      write(c, label, start, middle, (isInside ? right : limit) - start - 4);
      continue;
    }
    // Covers its neighbours, but not another special label. Stands before its bar if there is more room.
    setFont(c, `600 ${MONO}`);
    const size = c.measureText(label).width,
      after = (nextSpecial[op.lane] ?? width) - start - 4,
      isBefore = size > after && left - gutter > size + 5;
    const room = isBefore ? size : Math.min(size, after < 30 ? 0 : after),
      begin = isBefore ? left - size - 5 : start + 1;
    next[op.lane] = nextSpecial[op.lane] = Math.min(left, begin) - 4;
    if (room) {
      box(c, colours.page, begin - 1, middle - 7, room + 4, 14);
      write(c, label, begin, middle, room + 0.5);
    }
    if (core.has(op)) {
      c.strokeStyle = colours.cause;
      c.strokeRect(
        Math.min(left, begin) - 2.5,
        middle - height / 2 - 1,
        Math.max(right, begin + room) - Math.min(left, begin) + 5,
        height + 1,
      );
    }
    setFont(c, MONO);
  }
}

function paintRows() {
  const c = surface($("rows"), rowsHeight);
  targets = [];
  c.save();
  c.beginPath();
  c.rect(gutter, 0, width - gutter, rowsHeight);
  c.clip();
  paintGrid(c, rowsHeight);
  const scale = { low: Infinity, high: 0 };
  for (const row of rows.filter((r) => r.kind === "commit")) {
    scale.low = Math.min(scale.low, valueAt(row.items, view.from));
    scale.high = Math.max(scale.high, valueAt(row.items, view.until));
  }
  const paintRow = (row) => {
    setFont(c);
    painters[row.kind](c, row, scale);
  };
  rows.filter((row) => row.node !== null).forEach(paintRow);
  paintMarks(c, rowsHeight);
  rows.filter((row) => row.node === null).forEach(paintRow); // their labels cover the lines of the marks
  for (const [left, top, right, bottom, item] of targets) {
    if (item !== selected) continue;
    c.strokeStyle = colours.select;
    c.lineWidth = 2;
    c.strokeRect(left - 2, top - 1, right - left + 4, bottom - top + 2);
    c.lineWidth = 1;
  }
  c.restore();

  let group = null;
  for (const row of rows) {
    const middle = row.top + Math.min(row.height, row.laneHeight) / 2 + 0.5;
    if (row.node !== null && row.node !== group) {
      group = row.node;
      box(c, colours.line, 0, row.top - 5, width, 1);
      setFont(c, "600 12.5px system-ui, sans-serif");
      write(c, row.node, 0, middle, gutter > 60 ? 34 : gutter - 2);
    }
    if (gutter < 60) continue;
    setFont(c);
    c.textAlign = "right";
    write(c, row.kind, gutter - 8, middle, 70, colours.faint);
    c.textAlign = "left";
  }
}

/** The lines of the marks, and the time of the selected item, through all rows and charts. */
function paintMarks(c, height) {
  for (const mark of marks.filter(isVisible)) {
    const top = c.canvas.id === "rows" ? rows[0].top + mark.lane * rows[0].laneHeight + 2 : 0,
      at = Math.round(x(mark.from));
    if (!mark.cause) box(c, colours.fail, at, top, 1, height);
    else for (let y = top; y < height; y += 6) box(c, colours.cause, at, y, 1, 3);
  }
  if (!selected || !isVisible(selected)) return;
  const left = x(selected.from),
    right = Math.max(x(endOf(selected)), left + 1);
  box(c, colours.select, left, 0, right - left, height, 0.07);
  box(c, colours.select, left, 0, 1, height, 0.6);
}

/** The next of 1, 2, 5, 10, 20, 50, … */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 5, 10].find((factor) => factor * power >= value * 0.999);
}

function ticks() {
  const step = roundUp((view.until - view.from) / Math.max(2, (width - gutter) / 110));
  const first = Math.ceil(view.from / step),
    values = [];
  for (let i = first; i * step <= view.until; i++) values.push(i * step);
  return { values, digits: clamp(-Math.floor(Math.log10(step / 1000) + 1e-9), 0, 6) };
}

function paintGrid(c, height) {
  for (const at of ticks().values) box(c, colours.line, Math.round(x(at)), 0, 1, height, 0.5);
}

function paintAxis() {
  const c = surface($("axis"), 22),
    { values, digits } = ticks();
  for (const at of values) {
    const label = seconds(at, digits),
      size = c.measureText(label).width;
    write(c, label, clamp(x(at) - size / 2, gutter, width - size), 10, size + 1, colours.faint);
  }
  box(c, colours.line, gutter, 21, width - gutter, 1);
}

// ---- Overview: the whole run, and the view in it

const OVERVIEW = 46;
const overviewX = (at) => gutter + ((at - span[0]) / (span[1] - span[0])) * (width - gutter);
const overviewTime = (px) => span[0] + ((px - gutter) / (width - gutter)) * (span[1] - span[0]);

/** The faults of all nodes, behind a chart. */
function paintFaults(c, position, top, height, alpha) {
  for (const fault of faults) {
    const left = position(fault.from),
      size = Math.max(position(endOf(fault)) - left, 2);
    if (fault.outcome !== "skipped") box(c, hatch(c, colours.fault), left, top, size, height, alpha);
  }
}

function paintOverview() {
  const c = surface($("overview"), OVERVIEW);
  const bottom = OVERVIEW - 2,
    top = 14;
  paintFaults(c, overviewX, top, bottom - top, 0.5);
  const bins = recorded(span[0], span[1], 2);
  const highest = Math.max(...bins.map((bin) => bin.ok + bin.fail + bin.unknown), 1);
  paintBins(c, bins, overviewX, bottom, (bottom - top) / highest);

  list(run.phases).forEach(([name, at], i) => {
    const left = overviewX(at),
      next = run.phases[i + 1];
    box(c, colours.line, left, 0, 1, bottom);
    write(c, String(name), left + 4, 6, (next ? overviewX(next[1]) : width) - left - 8, colours.faint);
  });
  if (gutter > 60) write(c, "whole run", 0, top + 10, gutter - 8, colours.faint);
  write(
    c,
    `${+((runEnd - runStart) / 1000).toPrecision(3)} s`,
    0,
    gutter > 60 ? top + 24 : top + 10,
    gutter - 4,
    colours.faint,
  );

  const left = overviewX(view.from),
    right = Math.max(overviewX(view.until), left + 3);
  box(c, colours.page, gutter, top, left - gutter, bottom - top, 0.55);
  box(c, colours.page, right, top, width - right, bottom - top, 0.55);
  c.strokeStyle = colours.select;
  c.lineWidth = 2;
  c.strokeRect(left, top, right - left, bottom - top + 1);
  c.lineWidth = 1;
  for (const hit of hits) box(c, colours.select, overviewX(hit.from), top - 3, 1.5, 5);
  for (const mark of marks) {
    c.fillStyle = mark.cause ? colours.cause : colours.fail;
    const at = overviewX(mark.from);
    path(c, at - 4, top - 7, at + 4, top - 7, at, top);
    c.fill();
  }
}

// ---- Charts: throughput with errors, and latency

const CHART = 64,
  CHART_GAP = 18;
let chartBins = []; // what the last painting shows, for the pointer

/** Rates per second and latencies as recorded, in bins of at least `px` pixels. */
function recorded(from, until, px, ok = list(run.seconds?.ok)) {
  const s = run.seconds ?? {},
    step = s.step || 1000,
    start = s.from ?? 0;
  const group = Math.max(1, Math.ceil((px * (until - from)) / (width - gutter) / step));
  const sum = (values, i) =>
    list(values)
      .slice(i, i + group)
      .reduce((total, value) => total + value, 0) /
    ((group * step) / 1000);
  const worst = (values, i) =>
    Math.max(
      0,
      ...list(values)
        .slice(i, i + group)
        .map((value) => value ?? 0),
    ) || null;
  const bins = [],
    first = Math.max(0, Math.floor((from - start) / step / group) * group);
  for (let i = first; i < ok.length && start + i * step < until; i += group) {
    bins.push({
      from: start + i * step,
      until: start + (i + group) * step,
      ok: sum(ok, i),
      fail: sum(s.fail, i),
      unknown: sum(s.info, i),
      p50: worst(s.p50, i),
      p99: worst(s.p99, i),
    });
  }
  return bins;
}

/** The same for a short view, from its operations. */
function counted() {
  const step = roundUp((view.until - view.from) / 50),
    start = Math.floor(view.from / step) * step,
    bins = [];
  for (let from = start; from < view.until; from += step)
    bins.push({ from, until: from + step, ok: 0, fail: 0, unknown: 0 });
  for (const op of operations) {
    const bin = bins[Math.floor(((op.until ?? op.from) - start) / step)];
    if (bin) bin[OUTCOMES[op.outcome]] += 1000 / step;
  }
  return bins;
}

function paintBins(c, bins, position, bottom, scale) {
  for (const bin of bins) {
    const left = position(bin.from),
      room = position(bin.until) - left,
      size = Math.max(room > 4 ? room - 1 : room, 1);
    let y = bottom;
    for (const outcome of OUTCOMES) {
      if (!bin[outcome]) continue;
      const height = Math.max(bin[outcome] * scale, 2); // one failure among hundreds must be visible
      y -= height;
      box(c, colours[outcome], left, y, size, height, outcome === "ok" ? 0.45 : 1);
      box(c, colours[outcome], left, y, size, 1.5); // an edge with enough contrast
    }
  }
}

function paintCharts() {
  const height = 2 * (CHART + CHART_GAP),
    c = surface($("charts"), height);
  const isListed = view.from >= listed[0] && Math.min(view.until, runEnd) <= listed[1];
  const isShort = isListed && (!run.seconds || view.until - view.from < 20 * (run.seconds.step || 1000));
  const bins = isShort ? counted() : recorded(view.from, view.until, 3);
  chartBins = bins;
  const highest = roundUp(Math.max(...bins.map((bin) => bin.ok + bin.fail + bin.unknown), 1));
  const rateBottom = CHART_GAP + CHART,
    latencyBottom = height - 2;

  c.save();
  c.beginPath();
  c.rect(gutter, 0, width - gutter, height);
  c.clip();
  paintGrid(c, height);
  paintFaults(c, x, 0, height, 0.2);
  paintBins(c, bins, x, rateBottom, CHART / highest);

  // Latencies range from microseconds to timeouts: the scale is logarithmic.
  const dots = isShort
    ? operations.filter((op) => op.until > op.from && op.until >= view.from && op.until <= view.until)
    : [];
  const values = isShort
    ? dots.map((op) => op.until - op.from)
    : bins.flatMap((bin) => [bin.p50, bin.p99]).filter(Boolean);
  const low = Math.log10(values.reduce((a, b) => Math.min(a, b), 1)) - 0.1,
    high = Math.log10(values.reduce((a, b) => Math.max(a, b), 10)) + 0.1;
  const y = (ms) => latencyBottom - ((Math.log10(ms) - low) / (high - low)) * CHART;
  const decades = [0.001, 0.01, 0.1, 1, 10, 100, 1000, 10000, 100000].filter(
    (ms) => y(ms) < latencyBottom - 4 && y(ms) > latencyBottom - CHART,
  );
  for (const ms of decades) box(c, colours.line, gutter, Math.round(y(ms)), width - gutter, 1);
  for (const op of dots) {
    const at = x(op.until),
      middle = y(op.until - op.from),
      colour = colours[OUTCOMES[op.outcome]];
    c.strokeStyle = colour;
    if (op.outcome === 0) box(c, colour, at - 1, middle - 1, 2.5, 2.5);
    else if (op.outcome === 2) c.strokeRect(at - 2.5, middle - 2.5, 5, 5);
    else
      for (const slope of [-3, 3]) {
        path(c, at - 3, middle - slope, at + 3, middle + slope);
        c.stroke();
      }
  }
  if (!isShort)
    for (const [name, dash, colour] of [
      ["p50", [], colours.lead],
      ["p99", [4, 2], colours.ink],
    ]) {
      c.strokeStyle = colour;
      c.setLineDash(dash);
      c.lineWidth = 1.5;
      c.beginPath();
      let isOpen = false; // a second without a successful operation interrupts the line
      for (const bin of bins) {
        if (bin[name]) c[isOpen ? "lineTo" : "moveTo"](x((bin.from + bin.until) / 2), y(bin[name]));
        isOpen = Boolean(bin[name]);
      }
      c.stroke();
      // The key stands in the gap above the chart.
      const left = width - (name === "p50" ? 110 : 52),
        middle = rateBottom + 10;
      path(c, left, middle, left + 20, middle);
      c.stroke();
      c.setLineDash([]);
      c.lineWidth = 1;
      write(c, name, left + 24, middle, 28, colour);
    }
  paintMarks(c, height);
  c.restore();

  for (const bottom of [rateBottom, latencyBottom]) box(c, colours.line, 0, bottom, width, 1);
  box(c, colours.line, gutter, rateBottom - CHART, width - gutter, 1);
  if (gutter > 60) {
    write(c, "ops/s", 0, rateBottom - CHART + 1, gutter, colours.ink);
    write(c, "latency", 0, latencyBottom - CHART + 1, gutter, colours.ink);
  }
  c.textAlign = "right";
  write(c, count(highest), gutter - 8, rateBottom - CHART + 1, gutter, colours.faint);
  // Labels of many decades would touch each other.
  decades.forEach((ms, i) => {
    if (decades.length < 5 || i % 2) write(c, duration(ms), gutter - 8, y(ms) + 1, gutter, colours.faint);
  });
  c.textAlign = "left";
  const peaks = OUTCOMES.map((outcome) => `${Math.round(Math.max(...bins.map((bin) => bin[outcome]), 0))} ${outcome}`);
  const slowest = duration(values.reduce((a, b) => Math.max(a, b), 0));
  const label = `Charts of the visible part. Highest operations per second: ${peaks.join(", ")}. Highest latency: ${slowest}.`;
  $("charts").setAttribute("aria-label", label);
}

// ---- Selection: the details of an item, the state of the cluster, and the node logs at that time

/** An element with text and elements in it. Strings become text, never markup. */
function element(tag, className, ...children) {
  const made = document.createElement(tag);
  if (className) made.className = className;
  made.append(...children);
  return made;
}

function select(item) {
  selected = item;
  redraw();
  keepAddress();
  sayHits();
  $("selected").textContent = item ? shorten(describe(item), 500) : "No event selected";
  $("more").replaceChildren(
    item ? "" : element("p", "note", "Select an event to see its details, and the node logs at that time."),
  );
  if (!item) return;

  const fields = element("dl");
  const field = (name, ...value) => fields.append(element("dt", "", name), element("dd", "", ...value));
  const start = seconds(item.from, 6),
    end = item.until;
  if (end === null) field("Time", `${start}, never returned`);
  else if (end === Infinity) field("Time", `${start} to the end`);
  else field("Time", end > item.from ? `${start} to ${seconds(end, 6)} (${duration(end - item.from)})` : start);
  if (item.kind === "op") {
    field("Find", searchFor(`p${item.process}`), " ", item.key && searchFor(item.key));
    field("Event", `${item.id} in history.jsonl`);
  }
  if (item.outcome && item.kind === "fault") field("Outcome", String(item.outcome));
  if (item.text) field(item.kind === "fault" ? "Evidence" : "Text", element("pre", "", shorten(item.text, 4000)));

  // The state when the item ended: what a client saw is decided by then.
  const at = item.kind === "op" ? endOf(item) : item.from;
  const inForce = (other) => other.from <= at && other.until >= at;
  const leading = leaders.filter(inForce).map(describe);
  const active = faults.filter((f) => inForce(f) && f.outcome !== "skipped").map(describe);
  const commits = nodes
    .filter((name) => list(run.commits?.[name]).length)
    .map((name) => `${name} ${count(valueAt(run.commits[name], at))}`);
  if (leaders.length) field("Leaders", leading.join(", ") || "none");
  field("Faults", active.join(", ") || "none");
  if (commits.length) field("Commits", commits.join(" · "));
  $("more").append(fields, surroundings(item));
  const now = $("more").querySelector(".now");
  if (now) $("details").scrollTop = Math.max(0, now.offsetTop - $("details").clientHeight / 2);
}

function searchFor(text) {
  const button = element("button", "link", shorten(text, 40));
  button.type = "button";
  button.addEventListener("click", () => {
    $("query").value = text;
    search(text);
  });
  return button;
}

/** The lines of all nodes in order of time: for each log, those during the item, and three before and after. */
function surroundings(item) {
  const lines = [];
  for (const note of notes.flat()) {
    const after = (at, isAfter) => {
      const i = note.findIndex((line) => isAfter(line.from, at));
      return i < 0 ? note.length : i;
    };
    const first = after(item.from, (a, b) => a >= b),
      last = after(endOf(item), (a, b) => a > b);
    lines.push(...note.slice(Math.max(0, first - 3), Math.min(last, first + 6) + 3));
  }
  if (!lines.length)
    return element(
      "p",
      "note",
      "This page contains no log lines around this time. All of them are in the nodes directory of the run.",
    );
  if (!lines.includes(item)) lines.push(item);
  lines.sort((a, b) => a.from - b.from || (a === item ? -1 : b === item ? 1 : 0));
  const body = element("tbody");
  for (const line of lines) {
    const offset = line.from - item.from;
    const row = element(
      "tr",
      line === item ? "now" : "",
      element("td", "time", line === item ? "selected" : `${offset < 0 ? "−" : "+"}${duration(Math.abs(offset))}`),
      element("th", "", line.nodes.join(" ")),
      element("td", line.kind === "log" ? "log" : "", shorten(line.title, 600)),
    );
    row.children[1].scope = "row";
    body.append(row);
  }
  return element("div", "", element("h3", "", "Node logs and traces at this time"), element("table", "", body));
}

/** Left and right go through the events of a row, up and down to the nearest event of another row. */
function step(key) {
  const tracks = rows.map((row) => row.items.map((item) => item.fault ?? item)).filter((track) => track[0]?.kind);
  const nearest = (track) =>
    track.reduce((best, item) => (Math.abs(item.from - at) < Math.abs(best.from - at) ? item : best));
  const at = selected?.from ?? (view.from + view.until) / 2;
  if (!tracks.length) return;
  let index = tracks.findIndex((track) => track.includes(selected));
  let item;
  if (index < 0) item = nearest(tracks[0]);
  else if (key === "ArrowUp" || key === "ArrowDown") {
    index = clamp(index + (key === "ArrowDown" ? 1 : -1), 0, tracks.length - 1);
    item = nearest(tracks[index]);
  } else {
    const track = tracks[index],
      position = track.indexOf(selected) + { ArrowLeft: -1, ArrowRight: 1 }[key];
    item = track[clamp(position, 0, track.length - 1)];
  }
  reveal(item);
  select(item);
}

// ---- Search

/**
 * Selects what contains all words. Numbers match as a whole, so that `r1` does not find `r10`.
 * Everything else on the timeline fades.
 */
function search(text) {
  query = text.trim();
  const words = query
    .split(/\s+/)
    .filter(Boolean)
    .map((word) => {
      const literal = word.replace(/[.*+?^${}()|[\]\\]/g, "\\$&");
      return new RegExp(`${/^\d/.test(word) ? "(?<!\\d)" : ""}${literal}${/\d$/.test(word) ? "(?!\\d)" : ""}`, "i");
    });
  const textOf = (item) =>
    (item.searched ??= [
      item.title,
      item.key,
      item.process === undefined ? "" : `p${item.process}`,
      OUTCOMES[item.outcome] ?? item.outcome,
      ...item.nodes,
      item.text,
    ].join(" "));
  hits = words.length ? items.filter((item) => words.every((word) => word.test(textOf(item)))) : [];
  hitSet = words.length ? new Set(hits) : null;
  sayHits();
  redraw();
  keepAddress();
}

function sayHits() {
  const position = hits.indexOf(selected) + 1;
  $("hits").textContent = !hitSet
    ? ""
    : !hits.length
      ? "no hits"
      : position
        ? `${count(position)} of ${count(hits.length)}`
        : `${count(hits.length)} ${hits.length === 1 ? "hit" : "hits"}`;
}

/** The next hit after the selected item or, without one, in the view. */
function goToHit(direction) {
  if (!hits.length) return;
  let index = hits.indexOf(selected);
  if (index >= 0) index += direction;
  else {
    const at = selected?.from ?? view.from;
    index = hits.findIndex((hit) => hit.from >= at);
    if (direction < 0) index = index < 0 ? hits.length - 1 : index - 1;
  }
  const hit = hits[(index + hits.length) % hits.length];
  reveal(hit);
  select(hit);
}

// ---- The address: #t=3.300,4.100&op=2658&q=r10 opens the same view

let addressTimer = 0,
  isReady = false;

function keepAddress() {
  if (!isReady) return;
  clearTimeout(addressTimer); // browsers limit how often a page may change it
  addressTimer = setTimeout(() => {
    const digits = view.until - view.from < 20 ? 6 : 3;
    const parts = [`t=${(view.from / 1000).toFixed(digits)},${(view.until / 1000).toFixed(digits)}`];
    if (selected) parts.push(selected.address);
    if (query) parts.push(`q=${encodeURIComponent(query)}`);
    try {
      history.replaceState(null, "", `#${parts.join("&")}`);
    } catch {
      /* a sandboxed page has no address */
    }
  }, 200);
}

/** Returns false if the address names no part of the run. */
function openAddress() {
  const parts = location.hash.slice(1).split("&").filter(Boolean);
  const values = Object.fromEntries(parts.map((part) => part.split("=", 2)));
  const [from, until] = (values.t ?? "").split(",").map((value) => parseFloat(value) * 1000);
  const item =
    parts.map((part) => byAddress.get(part)).find(Boolean) ?? (values.at >= 0 ? moment(values.at * 1000) : null);
  if (values.q) {
    try {
      $("query").value = decodeURIComponent(values.q);
      search($("query").value);
    } catch {
      /* not written by this page */
    }
  }
  if (until > from) show(from, until);
  else if (item) reveal(item);
  if (item) select(item);
  else if (values.op)
    $("selected").textContent = `Operation ${values.op} is not in this report. It is in history.jsonl.`;
  return Boolean(until > from || item || values.op);
}

// ---- Input

/** The item under the pointer, or the nearest within 4 px. What was painted last is on top. */
function itemAt(px, py) {
  let best = null,
    distance = 5;
  for (let i = targets.length - 1; i >= 0; i--) {
    const [left, top, right, bottom, item] = targets[i];
    if (py < top || py > bottom) continue;
    const away = Math.max(left - px, px - right, 0);
    if (away < distance) {
      best = item;
      distance = away;
    }
  }
  return best;
}

const position = (event) => {
  const box = $("plot").getBoundingClientRect();
  return [event.clientX - box.left, event.clientY - $("rows").getBoundingClientRect().top];
};

function moment(at) {
  return {
    kind: "at",
    address: `at=${(at / 1000).toFixed(6)}`,
    nodes: [],
    title: seconds(at),
    text: "",
    from: at,
    until: at,
  };
}

/** Drag pans, two fingers zoom, a click selects. */
function listenToPointer(canvas) {
  const pointers = new Map();
  let moved = 0;
  canvas.addEventListener("pointerdown", (event) => {
    if (event.button) return;
    if (!pointers.size) moved = 0;
    pointers.set(event.pointerId, position(event)[0]);
    canvas.setPointerCapture(event.pointerId);
  });
  canvas.addEventListener("pointermove", (event) => {
    const [px] = position(event);
    if (!pointers.has(event.pointerId)) return;
    const before = [...pointers.values()],
      last = pointers.get(event.pointerId);
    pointers.set(event.pointerId, px);
    moved += Math.abs(px - last);
    if (moved < 4) return;
    const after = [...pointers.values()];
    if (after.length === 2) {
      const spread = ([a, b]) => Math.max(Math.abs(a - b), 10);
      zoom(spread(before) / spread(after), timeAt((after[0] + after[1]) / 2));
    } else pan((last - px) / (width - gutter));
  });
  canvas.addEventListener("pointerup", (event) => {
    if (pointers.delete(event.pointerId) && moved < 4 && canvas.id === "rows") {
      const [px, py] = position(event);
      select(itemAt(px, py) ?? (px > gutter ? moment(timeAt(px)) : null));
    }
  });
  canvas.addEventListener("pointercancel", (event) => pointers.delete(event.pointerId));
}

/** In the overview, a drag in the view moves it, any other drag chooses a new view, and a click centres it. */
function listenToOverview(canvas) {
  let start = null;
  canvas.addEventListener("pointerdown", (event) => {
    const at = overviewTime(position(event)[0]);
    start = {
      at,
      from: view.from,
      until: view.until,
      isInside: at > view.from && at < view.until && view.until - view.from < (span[1] - span[0]) * 0.98,
    };
    canvas.setPointerCapture(event.pointerId);
  });
  canvas.addEventListener("pointermove", (event) => {
    if (!start) return;
    const at = overviewTime(position(event)[0]);
    if (start.isInside) show(start.from + at - start.at, start.until + at - start.at);
    else if (Math.abs(overviewX(at) - overviewX(start.at)) > 3) show(Math.min(at, start.at), Math.max(at, start.at));
  });
  canvas.addEventListener("pointerup", () => {
    const half = start && (start.until - start.from) / 2;
    if (start && !start.isInside && view.from === start.from && view.until === start.until)
      show(start.at - half, start.at + half);
    start = null;
  });
  canvas.addEventListener("pointercancel", () => {
    start = null;
  });
}

/** The wheel scrolls the page, as everywhere. With Ctrl, and on the overview and the axis, it zooms. */
function listenToWheel(event) {
  const isSideways = event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY);
  if (event.ctrlKey || event.metaKey || (!isSideways && event.target.closest(".ruler"))) {
    const at = event.target.id === "overview" ? undefined : timeAt(Math.max(position(event)[0], gutter));
    zoom(1.002 ** clamp(event.deltaY * (event.deltaMode ? 30 : 1), -300, 300), at);
  } else if (isSideways) pan((event.deltaX || event.deltaY) / (width - gutter));
  else return;
  event.preventDefault();
}

function listenToKeys(event) {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  const actions = {
    "+": () => zoom(0.5, selected && isVisible(selected) ? selected.from : undefined),
    "=": () => actions["+"](),
    "-": () => zoom(2),
    PageUp: () => pan(-0.5),
    PageDown: () => pan(0.5),
    0: () => show(...span),
    f: () => show(...(failure ?? span)),
    Enter: () => selected && frame(selected),
    Escape: () => select(null),
    "/": () => $("query").focus(),
    n: () => goToHit(1),
    N: () => goToHit(-1),
  };
  if (event.key.startsWith("Arrow")) step(event.key);
  else if (actions[event.key]) actions[event.key]();
  else return;
  event.preventDefault();
}

function showTip(event) {
  const [px, py] = position(event),
    isOver = event.pointerType === "mouse" && !event.buttons && px > gutter;
  $("cursor").hidden = !isOver;
  $("cursor").style.left = `${px}px`;
  const item = isOver && event.target.id === "rows" ? itemAt(px, py) : null;
  const bin =
    isOver && event.target.id === "charts" ? chartBins.find((b) => b.from <= timeAt(px) && b.until > timeAt(px)) : null;
  $("tip").hidden = !item && !bin;
  if (item) {
    const length = endOf(item) - item.from;
    $("tip").textContent =
      `${shorten(describe(item), 200)}\n${seconds(item.from)}${length ? `, ${duration(length)}` : ""}`;
  } else if (bin) {
    const rates = OUTCOMES.map((outcome) => `${count(Math.round(bin[outcome]))} ${outcome}`).join(", ");
    const latencies = ["p50", "p99"]
      .filter((name) => bin[name])
      .map((name) => `${name} ${duration(bin[name])}`)
      .join(", ");
    $("tip").textContent =
      `${seconds(bin.from)} to ${seconds(bin.until)}\n${rates} per second${latencies && `\n${latencies}`}`;
  } else return;
  const top = event.clientY - $("plot").getBoundingClientRect().top;
  $("tip").style.left = `${Math.min(px + 12, width - Math.min($("tip").offsetWidth, width))}px`;
  $("tip").style.top = `${top + 16}px`;
}

function addCopyButtons() {
  for (const code of document.querySelectorAll(".commands code")) {
    const button = element("button", "", "Copy");
    button.type = "button";
    button.setAttribute("aria-label", `Copy: ${code.textContent}`);
    button.addEventListener("click", async () => {
      try {
        await navigator.clipboard.writeText(code.textContent);
        button.textContent = "Copied";
      } catch {
        // not every browser allows it in a local file: select the text instead
        getSelection().selectAllChildren(code);
        button.textContent = "Press Ctrl+C";
      }
      setTimeout(() => {
        button.textContent = "Copy";
      }, 2000);
    });
    code.after(button);
  }
}

function start() {
  addCopyButtons();
  if (!items.length && !run.seconds) return;
  // The tables follow the timeline and the nodes. Without this script they follow the summary.
  $("timeline").hidden = false;
  $("timeline").after(...["findings", "nodes", "steps", "faults", "plan"].map($).filter(Boolean));
  $("omitted").textContent = run.omitted ?? "";
  $("failure").hidden = !failure;
  $("core").hidden = !core.size;

  listenToPointer($("rows"));
  listenToPointer($("charts"));
  listenToPointer($("axis"));
  listenToOverview($("overview"));
  $("plot").addEventListener("wheel", listenToWheel, { passive: false });
  $("plot").addEventListener("pointermove", showTip);
  $("plot").addEventListener("pointerleave", () => {
    $("cursor").hidden = $("tip").hidden = true;
  });
  $("rows").addEventListener("keydown", listenToKeys);
  $("zoom-in").addEventListener("click", () => zoom(0.5));
  $("zoom-out").addEventListener("click", () => zoom(2));
  $("whole").addEventListener("click", () => show(...span));
  $("failure").addEventListener("click", () => show(...failure));
  $("query").addEventListener("input", () => search($("query").value));
  $("search").addEventListener("submit", (event) => {
    event.preventDefault();
    goToHit(1);
  });
  $("previous").addEventListener("click", () => goToHit(-1));
  addEventListener("hashchange", () => {
    if (openAddress()) $("timeline").scrollIntoView({ block: "start" });
  });

  const repaint = () => {
    readColours();
    paint();
  };
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", repaint);
  addEventListener("beforeprint", () => {
    document.documentElement.classList.add("paper");
    repaint();
  });
  addEventListener("afterprint", () => {
    document.documentElement.classList.remove("paper");
    repaint();
  });
  const measure = () => {
    width = $("plot").clientWidth;
    gutter = width < 600 ? 50 : 92;
  };
  new ResizeObserver(() => {
    measure();
    redraw();
  }).observe($("plot"));

  measure();
  readColours();
  show(...(failure ?? span));
  if (!openAddress()) {
    const anomaly = marks.find((mark) => !mark.cause) ?? marks[0];
    select(anomaly ?? null);
  }
  isReady = true;
}

start();
