// Renders a panel for each of the chain's bridges, with a form for tracking a withdrawal.
import { byId, el, facts, getJSON, number, put } from './dom.js';

const everyMs = 3000;
const listed = 10; // maximum number of open withdrawals to list
const panels = new Map(); // by name

const read = (path) => getJSON(`/v1/bridges${path}${path.includes('?') ? '&' : '?'}consistency=local`);

function describeWithdrawal(w) {
  if (w.external_block) return `${w.state} in external block ${number(w.external_block)}`;
  return `${w.amount} ${w.asset} to ${w.to}: ${w.state}`;
}

// newPanel adds a bridge's panel. Its form polls one withdrawal until it is paid or returned.
function newPanel(name) {
  const pattern = '\\s*\\d{1,19}\\s*';
  const input = el('input', { required: '', pattern, placeholder: 'number' });
  const form = el('form', {}, el('label', {}, 'Withdrawal ', input), ' ', el('button', {}, 'Follow'));
  const result = el('p', { role: 'status' });
  const body = el('div');
  let wanted = '';

  async function follow() {
    const asked = wanted;
    if (!asked) return;
    let text;
    let ended = false;
    try {
      const answer = await read(`/${name}/withdrawals/${asked}`);
      text = `Withdrawal ${asked}: ${describeWithdrawal(answer)}`;
      ended = ['paid', 'returned'].includes(answer.state);
    } catch (e) {
      text = e.status ? e.message : 'No response from the node.';
      ended = e.status === 404;
    }
    if (asked !== wanted) return;
    put(result, text);
    if (ended) wanted = '';
  }
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    wanted = input.value.trim();
    follow();
  });
  byId('main').append(el('section', { class: 'panel bridge', 'aria-label': `Bridge ${name}` },
    el('div', { class: 'head' }, el('h2', {}, `Bridge ${name}`)), body, form, result));
  return { body, follow };
}

async function show(b) {
  if (!panels.has(b.name)) panels.set(b.name, newPanel(b.name));
  const { body, follow } = panels.get(b.name);
  // Listing withdrawals fails while no processor is reachable. In that case, show the panel without the list.
  const open = b.open ? await read(`/${b.name}/withdrawals?limit=${listed}`).catch(() => ({})) : {};
  const now = facts([
    b.stopped && ['Stopped', 'Withdrawals are on hold until the operators resolve the problem.'],
    ...b.assets.filter((a) => a.shortfall !== '0').map((a) => ['Shortfall', `${a.shortfall} ${a.asset}`]),
    b.closed && ['Closed', 'The contract does not accept deposits.'],
    ['Contract', `${b.contract} on chain ${b.chain_id}`], ['Executed events', number(b.events)],
    ...b.assets.map((a) => [a.asset, `${a.supply} in accounts, ${a.open} in open withdrawals`]),
    ...b.listeners.filter((l) => l.outvoted).map((l) =>
      ['Listener', `0x${l.public_key.slice(24)} has voted against the others on event ${number(l.outvoted)}`]),
    ['Open withdrawals', number(b.open)],
    ...(open.withdrawals ?? []).map((w) => [`Withdrawal ${w.id}`, describeWithdrawal(w)]),
  ]);
  if (now.textContent !== body.textContent) body.replaceChildren(now); // skip if unchanged, to keep any selection
  await follow();
}

// watch polls the bridges and renders them. It stops if there are none, because only a chain that has a bridge at
// genesis can ever have any.
export async function watch() {
  try {
    const { bridges } = await read('');
    if (bridges.length === 0) return;
    for (const b of bridges) await show(b);
  } catch {
    // stream.js reports a lost connection
  }
  setTimeout(watch, everyMs);
}
