// Renders the latest blocks and transactions, and the transaction rate.
import { byId, clock, date, getJSON, number, parseExact, put, short, table, truncate } from './dom.js';

const rows = 8;
const blockRows = 12;
const rejectedRows = 3;
const summaryChars = 300;
const fetchEvery = 600; // minimum ms between requests for /v1/recent, however fast blocks arrive

const showBlocks = table(byId('blocks'), blockRows, [
  { link: true }, {}, { class: 'num' }, {}, { class: 'num wide' }, { class: 'wide mono' },
]);
const showTxs = table(byId('txs'), rows, [{ link: true, class: 'mono' }, {}, { class: 'num' }]);
const showRejected = table(byId('rejected'), rejectedRows, [{ class: 'mono' }, {}]);

let blocks = []; // newest first
let rejected = [];
let fetched = -fetchEvery;
let timer = 0;
let drawing = false;
let counts = []; // [performance.now(), client transactions, scheduled messages]

// nameTimer names the scheduled message of a timer. scheduled is the list from /v1/recent, which omits old messages.
function nameTimer(timer, scheduled) {
  const type = scheduled.find((m) => String(m.timer) === String(timer))?.type;
  if (type === undefined) return `scheduled message ${timer ?? ''}`;
  return type ? `scheduled ${type} (timer ${timer})` : 'migration step';
}

// countTransactions describes the contents of a block event, as in "3 + 256" for 256 scheduled messages.
function countTransactions({ tx_count: all, scheduled_count: scheduled }) {
  if (!scheduled) return number(all);
  const [clients, timers] = [number(all - scheduled), number(scheduled)];
  return { text: `${clients} + ${timers}`, title: `transactions: ${clients}, scheduled messages: ${timers}` };
}

// ownMessages maps each built-in message type to a function that describes it.
const ownMessages = new Map(Object.entries({
  run_timer: (m, scheduled) => `${nameTimer(m.timer, scheduled)}${m.failed ? ` failed: ${m.failed}` : m.postponed ? ` postponed: ${m.postponed}` : ' ran'}`,
  oracle_responses: () => 'external data for the previous transaction',
  propose_upgrade: (m) => `version ${m.version} proposed`,
  confirm_upgrade: (m) => `version ${m.version} confirmed`,
  cancel_upgrade: () => 'proposed version cancelled',
  initiate_upgrade: (m) => `last block before version ${m.version}`,
  activate_upgrade: (m) => `version ${m.version} activated`,
  rotate_processor: () => 'processor key replaced',
  noop: () => 'no-op that consumes a nonce',
  add_key: () => 'key added to an account',
  remove_key: () => 'key removed from an account',
  set_threshold: (m) => `an account now needs ${m.threshold} keys`,
}));

// describeMessage returns a description such as `book seat="A1"`.
function describeMessage({ type = 'message', ...fields }, scheduled) {
  // Convert the values first: a template literal throws an exception for an object that has a field named toString.
  const toText = (value) => (value !== null && typeof value === 'object' ? JSON.stringify(value) : value);
  const m = Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, toText(value)]));
  if (type === 'transfer' && m.amount && m.to) return `${m.amount} ${m.asset ?? ''} → ${short(String(m.to))}`;
  return ownMessages.get(type)?.(m, scheduled) ??
    [toText(type), ...Object.entries(fields).map(([name, value]) => `${name}=${JSON.stringify(value)}`)].join(' ');
}

// summary returns a short description of a payload, or the payload itself if its format is unknown.
export function summary(payload, scheduled = []) {
  let messages;
  try {
    messages = parseExact(payload).messages;
  } catch { // the node has truncated the payload
    const type = /"type":"([^"\\]+)"/.exec(payload)?.[1];
    if (type === 'oracle_responses' || type === 'rotate_processor') return ownMessages.get(type)();
    return type ?? payload;
  }
  if (!Array.isArray(messages) || messages.length === 0) return payload;
  const text = messages.map((m) => describeMessage(m ?? {}, scheduled)).join('; ');
  const shown = truncate(text, summaryChars);
  return messages.length > 1 ? `${messages.length} messages: ${shown}` : shown;
}

