// Renders the data view, which pages through the application's maps, filters them and looks up keys. It reads the
// node's own state, so that it also works without a leader.
import { byId, el, getJSON, number, put, request, truncate } from './dom.js';

const pageSize = 20;
const previewChars = 500; // a longer value is shown in full only on request
const refreshMs = 1000; // pause between reloads, however fast blocks arrive

// What the visitor has selected. cursors contains the cursor of each page after the first, up to the current page.
// filter contains the parameters that select a part of the map. sessionStorage keeps the selection across reloads.
let view = JSON.parse(sessionStorage.getItem('data-view')) ?? { map: '', key: '', filter: {}, cursors: [] };
let next = ''; // cursor of the following page
let rows = new Map(); // the rows in the table, by map and key
let scrolled = false;
let loads = 0;
let refreshing = false;
let outdated = false;

// parseKeepingEntries parses a response, but leaves each key and value as JSON text, because JSON.parse would round
// 64-bit integers.
function parseKeepingEntries(text) {
  let quoted = '';
  let copied = 0;
  let depth = -1; // nesting within a key or value, or -1 outside
  for (const { 0: token, index } of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*":?|[[\]{},]/g)) {
    if (depth < 0) {
      if (token !== '"key":' && token !== '"value":') continue;
      quoted += text.slice(copied, index) + token;
      copied = index + token.length;
      depth = 0;
    } else if (depth === 0 && (token === ',' || token === '}')) {
      quoted += JSON.stringify(text.slice(copied, index));
      copied = index;
      depth = -1;
    } else if (token === '{' || token === '[') depth++;
    else if (token === '}' || token === ']') depth--;
  }
  return JSON.parse(quoted + text.slice(copied));
}

async function read({ map, key, filter, cursors }) {
  const query = new URLSearchParams(key ? { key } : { ...filter, limit: pageSize });
  if (cursors.length > 0) query.set('cursor', cursors.at(-1));
  const response = await request(`/v1/maps/${encodeURIComponent(map)}?consistency=local&${query}`, 'application/json');
  const result = parseKeepingEntries(await response.text());
  const empty = filter.prefix ? 'No entries. A prefix matches whole fields.' : 'No entries.';
  if (!key) return { ...result, status: result.entries.length > 0 ? `Page ${cursors.length + 1}` : empty };
  const status = result.present ? 'Clear the key to list the entries.' : `No entry has the key ${result.key}.`;
  return { entries: result.present ? [{ key: result.key, value: result.value }] : [], height: result.height, status };
}

// setOptions replaces the options only if they have changed, so that a refresh does not close the list.
function setOptions(select, names) {
  if (JSON.stringify(names) === JSON.stringify([...select.options].map((o) => o.value))) return;
  select.replaceChildren(...names.map((name) => el('option', { value: name }, name || 'None')));
}

function describeKey(key) {
  const fields = key.map((f) => `${f.name ? `${f.name}: ` : ''}${f.type}${f.descending ? ' desc' : ''}`);
  return fields.length === 1 ? fields[0] : `[${fields.join(', ')}]`;
}

function restoreForms() {
  byId('data-key').value = view.key;
  for (const name of ['index', 'prefix', 'from', 'to']) byId(`data-${name}`).value = view.filter[name] ?? '';
  byId('data-reverse').checked = Boolean(view.filter.reverse);
}

// showMaps updates the list of maps, which an upgrade can change, and returns the selected map.
function showMaps(maps) {
  const select = byId('data-map');
  const first = select.options.length === 0;
  const names = (list) => list.map((item) => item.name);
  setOptions(select, names(maps));
  const map = maps.find((m) => m.name === view.map) ?? maps.find((m) => m.key.length > 0) ?? maps[0];
  byId('data').hidden = byId('data-link').hidden = !map;
  if (!map) return undefined;
  if (map.name !== view.map) {
    view = { map: map.name, key: '', filter: {}, cursors: [] };
    byId('data-filter').reset();
    byId('data-key').value = '';
  }
  if (select.value !== map.name) select.value = map.name;
  const indexes = map.indexes ?? [];
  setOptions(byId('data-index'), ['', ...names(indexes)]);
  if (first) restoreForms();
  byId('data-key').placeholder = describeKey(map.key);
  byId('data-prefix').placeholder = describeKey((indexes.find((i) => i.name === view.filter.index) ?? map).key);
  return map;
}

