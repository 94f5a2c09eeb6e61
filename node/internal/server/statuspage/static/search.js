// Search for blocks, transactions, accounts and assets. Each result has a URL fragment: #block/7, #tx/…, #asset/….
import { summary } from './chain.js';
import { byId, date, el, facts, getJSON, link, number, parseExact, put, request, short } from './dom.js';
import { assetLink, available, showAsset, showHistory, showMatches } from './history.js';

const pageSize = 50; // number of a block's transactions that are listed at a time
const recentBlocks = 50; // the limit of /v1/recent
let searches = 0;
let hasLeader = true;

// setHasLeader stores whether the cluster has a leader. Without one, accounts are read with consistency=local.
export function setHasLeader(is) {
  hasLeader = is;
}

// target returns the URL fragment for a search string, or null if the string is not a valid search.
export function target(text, indexed) {
  const query = text.trim().toLowerCase().replace(/^0x/, '');
  if (/^0x[0-9a-f]{40}$/i.test(text.trim())) return `account/${query.padStart(64, '0')}`;
  if (query === 'latest') return 'block/latest';
  const height = query.replace(/[\s_,.'\u202f]/g, '');
  if (/^\d{1,19}$/.test(height)) return `block/${height.replace(/^0+(?=\d)/, '')}`;
  if (/^[0-9a-f]{64}$/.test(query)) return `find/${query}`;
  return indexed && /^[\w.:/-]{1,64}$/.test(text.trim()) ? `search/${encodeURIComponent(text.trim())}` : null;
}

const mono = (text) => el('code', {}, text);

// pretty indents JSON and returns other text unchanged.
function pretty(payload) {
  try {
    return JSON.stringify(parseExact(payload), null, 2);
  } catch {
    return payload;
  }
}

// runsTimer reports whether a transaction runs a scheduled message.
function runsTimer(tx) {
  try {
    return JSON.parse(tx.payload).messages[0].type === 'run_timer';
  } catch {
    return false;
  }
}

// recentScheduled resolves to the scheduled messages whose types the node still remembers.
const recentScheduled = () => getJSON('/v1/recent?blocks=0&transactions=0&scheduled=1024').then((r) => r.scheduled, () => []);

async function showBlock(height) {
  const b = await getJSON(`/v1/blocks/${height}`);
  const near = el('p', { class: 'near' });
  if (b.height > 0) near.append(link(`block/${b.height - 1}`, '← previous'), ' ');
  near.append(link(`block/${b.height + 1}`, 'next →'));
  const timers = b.transactions.filter(runsTimer).length;
  const scheduled = timers > 0 ? await recentScheduled() : [];
  const list = el('ol', { class: 'contents', start: 0 });
  const more = el('button', { type: 'button', class: 'more' });
  const addPage = () => {
    const items = b.transactions.slice(list.children.length, list.children.length + pageSize).map((tx) =>
      el('li', {}, link(`tx/${tx.hash}`, short(tx.hash)), ' ', el('span', {}, summary(tx.payload, scheduled))));
    list.append(...items);
    const rest = b.transactions.length - list.children.length;
    put(more, `More (${number(rest)} left)`).hidden = rest === 0;
    return items;
  };
  more.addEventListener('click', () => addPage()[0].querySelector('a').focus());
  addPage();
  return [`Block ${number(b.height)}`, near, facts([
    ['Time', date(b.time)], ['Proposer', b.proposer || '–'], ['Term', number(b.term)],
    ['Transactions', number(b.transactions.length - timers)], timers > 0 && ['Scheduled messages', number(timers)],
    ['Hash', mono(b.hash)],
    ['Parent', b.height > 0 ? link(`block/${b.height - 1}`, b.parent_hash) : mono(b.parent_hash)],
    ['State root', mono(b.state_root)], ['Signature', mono(b.signature || 'genesis is not signed')],
    b.signer && ['Signed by', mono(b.signer)], ['Chain', `${b.chain_id}, version ${b.chain_version}`],
  ]), list, more];
}

// showEvent renders an event. In an application's own event, 64 hex digits may be an account or a transaction.
function showEvent({ type, fields }) {
  const page = ['transfer', 'fee', 'mint', 'burn'].includes(type) ? 'account' : 'find';
  const show = (value) => (typeof value === 'string' && /^[0-9a-f]{64}$/.test(value)
    ? link(`${page}/${value}`, value) : mono(JSON.stringify(value)));
  return el('li', {}, el('b', {}, type), facts(Object.entries(fields).map(([name, value]) => [name, show(value)])));
}

async function showTx(hash) {
  const receipt = parseExact(await (await request(`/v1/transactions/${hash}`, 'application/json')).text());
  const b = await getJSON(`/v1/blocks/${receipt.height}`);
  const tx = b.transactions[receipt.index];
  let from = '';
  let key = '';
  try {
    const payload = JSON.parse(tx.payload);
    key = String(payload.public_key ?? '');
    from = String(payload.account ?? key);
  } catch {
    // other applications may have other payloads
  }
  return ['Transaction', facts([
    ['Hash', mono(tx.hash)],
    runsTimer(tx) && ['Summary', summary(tx.payload, await recentScheduled())],
    ['Final in', el('span', {}, link(`block/${b.height}`, `block ${number(b.height)}`), `, index ${number(receipt.index)}, ${date(b.time)}`)],
    /^[0-9a-f]{64}$/.test(from) && ['From', link(`account/${from}`, from)],
    ...(/^0+$/.test(tx.signature) ? [] : [key !== from && ['Signed by', mono(key)], ['Signature', mono(tx.signature)]]),
    ...(tx.signatures ?? []).flatMap((s) => [['Signed by', mono(s.public_key)], ['Signature', mono(s.signature)]]),
  ]), el('h3', {}, 'Events'),
  receipt.events ? el('ol', { class: 'emitted' }, ...receipt.events.map(showEvent)) : el('p', {}, 'None.'),
  el('h3', {}, 'Payload'), el('pre', { tabindex: '0', 'aria-label': 'payload' }, pretty(tx.payload))];
}

const local = '?consistency=local';
const localNote = 'The cluster has no leader: this is the local state of this node, which may be stale.';

// readAccount resolves to an account, and a note on how current it is.
async function readAccount(key) {
  try {
    const note = 'State as of the latest final block at the time of the request.';
    if (hasLeader) return { account: await getJSON(`/v1/accounts/${key}`), note };
  } catch (e) {
    if (e.status !== 503) throw e;
  }
  return { account: await getJSON(`/v1/accounts/${key}${local}`), note: localNote };
}

const showAccount = async (key) => describeAccount(key, await readAccount(key));

async function describeAccount(key, { account, note }) {
  const balances = Object.entries(account.balances).sort(([a], [b]) => (a < b ? -1 : 1));
  const indexed = await available();
  const name = (asset) => el('span', {}, 'Balance, ', indexed ? assetLink(asset) : asset);
  return ['Account', facts([
    ['Public key', mono(key)], ['Next nonce', number(account.nonce)], ['At height', link(`block/${account.height}`, number(account.height))],
    ...balances.map(([asset, amount]) => [name(asset), el('span', { class: 'amount' }, amount)]),
    balances.length === 0 && ['Balances', 'none'],
    account.keys && ['Must sign', `${number(account.threshold)} of ${number(account.keys.length)} keys`],
    ...(account.keys ?? []).map((k) => ['Key', mono(k)]),
  ]), el('p', { class: 'aside' }, note), ...(indexed ? await showHistory(key, note === localNote) : [])];
}

// findBlock resolves to the height of the block with this hash, or else to a note on where it has looked.
async function findBlock(hash) {
  const { blocks } = await getJSON(`/v1/recent?blocks=${recentBlocks}&transactions=0`);
  const recent = blocks.find((b) => b.hash === hash);
  if (recent) return { height: recent.height };
  const index = await available() && await getJSON(`/v1/search${local}&q=${hash}`).catch(() => null);
  if (index) return { height: index.results.find((r) => r.kind === 'block')?.height, note: 'No block has this hash.' };
  return { note: `None of the latest ${recentBlocks} blocks has this hash. Older blocks require a running indexer.` };
}

// find searches for 64 hex digits as a transaction, an account and a block. Every key is a valid account, so only an
// account that has been used counts as a match.
async function find(hex) {
  let checked = true;
  try {
    return await showTx(hex);
  } catch (e) {
    if (e.status !== 404 && e.status !== 503) throw e;
    checked = e.status === 404;
  }
  const aside = (...content) => el('p', { class: 'aside' }, ...content);
  const note = checked ? 'No final transaction has this hash.'
    : 'This node cannot currently check whether a transaction has this hash.';
  const read = await readAccount(hex);
  if (read.account.nonce > 0 || read.account.keys || Object.keys(read.account.balances).length > 0) {
    const [title, ...body] = await describeAccount(hex, read);
    return [title, aside(`${note} Interpreted as a public key, it is this account:`), ...body];
  }
  const block = await findBlock(hex);
  if (block.height !== undefined) return showBlock(block.height);
  return [
    checked ? 'Nothing found' : 'Unavailable', aside(note), aside(block.note),
    aside('Interpreted as a public key, it is an ', link(`account/${hex}`, 'empty account'), '.'),
  ];
}

// showRaw shows the response of an endpoint. A plain link to the endpoint could not send the token.
async function showRaw(name) {
  const path = name === 'metrics' ? '/metrics' : `/v1/${name}`;
  const text = await (await request(path, '*/*')).text();
  return [`GET ${path}`, el('pre', { tabindex: '0', 'aria-label': 'response' }, pretty(text))];
}

const views = {
  block: showBlock, tx: showTx, account: showAccount, find, asset: showAsset, search: showMatches, raw: showRaw,
};

// route shows the result for the current URL fragment.
export async function route() {
  const found = byId('found');
  const [, kind, what] = /^#(block|tx|account|find)\/(latest|\d{1,19}|[0-9a-f]{64})$/.exec(location.hash) ??
    /^#(asset|search)\/([\w.%-]{1,192})$/.exec(location.hash) ??
    /^#(raw)\/(cluster|leaders|status|metrics)$/.exec(location.hash) ?? [];
  const mine = ++searches;
  if (!kind) {
    found.hidden = true;
    return;
  }
  let title;
  let body;
  try {
    [title, ...body] = await views[kind](decodeURIComponent(what));
  } catch (e) {
    title = e.status === 400 || e.status === 404 ? 'Nothing found' : 'Unavailable';
    body = [el('p', { class: 'aside' }, e.status ? e.message : 'No response from the node.')];
  }
  if (mine !== searches) return; // a newer search has started
  put(byId('found-title'), title);
  byId('found-body').replaceChildren(...body);
  found.hidden = false;
  byId('found-title').focus();
}

export function setUp() {
  const input = byId('query');
  let indexed = false;
  available().then((is) => { indexed = is; });
  byId('search').addEventListener('submit', (event) => {
    event.preventDefault();
    const to = target(input.value, indexed);
    input.setCustomValidity(to ? '' : 'Enter a block height, or a transaction hash or public key (64 hex digits)');
    if (!to) {
      input.reportValidity();
      return;
    }
    if (location.hash === `#${to}`) route();
    else location.hash = to;
  });
  input.addEventListener('input', () => input.setCustomValidity(''));
  byId('found-close').addEventListener('click', (event) => {
    event.preventDefault();
    history.pushState(null, '', location.pathname);
    route();
    input.focus();
  });
  addEventListener('hashchange', route);
  route();
}
