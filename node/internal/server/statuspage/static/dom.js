// DOM and formatting helpers. Untrusted strings enter the document only through this file, and never as HTML.

export const byId = (id) => document.getElementById(id);

const control = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f]/;
const invisible = /[\u00ad\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]/;
// Joiners are part of ordinary spelling in emoji, and in the Arabic and Indic scripts (U+0600 to U+0DFF).
const strayJoiner = /(?<![\p{Extended_Pictographic}\p{Emoji_Modifier}\ufe0f\u0600-\u0dff])[\u200c\u200d]/u;
const escaped = new RegExp(`${control.source}|${invisible.source}|${strayJoiner.source}`, 'gu');

// clean replaces invisible characters, and characters that change the direction of text, with \u escapes.
function clean(value) {
  return String(value ?? '').replace(escaped, (c) => '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0'));
}

const rightToLeft = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;
const quotedString = /"[^"\\]*(?:\\.[^"\\]*)*"?/; // the closing quote is missing in a truncated string
const rightToLeftPhrase = `${rightToLeft.source}(?:[ \\u200c\\u200d]*${rightToLeft.source})*`;
const isolated = new RegExp(`(${quotedString.source}|${rightToLeftPhrase})`, 'u');

// isolate returns text in a form for insertion. Right-to-left text would reorder the punctuation and numbers near it,
// and pair JSON keys with the wrong values, so each string and each right-to-left phrase gets its own bdi element.
function isolate(text) {
  if (!rightToLeft.test(text)) return text;
  const bdi = (part) => Object.assign(document.createElement('bdi'), { textContent: part });
  const fragment = new DocumentFragment();
  text.split(isolated).forEach((part, i) => fragment.append(i % 2 ? bdi(part) : part));
  return fragment;
}

const graphemes = new Intl.Segmenter();

// truncate shortens text to about max UTF-16 code units, without splitting a character or an emoji sequence.
export const truncate = (text, max) =>
  (text.length > max ? `${text.slice(0, graphemes.segment(text).containing(max).index)}…` : text);

// put sets the text of a node only if it differs, so that browsers do not redraw it and screen readers do not repeat
// it.
export function put(node, value) {
  const text = clean(value);
  if (node.textContent !== text) node.replaceChildren(isolate(text));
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
    node.append(child instanceof Node ? child : isolate(clean(child)));
  }
  return node;
}

export const link = (to, text) => el('a', { href: `#${to}` }, text);

// facts returns a definition list of [name, value] pairs. Falsy entries are skipped, so that pairs can be conditional.
export function facts(pairs) {
  return el('dl', { class: 'facts' }, ...pairs.filter(Boolean).map(([name, value]) =>
    el('div', {}, el('dt', {}, name), el('dd', {}, value))));
}

// table adds a fixed number of rows to a table body, and returns a function that fills them from a list of rows. Each
// value in a row is a string or {text, href, title}. Updates change only the text, so the layout does not move. They
// are held back while a link in the table has the focus, because that link would otherwise change its target.
export function table(body, rowCount, columns) {
  const cells = Array.from({ length: rowCount }, () => {
    const row = body.appendChild(el('tr'));
    return columns.map((column) =>
      row.appendChild(el('td', { class: column.class })).appendChild(el(column.link ? 'a' : 'span')));
  });
  let rows = [];
  function draw() {
    if (body.classList.toggle('paused', body.contains(document.activeElement))) return;
    cells.forEach((row, i) => {
      row.forEach((inner, k) => fillCell(inner, rows[i]?.[k]));
      body.rows[i].classList.toggle('empty', !rows[i]);
    });
  }
  body.addEventListener('focusout', () => setTimeout(draw)); // by then, the next element has the focus
  draw();
  return (latest) => {
    rows = latest;
    draw();
  };
}

function fillCell(inner, value) {
  const { text, href, title } = value !== null && typeof value === 'object' ? value : { text: value };
  put(inner, text === undefined || text === '' ? '\u00a0' : text);
  for (const [name, attribute] of Object.entries({ href, title })) {
    if (attribute) inner.setAttribute(name, clean(attribute));
    else inner.removeAttribute(name);
  }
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

const requestTimeoutMs = 30_000; // a frozen node accepts connections, but never responds

// request sends a GET with the token that the visitor has entered in this tab. If the node refuses the token, the page
// asks for another one.
export async function request(path, accept, signal = AbortSignal.timeout(requestTimeoutMs)) {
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
