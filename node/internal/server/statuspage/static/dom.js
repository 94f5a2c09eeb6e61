// DOM and formatting helpers. Untrusted strings enter the document only through this file, and never as HTML.

export const byId = (id) => document.getElementById(id);

// clean replaces invisible characters, and characters that change the direction of text, with \u escapes.
export function clean(value) {
  return String(value ?? '').replace(
    /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]/g,
    (c) => '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0'),
  );
}

// put sets the text of a node only if it differs, so that browsers do not redraw it and screen readers do not repeat
// it.
export function put(node, value) {
  const text = clean(value);
  if (node.textContent !== text) node.textContent = text;
  return node;
}

// putMessage is like put, for a message from the server. It renders commands in backticks as code.
export function putMessage(node, value) {
  const parts = clean(value).split(/`([^`]+)`/);
  if (node.textContent === parts.join('')) return;
  node.replaceChildren(...parts.map((part, i) => (i % 2 ? el('code', {}, part) : part)));
}

// el returns a new element. Strings among its children become text nodes.
export function el(tag, attributes = {}, ...children) {
  const node = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) node.setAttribute(name, clean(value));
  }
  for (const child of children) {
    node.append(child instanceof Node ? child : document.createTextNode(clean(child)));
  }
  return node;
}

export const link = (to, text) => el('a', { href: `#${to}` }, text);

// facts returns a definition list of [name, value] pairs. Falsy entries are skipped, so that pairs can be conditional.
export function facts(pairs) {
  return el('dl', { class: 'facts' }, ...pairs.filter(Boolean).map(([name, value]) =>
    el('div', {}, el('dt', {}, name), el('dd', {}, value))));
}

// table adds a fixed number of rows to a table body. Updates change only the text of the rows, so the layout does not
// move.
export function table(body, rows, columns) {
  const cells = [];
  for (let i = 0; i < rows; i++) {
    const row = el('tr');
    cells.push(columns.map((column) => {
      const cell = el('td', { class: column.class });
      const inner = column.link ? el('a') : el('span');
      if (column.title) inner.className = 'cut';
      cell.append(inner);
      row.append(cell);
      put(inner, '\u00a0');
      return inner;
    }));
    body.append(row);
  }
  // show sets the text of one row. Each value is a string or {text, href, title}.
  return function show(i, values) {
    cells[i].forEach((inner, k) => {
      const value = values?.[k];
      const { text, href, title } = value !== null && typeof value === 'object' ? value : { text: value };
      put(inner, text === undefined || text === '' ? '\u00a0' : text);
      if (inner.tagName === 'A') {
        if (href) inner.setAttribute('href', href);
        else inner.removeAttribute('href');
      }
      if (title) inner.title = clean(title);
      else inner.removeAttribute('title');
    });
    cells[i][0].closest('tr').classList.toggle('empty', !values);
  };
}

const grouped = new Intl.NumberFormat('en', { useGrouping: true, maximumFractionDigits: 1 });
export const number = (n) => (Number.isFinite(n) ? grouped.format(n).replaceAll(',', '\u202f') : '–');

export const short = (hash) => (hash ? `${hash.slice(0, 10)}…` : '');

// size formats a number of bytes.
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return `${number(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

// length formats a duration in milliseconds.
export function length(ms) {
  if (!Number.isFinite(ms)) return '–';
  if (ms < 1) return '<1 ms';
  if (ms < 1000) return `${Math.round(ms)} ms`;
  const s = ms / 1000;
  if (s < 10) return `${s.toFixed(1)} s`;
  if (s < 120) return `${Math.round(s)} s`;
  if (s < 7200) return `${Math.round(s / 60)} min`;
  if (s < 172800) return `${Math.round(s / 3600)} h`;
  return `${Math.round(s / 86400)} d`;
}

const two = (n) => String(n).padStart(2, '0');

// clock formats the time of day, with milliseconds if fine is true.
export function clock(ms, fine = false) {
  const t = new Date(ms);
  if (Number.isNaN(t.getTime())) return '–';
  const text = `${two(t.getHours())}:${two(t.getMinutes())}:${two(t.getSeconds())}`;
  return fine ? `${text}.${String(t.getMilliseconds()).padStart(3, '0')}` : text;
}

// day formats the date in the same time zone as clock.
export function day(ms) {
  const t = new Date(ms);
  return Number.isNaN(t.getTime()) ? '–' : `${t.getFullYear()}-${two(t.getMonth() + 1)}-${two(t.getDate())}`;
}

export const date = (ms) => {
  const t = new Date(ms);
  return Number.isNaN(t.getTime()) ? '–' : `${t.toISOString().slice(0, 10)} ${t.toISOString().slice(11, 23)} UTC`;
};

// request sends a GET with the token that the visitor has entered in this tab. If the node refuses the token, the page
// asks for another one.
export async function request(path, accept, signal) {
  const token = sessionStorage.getItem('token');
  const headers = { Accept: accept, ...(token && { Authorization: `Bearer ${token}` }) };
  // Use a relative URL, because a proxy may serve the node under a path prefix.
  const answer = await fetch(`.${path}`, { headers, signal, credentials: 'omit' });
  if (answer.ok) return answer;
  const error = (await answer.json().catch(() => null))?.error;
  if (error?.code === 'bad_token' || error?.code === 'missing_scope') {
    askForToken(token ? `Access denied: ${error.message}.` : 'This node requires a token.');
  }
  const failure = new Error(error?.message ?? `the node responded with status ${answer.status}`);
  failure.status = answer.status;
  failure.code = error?.code ?? '';
  throw failure;
}

export const getJSON = async (path) => (await request(path, 'application/json')).json();

// parseExact is like JSON.parse, but keeps the digits of 64-bit integers for JSON.stringify, if the browser can.
export const parseExact = (text) => JSON.parse(text, (_, value, context) =>
  (typeof value === 'number' && !Number.isSafeInteger(value) && JSON.rawJSON ? JSON.rawJSON(context.source) : value));

function askForToken(reason) {
  if (byId('token')) return;
  const input = el('input', { id: 'token', type: 'password', autocomplete: 'off', required: '', pattern: ' *[!-~]+ *' });
  const form = el('form', { class: 'panel token' },
    el('label', { for: 'token' }, `${reason} Enter a token with the read and monitor scopes.`),
    input, el('button', { type: 'submit' }, 'Show'));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    sessionStorage.setItem('token', input.value.trim());
    location.reload();
  });
  document.querySelector('main').prepend(form);
  input.focus();
}