function draw() {
  drawing = false;
  showBlocks(blocks.map((b) => [
    { text: number(b.height), href: `#block/${b.height}` }, { text: clock(b.time), title: date(b.time) },
    countTransactions(b), b.proposer, number(b.term), { text: short(b.hash), title: b.hash },
  ]));
}

function drawSoon() {
  if (drawing) return;
  drawing = true;
  requestAnimationFrame(draw);
}

// addBlock handles a block event.
export function addBlock(b) {
  if (blocks.length > 0 && b.height <= blocks[0].height) return;
  blocks = [b, ...blocks].slice(0, blockRows);
  const scheduled = b.scheduled_count ?? 0;
  counts.push([performance.now(), b.tx_count - scheduled, scheduled]);
  drawSoon();
  refreshSoon();
}

function refreshSoon() {
  if (timer) return;
  timer = setTimeout(refresh, Math.max(0, fetched + fetchEvery - performance.now()));
}

// refresh fetches the latest blocks and transactions.
export async function refresh() {
  clearTimeout(timer);
  timer = -1;
  fetched = performance.now();
  try {
    const recent = await getJSON(`/v1/recent?blocks=${blockRows}&transactions=${rows}&scheduled=${rows}`);
    if (recent.height >= (blocks[0]?.height ?? 0)) {
      blocks = recent.blocks;
      drawSoon();
    }
    showTxs(recent.transactions.map((tx) => [
      { text: short(tx.hash), href: `#tx/${tx.hash}`, title: tx.hash },
      { text: summary(tx.payload, recent.scheduled), title: tx.payload }, number(tx.height),
    ]));
    timer = 0;
    if (blocks[0]?.height > recent.height) refreshSoon();
  } catch {
    timer = 0; // the event stream detects that the node is gone; the next block starts a new request
  }
}

// addRejected handles a tx_failed event.
export function addRejected(e) {
  rejected = [e, ...rejected].slice(0, rejectedRows);
  showRejected(rejected.map(({ hash, code, message }) => [hash, `${code}: ${message}`]));
}
showRejected([['none']]);

// ---- transactions per second in the last minute

const seconds = 60;
const rateSeconds = 5; // the figures are averages over this period
const svg = 'http://www.w3.org/2000/svg';
const bars = Array.from({ length: seconds }, (_, i) => {
  const bar = document.createElementNS(svg, 'rect');
  bar.setAttribute('x', String(i + 0.15));
  bar.setAttribute('width', '0.7');
  byId('spark').append(bar);
  return bar;
});

function drawRate() {
  const now = performance.now();
  counts = counts.filter(([at]) => now - at < seconds * 1000);
  const sums = new Array(seconds).fill(0);
  for (const [at, n] of counts) sums[seconds - 1 - Math.floor((now - at) / 1000)] += n;
  const most = Math.max(1, ...sums);
  bars.forEach((bar, i) => {
    const height = sums[i] === 0 ? 0.6 : 1 + (15 * sums[i]) / most;
    bar.setAttribute('height', height.toFixed(2));
    bar.setAttribute('y', (16 - height).toFixed(2));
  });
  const recent = counts.filter(([at]) => now - at < rateSeconds * 1000);
  const rate = (column) => {
    const perSecond = recent.reduce((sum, count) => sum + count[column], 0) / rateSeconds;
    return number(perSecond >= 100 ? Math.round(perSecond) : perSecond);
  };
  put(byId('rate'), rate(1));
  put(byId('scheduled-rate'), counts.some(([, , scheduled]) => scheduled > 0) ? `+ ${rate(2)} scheduled` : '');
}
setInterval(drawRate, 1000);
drawRate();
