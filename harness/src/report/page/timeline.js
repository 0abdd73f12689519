// The only painter of timelines. It shows one run, or several runs below each other on one time axis. `chart.rs` defines
// the data, and `input.js` has selection, search and navigation.
//
// An *item* is anything with a place in time. A *track* shows items of one kind, and a *group* is the tracks of one node,
// some of which fold away. Times are in milliseconds.

// ---- Items

const charts = JSON.parse($("charts").textContent);
const isComparison = Boolean(charts[0].title);
const OUTCOMES = ["ok", "fail", "unknown"];
const items = [];
const byAddress = new Map();

const clamp = (value, low, high) => Math.min(Math.max(value, low), high);
const byTime = (values) => [...values].sort((a, b) => a.from - b.from);
const highest = (values, least) => values.reduce((a, b) => Math.max(a, b), least);
const seconds = (ms, digits = 3) => `${(ms / 1000).toFixed(digits)} s`;
const duration = (ms) => (Math.abs(ms) < 1000 ? `${+ms.toPrecision(3)} ms` : `${+(ms / 1000).toPrecision(4)} s`);

/** Turns the lists of a chart into items, with times on the common axis. */
function load(chart, side) {
  const run = { chart, end: chart.end, focus: chart.focus };
  const add = (kind, values) =>
    values.map((value, i) => {
      const item = { kind, run, nodes: [], text: "", ...value };
      item.address = `${kind}${side || ""}=${value.id ?? i}`;
      item.from = value.from ?? 0;
      item.until = Math.max(item.from, value.until ?? 0);
      items.push(item);
      byAddress.set(item.address, item);
      return item;
    });
  for (const kind of ["mark", "finding", "fault", "leader", "term", "election", "pre_vote", "event", "trace", "log"])
    run[`${kind}s`] = add(kind, chart[`${kind}s`]);
  const operation = ([id, process, node, from, until, outcome, key, title]) => ({
    ...{ id, process, from, until, outcome, key, title },
    nodes: [chart.nodes[node]],
    isOpen: until === null,
  });
  run.operations = add("op", chart.operations.map(operation));
  run.bins = chart.bins.map(([counts, p50, p99], i) => ({
    ...{ from: i * chart.step, until: (i + 1) * chart.step, p50, p99 },
    rates: counts.map((count) => (count * 1000) / chart.step),
  }));
  return run;
}

const runs = charts.map(load);
const [main] = runs;
const runEnd = Math.max(...runs.map((run) => run.end), 1);
const span = [0, runEnd * 1.01]; // with a margin for what happened last
const firstView = isComparison ? span : main.focus;
items.sort((a, b) => a.from - b.from);

// ---- The view: the visible period, and what stands out in it

const GUTTER = 96;
const view = { from: 0, until: 1 };
let width = 800;
let selected = null;
let hits = null; // the set of items that match the search, if there is one

const scale = (from, until) => (at) => GUTTER + ((at - from) / (until - from)) * (width - GUTTER);
const x = (at) => scale(view.from, view.until)(at);
const isVisible = (item) => item.from <= view.until && item.until >= view.from;

// ---- Shapes

const SANS = "11.5px system-ui, sans-serif";
let c; // the context of the canvas that is being painted
let colours = new Map();
let targets = []; // what the last painting shows, for the pointer: [left, top, right, bottom, item]

/** The value of a variable of the style sheet. */
function colour(name) {
  if (!colours.has(name)) colours.set(name, getComputedStyle(document.body).getPropertyValue(`--${name}`));
  return colours.get(name);
}

function begin(canvas, height) {
  [canvas.width, canvas.height] = [width * devicePixelRatio, height * devicePixelRatio];
  canvas.style.height = `${height}px`;
  c = canvas.getContext("2d");
  c.scale(devicePixelRatio, devicePixelRatio);
  c.textBaseline = "middle";
  c.font = SANS;
}

function box(name, left, top, size, height, alpha = 1) {
  c.globalAlpha = alpha;
  c.fillStyle = colour(name);
  c.fillRect(left, top, size, height);
  c.globalAlpha = 1;
}

function outline(name, left, top, size, height) {
  c.strokeStyle = colour(name);
  c.strokeRect(left + 0.5, top + 0.5, size - 1, height - 1);
}

function line(name, points) {
  c.strokeStyle = colour(name);
  c.beginPath();
  for (const point of points) c.lineTo(...point);
  c.stroke();
}

/** Writes as much of a text as has room. */
function write(text, left, middle, room, name = "ink") {
  if (room < 6) return;
  const length = Math.floor((text.length * room) / c.measureText(text).width);
  if (length < Math.min(text.length, 4)) return;
  c.fillStyle = colour(name);
  c.fillText(length < text.length ? `${text.slice(0, length - 1)}…` : text, left, middle + 0.5, room);
}

