// The market's web page. It needs no backend: it signs transactions in the browser, talks to all three nodes directly,
// and verifies their responses. The types come from `shop client typescript --out generated`.
import { connect, storedKey, type Int, type Listing } from './generated/index.js';
import { showNodes } from './nodes.js';
import { offerWallet } from './wallet.js';

const asset = 'gold';
const name = new URLSearchParams(location.search).get('as') ?? 'ann';

const { nodes, trust, bridge, bank } = await (await fetch('chain.json')).json();
// Disable the timeout, so that a purchase stays pending until its outcome is known. After a timeout error, the user
// might buy a second time.
const shop = connect({
  nodes,
  trust,
  timeoutMs: Infinity,
  onInvalidResponse: (error) => log(`Invalid response from ${error.message}`),
});
const me = shop.sender(await storedKey(name));
showNodes(shop, nodes);
offerWallet(shop, bridge);

// What the page shows

const byId = (id: string) => document.getElementById(id)!;
const who = (account: string) => (account === me.account ? 'you' : account === bank ? 'the bank' : account.slice(0, 8));

function element(tag: string, ...children: (Node | string | Int)[]): HTMLElement {
  const node = document.createElement(tag);
  node.append(...children.map((child) => (child instanceof Node ? child : String(child))));
  return node;
}

function log(text: string) {
  byId('log').prepend(element('li', text));
}

function row({ id, seller, count, price }: Listing): HTMLElement {
  const button = element('button', 'Take back');
  button.hidden = seller !== me.account;
  button.onclick = () => send(me.tx.cancel({ id }));
  const cells = [who(seller), count, price, button].map((cell) => element('td', cell));
  return Object.assign(element('tr', ...cells), { id: `offer-${id}` });
}

/** Updates the offers table. Existing rows are kept, because replacing a button would drop its focus and any click. */
function showOffers(offers: Listing[]) {
  const table = byId('offers');
  const rows = offers.map(row);
  for (const old of Array.from(table.children)) if (!rows.some(({ id }) => id === old.id)) old.remove();
  rows.forEach((fresh, i) => {
    const shown = table.children.item(i);
    if (shown?.id === fresh.id) shown.children[1].replaceWith(fresh.children[1]); // the count
    else table.insertBefore(fresh, shown);
  });
  const buy = byId('buy') as HTMLButtonElement;
  const [cheapest] = offers;
  buy.disabled = !cheapest;
  buy.textContent = cheapest ? `Buy 1 gold at ${cheapest.price}` : 'Sold out';
  if (cheapest?.seller === me.account) buy.textContent += ' from yourself';
  buy.onclick = () => send(me.tx.buy({ asset, count: 1, limit: cheapest.price }));
}

/** Shows the latest state, and returns a height up to which the display is current. */
async function refresh(): Promise<number> {
  const { balances, height } = await shop.account(me.account); // verified with a proof
  const offers = await shop.query.offers({ asset }); // confirmed by two nodes
  const { proposer } = await shop.block(height); // verified by its signature
  byId('coins').textContent = balances.native ?? '0';
  byId('gold').textContent = balances[asset] ?? '0';
  showOffers(offers);
  byId('block').textContent = `Verified: block ${height}, made by ${proposer}`;
  return height;
}

// What the user does

/** Waits for a transaction. If the leader dies meanwhile, the client sends the same bytes to another node. */
async function send(transaction: Promise<{ height: number }>) {
  byId('result').textContent = 'Sending…';
  try {
    byId('result').textContent = `Final in block ${(await transaction).height}.`;
  } catch (e) {
    byId('result').textContent = (e as Error).message;
  }
}

const number = (id: string) => (byId(id) as HTMLInputElement).valueAsNumber;

byId('sell').onsubmit = (event) => {
  event.preventDefault();
  send(me.tx.offer({ asset, count: number('count'), price: number('price') }));
};

// What the others do

byId('name').textContent = document.title = `${name} at the market`;
const { nonce, balances } = await shop.account(me.account);
if (nonce === 0 && !balances.native) await fetch(`welcome/${me.account}`, { method: 'POST' });

// Every offer and every sale moves assets, and so emits an event. If a node dies, the stream resumes on another node.
let shown = await refresh();
for await (const event of shop.events({ from: shown + 1 })) {
  if (event.type === 'sold') {
    const { buyer, seller, count, price } = event.fields;
    log(`Block ${event.height}: ${who(buyer)} bought ${count} from ${who(seller)} at ${price}`);
  }
  if (event.height > shown) shown = await refresh().catch(() => shown);
}