// spaced adds a space after each comma between JSON values, so that lines wrap there instead of within a number.
const spaced = (json) => json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|,/g, (token) => (token === ',' ? ', ' : token));

// newRow returns a table row, and a function that sets its value. A row lasts for as long as its key is listed, so an
// update keeps the focus, the selected text and an expanded value.
function newRow(key) {
  const text = el('span');
  const button = el('button', { type: 'button' });
  let value = '';
  let expanded = false;
  function update(latest) {
    value = latest;
    button.hidden = Boolean(view.key) || value.length <= previewChars;
    put(text, expanded || button.hidden ? value : truncate(value, previewChars));
    put(button, button.hidden ? '' : expanded ? 'Show less' : 'Show all');
  }
  button.addEventListener('click', () => {
    expanded = !expanded;
    update(value);
  });
  return { node: el('tr', {}, el('td', {}, spaced(key)), el('td', {}, text, button)), update };
}

function showEntries(entries) {
  const old = rows;
  rows = new Map(entries.map(({ key, value }) => {
    const id = `${view.map} ${key}`;
    const row = old.get(id) ?? newRow(key);
    row.update(spaced(value));
    return [id, row];
  }));
  for (const [id, row] of old) if (!rows.has(id)) row.node.remove();
  const body = byId('data-entries');
  const focused = body.contains(document.activeElement) ? document.activeElement : null;
  [...rows.values()].forEach(({ node }, i) => {
    if (body.rows[i] !== node) body.insertBefore(node, body.rows[i] ?? null);
  });
  focused?.focus({ preventScroll: true }); // a row loses the focus when it moves within an index
}

function show({ entries = [], next: cursor = '', height, status, failed = false }, map) {
  showEntries(entries);
  next = cursor;
  byId('data-table').hidden = entries.length === 0;
  // Unlike disabled, aria-disabled lets a button keep the keyboard focus.
  byId('data-previous').setAttribute('aria-disabled', view.cursors.length === 0);
  byId('data-next').setAttribute('aria-disabled', !next);
  put(byId('data-height'), failed ? '' : `${map.migrating ? 'Migrating · ' : ''}As of block ${number(height)}`);
  put(byId('data-status'), status).classList.toggle('ill', failed);
}

async function load() {
  const mine = ++loads;
  try {
    const { maps } = await getJSON('/v1/maps?consistency=local');
    const map = mine === loads && showMaps(maps);
    if (!map) return;
    const result = await read(view);
    if (mine !== loads) return; // a newer load has started
    show(result, map);
    if (!scrolled && location.hash === '#data') byId('data').scrollIntoView(); // it was hidden when the page opened
    scrolled = true;
  } catch (e) {
    if (mine === loads) show({ status: e.status ? e.message : 'No response from the node.', failed: true });
    if (e.status === 429 || e.status === 503) refresh();
  }
}

// refresh reloads the current view soon, because the state has changed.
export async function refresh() {
  outdated = true;
  if (refreshing) return;
  refreshing = true;
  while (outdated) {
    outdated = false;
    await load();
    await new Promise((resolve) => setTimeout(resolve, refreshMs));
  }
  refreshing = false;
}

function navigate(change) {
  view = { ...view, key: '', cursors: [], ...change };
  sessionStorage.setItem('data-view', JSON.stringify(view));
  next = '';
  byId('data-key').value = view.key;
  load();
}

function applyFilter() {
  navigate({ filter: Object.fromEntries([...new FormData(byId('data-filter'))].filter(([, value]) => value)) });
}

export function setUp() {
  const on = (id, type, handler) => byId(id).addEventListener(type, handler);
  on('data-map', 'change', (event) => {
    byId('data-filter').reset();
    navigate({ map: event.target.value, filter: {} });
  });
  on('data-index', 'change', () => {
    for (const id of ['data-prefix', 'data-from', 'data-to']) byId(id).value = ''; // they were for another key type
    applyFilter();
  });
  on('data-reverse', 'change', applyFilter);
  on('data-filter', 'submit', (event) => {
    event.preventDefault();
    applyFilter();
  });
  on('data-form', 'submit', (event) => {
    event.preventDefault();
    navigate({ key: byId('data-key').value.trim() });
  });
  on('data-key', 'input', (event) => view.key && !event.target.value && navigate({}));
  on('data-previous', 'click', () => view.cursors.length > 0 && navigate({ cursors: view.cursors.slice(0, -1) }));
  on('data-next', 'click', () => next && navigate({ cursors: [...view.cursors, next] }));
  refresh();
}