/** The left edge and the width of an item, within the plot. */
function edges(item) {
  const left = Math.max(x(item.from), GUTTER - 2);
  return [left, Math.max(Math.min(item.isOpen ? left + 24 : x(item.until), width + 2) - left, 2)];
}

function bar(item, top, height, name, label) {
  const [left, size] = edges(item);
  box("page", left, top, size, height);
  box(name, left, top, size, height, 0.25);
  outline(name, left, top, size, height);
  write(label, left + 8, top + height / 2, size - 10);
  targets.push([left, top, left + size, top + height, item]);
}

/** Where the label of a flag goes: after its item, or before it if there is more room. */
function flagPlace(item, label) {
  const [left, size] = edges(item);
  const [before, after] = [left - GUTTER - 4, width - left - size - 4];
  const room = Math.min(c.measureText(label).width + 1, Math.max(before, after, size - 10));
  if (room <= size - 10) return [left + 8, room];
  return [room <= after ? left + size + 4 : left - room - 4, room];
}

// ---- Tracks. Each has its `items`, and `lay`, which returns its height and a function that paints it at some `top`.

/** Gives each interval, in the order of their starts, the first lane that is free. */
function pack(intervals, lanesMax) {
  const ends = [];
  for (const interval of intervals.sort((a, b) => a.start - b.start)) {
    const free = ends.findIndex((end) => end <= interval.start);
    interval.lane = free < 0 ? Math.min(ends.length, lanesMax - 1) : free;
    interval.isCrowded = ends[interval.lane] > interval.start;
    if (!interval.isCrowded) ends[interval.lane] = interval.end;
  }
  return ends.length;
}

/** Items with labels that stay readable, however short the item is. `style` returns a colour and a label. */
function flagTrack(name, all, lanesMax, style) {
  const lay = () => {
    const flags = all.filter(isVisible).map((item) => {
      const [tint, label] = style(item);
      const [[left, size], [at, room]] = [edges(item), flagPlace(item, label)];
      return { item, tint, label, at, room, start: Math.min(left, at), end: Math.max(left + size, at + room) + 2 };
    });
    const paint = (top) => {
      for (const { item, tint, label, at, room, lane, isCrowded } of flags) {
        const y = top + lane * 15;
        bar(item, y, 14, tint, "");
        if (isCrowded) continue;
        write(label, at, y + 7, room, tint === "violation" ? tint : "ink");
        targets.push([at, y, at + room, y + 14, item]);
      }
    };
    return [pack(flags, lanesMax) * 15, paint];
  };
  return { name, items: all, lay };
}

function roleTrack(terms, leaders, elections) {
  const paint = (top) => {
    for (const term of terms.filter(isVisible)) {
      // The terms of a node that keeps losing elections are short, and their numbers matter most.
      const hasRoom = c.measureText(term.title).width <= edges(term)[1] - 10;
      bar(term, top, 15, "line", hasRoom ? term.title : term.title.split(" ").at(-1));
    }
    for (const leader of leaders.filter(isVisible)) bar(leader, top, 15, leader.tint, leader.title);
    for (const election of elections.filter(isVisible)) {
      write(election.kind === "pre_vote" ? "△" : "▲", x(election.from) - 5, top + 8, 14);
      targets.push([x(election.from) - 5, top, x(election.from) + 5, top + 15, election]);
    }
  };
  return { name: "", items: byTime([...terms, ...leaders, ...elections]), lay: () => [16, paint] };
}

/** How far the clock of a node is ahead of the others (up) or behind them (down). */
function clockTrack(faults) {
  const paint = (top) => {
    const largest = highest(faults.filter(isVisible).flatMap((fault) => fault.clock.map(Math.abs)), 1);
    const y = (offset) => top + 10 - (offset / largest) * 9;
    box("line", GUTTER, y(0), width, 1);
    for (const fault of faults.filter(isVisible)) {
      const [first, last] = fault.clock;
      line("fault", [[x(fault.from), y(0)], [x(fault.from), y(first)], [x(fault.until), y(last)]]);
      const label = `${first === last ? "" : "up to "}${duration(Math.abs(last))} ${last > 0 ? "ahead" : "behind"}`;
      write(label, edges(fault)[0] + 8, top + (last > 0 ? 16 : 4), edges(fault)[1]);
    }
  };
  return { name: "clock", items: [], lay: () => [faults.some(isVisible) ? 22 : 0, paint] };
}

/** The value of a step function, given as sorted pairs of time and value. */
const valueAt = (steps, at) => steps.findLast(([time]) => time <= at)?.[1] ?? 0;

