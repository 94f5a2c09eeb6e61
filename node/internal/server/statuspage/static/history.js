// Renders the views that require an index: an account's history, an asset's owners, and prefix search.
import { date, el, facts, getJSON, link, number, short } from './dom.js';

// available resolves to whether this node can serve index queries, either itself or through an indexer.
export const available = () => getJSON('/v1/status').then((status) => Boolean(status.index), () => false);

export const assetLink = (name) => link(`asset/${encodeURIComponent(name)}`, name);

// paged returns a table with the first page, and a button that adds the next one. read(next) resolves to [rows, next].
async function paged(caption, heads, more, read) {
  const body = el('tbody');
  const button = el('button', { type: 'button', class: 'more' }, more);
  const problem = el('p', { class: 'aside', role: 'status' });
  let next = '';
  const add = async () => {
    button.disabled = true;
    try {
      const [rows, after] = await read(next);
      body.append(...rows.map((cells) => el('tr', {}, ...cells.map((cell) => el('td', {}, cell)))));
      next = after;
      button.hidden = !after;
      problem.textContent = body.children.length === 0 ? 'None.' : '';
    } catch (e) {
      problem.replaceChildren(el('span', {}, e.status ? e.message : 'No response from the node.'));
    }
    button.disabled = false;
  };
  button.addEventListener('click', add);
  await add();
  const head = el('thead', {}, el('tr', {}, ...heads.map((text) => el('th', { scope: 'col' }, text))));
  const table = el('table', { class: 'list indexed', 'aria-label': caption }, head, body);
  return [el('h3', {}, caption), table, problem, button];
}

const historyHeads = ['Time', 'Transaction', 'Messages', 'Change'];
const signed = (amount) => (amount.startsWith('-') ? amount : `+${amount}`);

// showHistory returns the transactions of an account, most recent first.
export const showHistory = (key, local) => paged('History', historyHeads, 'Older', async (before) => {
  const query = new URLSearchParams({ limit: 20, ...(before && { before }), ...(local && { consistency: 'local' }) });
  const page = await getJSON(`/v1/accounts/${key}/transactions?${query}`);
  return [page.transactions.map((tx) => [
    date(tx.time), link(`tx/${tx.hash}`, short(tx.hash)), [...new Set(tx.messages.map((m) => m.type))].join(', '),
    el('span', { class: 'amount' }, tx.changes.map((c) => `${signed(c.amount)} ${c.asset}`).join(', ')),
  ]), page.next];
});

// showAsset returns an asset with its owners, the largest first.
export async function showAsset(name) {
  const path = `/v1/assets/${encodeURIComponent(name)}?consistency=local&limit=20`;
  const first = await getJSON(path);
  const owners = await paged('Owners', ['Account', 'Balance'], 'More', async (after) => {
    const page = after ? await getJSON(`${path}&after=${after}`) : first;
    return [page.owners.map((o) => [
      link(`account/${o.account}`, o.account), el('span', { class: 'amount' }, o.balance),
    ]), page.next];
  });
  return ['Asset', facts([
    ['Name', name], ['Supply', el('span', { class: 'amount' }, first.supply)], ['Owners', number(first.owner_count)],
    ['At height', link(`block/${first.height}`, number(first.height))],
  ]), ...owners];
}

// showMatches returns links to the assets, accounts, transactions and blocks that match the prefix text.
export async function showMatches(text) {
  const { results } = await getJSON(`/v1/search?consistency=local&q=${encodeURIComponent(text)}`);
  if (results.length === 0) return ['Nothing found', el('p', { class: 'aside' }, 'No asset, key or hash has this prefix.')];
  const to = { block: (r) => `block/${r.height}`, transaction: (r) => `tx/${r.id}`, account: (r) => `account/${r.id}` };
  return ['Search', facts(results.map((r) => [
    r.kind, r.kind === 'asset' ? assetLink(r.id) : link(to[r.kind](r), r.id),
  ]))];
}