/** All nodes share the scale, so that a node that lags behind is lower. */
function commitTrack(steps, ofAll) {
  const paint = (top) => {
    const low = Math.min(...ofAll.map((other) => valueAt(other, view.from)));
    const high = Math.max(...ofAll.map((other) => valueAt(other, view.until)), low + 1);
    const y = (index) => top + 20 - clamp((index - low) / (high - low), 0, 1) * 18;
    const ends = (index, from, until) => [from, until].map((at) => [clamp(x(at), 0, width), y(index)]);
    line("faint", steps.flatMap(([at, index], i) => ends(index, at, steps[i + 1]?.[0] ?? runEnd)));
    write(String(valueAt(steps, view.until)), width - 50, top + 11, 50, "faint");
  };
  return { name: "commit", items: [], lay: (isOpen) => [isOpen && steps.length ? 22 : 0, paint] };
}

const operationLabel = (op) => `${op.title}${op.key && ` (key ${op.key})`}`;

/** Folded, the outcomes are three stripes, which also tells them apart without colour. Open, operations have labels. */
function clientTrack(operations) {
  const packed = operations.map((op) => ({ op, start: op.from, end: op.until }));
  const lanes = pack(packed, 24);
  const paint = (top, isOpen) => {
    const next = []; // by lane: where the next operation begins
    for (const { op, lane } of packed.filter(({ op }) => isVisible(op)).reverse()) {
      const [left, size] = edges(op);
      const [y, height] = isOpen ? [top + lane * 14, 13] : [top + op.outcome * 3, 4];
      const isFaded = hits && !hits.has(op);
      box(OUTCOMES[op.outcome], left, y, size, height, isFaded ? 0.1 : isOpen && size > 6 ? 0.35 : 0.8);
      if (isOpen && !isFaded) write(operationLabel(op), left + 4, y + 6, (next[lane] ?? width) - left - 8);
      next[lane] = left;
      targets.push([left, y, left + size, y + height, op]);
    }
  };
  return { name: "clients", items: operations, lay: (isOpen) => [lanes && (isOpen ? lanes * 14 : 11), paint] };
}

/** Paints the outcomes of each bin on top of each other, and returns the highest rate. */
function paintRates(bins, position, bottom, height) {
  const peak = highest(bins.map(({ rates }) => rates[0] + rates[1] + rates[2]), 1);
  for (const { from, until, rates } of bins) {
    let y = bottom;
    rates.forEach((rate, outcome) => {
      const size = rate && Math.max((rate / peak) * height, 1.5); // one refusal among hundreds must be visible
      y -= size;
      box(OUTCOMES[outcome], position(from), y, position(until) - position(from), size, 0.6);
    });
  }
  return peak;
}

function rateTrack(bins) {
  const paint = (top) => {
    const peak = paintRates(bins.filter(isVisible), x, top + 28, 16);
    write(`operations per second, up to ${Math.round(peak)}`, GUTTER + 4, top + 6, width, "faint");
  };
  return { name: "", items: [], lay: () => [29, paint] };
}

/** Latencies range from microseconds to timeouts, so the scale is logarithmic. */
function latencyTrack(bins) {
  const paint = (top) => {
    const y = (ms) => top + 80 - clamp(Math.log10(ms) + 1, 0, 5) * 14;
    for (const bin of bins.filter((bin) => bin.p50 && isVisible(bin))) {
      box("ok", edges(bin)[0], y(bin.p99), edges(bin)[1], y(bin.p50) - y(bin.p99) + 2, 0.6);
    }
    for (const ms of [1, 10, 100, 1000]) write(duration(ms), GUTTER + 4, y(ms), 60, "faint");
    write("successful operations, from the median to the 99th percentile", GUTTER + 4, top + 7, width, "faint");
  };
  return { name: "latency", items: [], lay: (isOpen) => [isOpen ? 84 : 0, paint] };
}

// ---- Groups

function nodeGroup(run, node) {
  const { commits, proof, culprit } = run.chart;
  const here = (values) => byTime(values.filter((item) => item.nodes.includes(node)));
  const faults = run.faults.filter((fault) => Object.hasOwn(fault.labels, node));
  const operations = here(run.operations);
  const ofProof = (op) =>
    op.id === culprit ? ["violation", `✗ ${operationLabel(op)}`] : [OUTCOMES[op.outcome], operationLabel(op)];
  const tracks = [
    roleTrack(here(run.terms), here(run.leaders), here([...run.pre_votes, ...run.elections])),
    flagTrack("faults", faults, 3, (fault) => [fault.is_exit ? "faint" : "fault", fault.labels[node]]),
    clockTrack(faults.filter((fault) => fault.clock)),
    flagTrack("evidence", operations.filter((op) => proof.includes(op.id)), 3, ofProof),
    clientTrack(operations),
    commitTrack(commits[node] ?? [], Object.values(commits)),
  ];
  return { name: node, tracks, canFold: !isComparison };
}

function groupsOf(run) {
  const nodes = run.chart.nodes.map((node) => nodeGroup(run, node));
  const all = { name: "cluster", tracks: [rateTrack(run.bins)], canFold: !isComparison };
  const marks = flagTrack("", run.marks, 3, (mark) => [mark.tint, mark.title]);
  if (isComparison) {
    const title = { name: run.chart.title, tracks: [], isTitle: true };
    return [title, ...(run.marks.length ? [{ name: "", tracks: [marks] }] : []), ...nodes, all];
  }
  const events = flagTrack("events", run.events, 2, (event) => ["faint", event.title]);
  all.tracks.push(latencyTrack(run.bins), { ...events, lay: (isOpen) => (isOpen ? events.lay() : [0]) });
  return [{ name: "", tracks: [marks] }, ...nodes, all];
}

const groups = runs.flatMap(groupsOf);
for (const group of groups) {
  const toggle = () => {
    group.isOpen = !group.isOpen;
    redraw();
  };
  group.label = group.canFold ? button(group.name, toggle) : element(group.isTitle ? "h3" : "span", "", group.name);
  $("tracks").append(group.label);
}

// ---- Painting

let frameRequest = 0;

function redraw() {
  frameRequest ||= requestAnimationFrame(paint);
}

function paint() {
  frameRequest = 0;
  colours = new Map();
  width = $("plot").clientWidth;
  const ticks = paintRuler();
  paintTracks(ticks);
  $("window").textContent = `${seconds(view.from)} to ${seconds(Math.min(view.until, runEnd))}`;
}

/** Paints the whole run with the view in it, and below it the axis. Returns the times of the ticks. */
function paintRuler() {
  const top = isComparison ? 0 : 28;
  begin($("ruler"), top + 18);
  if (!isComparison) {
    const position = scale(...span);
    const period = ({ from, until }) => [position(from), 0, Math.max(position(until) - position(from), 2), 22];
    box("line", 0, 0, width, 22, 0.3);
    for (const fault of main.faults) if (Object.keys(fault.labels).length) box("fault", ...period(fault), 0.15);
    paintRates(main.bins, position, 21, 16);
    for (const hit of hits ?? []) box("lead", position(hit.from), 0, 1.5, 5);
    for (const mark of main.marks) box(mark.tint, ...period(mark));
    outline("ink", ...period(view));
    write(`all ${seconds(runEnd, 1)}`, 4, 11, GUTTER, "faint");
  }
  const least = (view.until - view.from) / Math.max(2, (width - GUTTER) / 90);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * [1, 2, 5, 10].find((factor) => factor * power >= least);
  const ticks = [];
  for (let i = Math.ceil(view.from / step); i * step <= view.until; i++) ticks.push(i * step);
  for (const at of ticks) write(`${+(at / 1000).toFixed(6)} s`, x(at) - 3, top + 10, width - x(at), "faint");
  return ticks;
}

function paintTracks(ticks) {
  const placed = [];
  let bottom = 0;
  for (const group of groups) {
    group.label.style.top = `${bottom}px`;
    if (group.canFold) group.label.setAttribute("aria-expanded", Boolean(group.isOpen));
    for (const track of group.tracks) {
      const [height, paintAt] = track.lay(group.isOpen);
      if (height) placed.push({ track, top: bottom, paintAt, isOpen: group.isOpen });
      bottom += height;
    }
    bottom += group.isTitle ? 28 : 7;
    group.bottom = bottom;
  }
  begin($("rows"), bottom);
  targets = [];
  for (const at of ticks) box("line", Math.round(x(at)), 0, 1, bottom, 0.5);
  for (const { paintAt, top, isOpen } of placed) paintAt(top, isOpen);
  // A line across both sides of a comparison would suggest that its event happened in both.
  if (!isComparison) for (const mark of main.marks) box(mark.tint, x(mark.from), 0, 1, bottom, 0.7);
  if (selected && selected.kind !== "mark") box("ink", x(selected.from), 0, 1, bottom, 0.4);
  const [left, top, right, low] = targets.find((target) => target[4] === selected) ?? [];
  if (right) outline("ink", left - 2, top - 1, right - left + 4, low - top + 2);
  box("page", 0, 0, GUTTER, bottom);
  for (const group of groups) box("line", 0, group.bottom - 4, width, 1);
  for (const { track, top } of placed) write(track.name, 38, top + 6, GUTTER - 40, "faint");
}
