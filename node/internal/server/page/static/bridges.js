// The bridges of the chain, and the state of one deposit or withdrawal on each. Without bridges nothing is shown.
import { byId, date, el, facts, getJSON, number, put } from './dom.js';

const everyMs = 3000;
const listed = 10; // open withdrawals
const panels = new Map(); // by name

const read = (path) => getJSON(`/v1/bridges${path}${path.includes('?') ? '&' : '?'}consistency=local`);

function describeDeposit(d) {
  const amounts = d.amounts.map((a) => `${a.amount} ${a.asset} for ${a.account}`).join(', ');
  return {
    pending: 'No external block has this transaction.',
    failed: 'This transaction has deposited nothing.',
    mined: `${amounts}: mined, ${number(d.blocks_left)} more blocks.`,
    final: `${amounts}: final, waits for the listeners.`,
    credited: `${amounts}: credited.`,
    disputed: `${amounts}: the chain and the contract disagree about the events.`,
  }[d.state];
}

function describeWithdrawal(w) {
  if (w.external_tx) return `${w.state} by transaction ${w.external_tx}`;
  if (w.external_block) return `${w.state} in external block ${number(w.external_block)}`;
  return `${w.amount} ${w.asset} to ${w.to}: ${w.state}`;
}

// newPanel adds the panel of a bridge. Its form follows a deposit or a withdrawal until that has ended.
function newPanel(name) {
  const pattern = '\\s*(\\d{1,19}|0x[0-9a-fA-F]{64})\\s*';
  const input = el('input', { required: '', pattern, placeholder: '0x… or number' });
  const form = el('form', {}, el('label', {}, 'Deposit or withdrawal ', input), ' ', el('button', {}, 'Follow'));
  const result = el('p', { role: 'status' });
  const body = el('div');
  let wanted = '';

  async function follow() {
    const asked = wanted;
    if (!asked) return;
    const deposit = asked.startsWith('0x');
    let text;
    let ended = false;
    try {
      const answer = await read(`/${name}/${deposit ? 'deposits' : 'withdrawals'}/${asked}`);
      text = deposit ? describeDeposit(answer) : `Withdrawal ${asked}: ${describeWithdrawal(answer)}`;
      ended = ['credited', 'failed', 'paid', 'returned'].includes(answer.state);
    } catch (e) {
      text = e.status ? e.message : 'No answer from the node.';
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

async function show(b, newKeys) {
  if (!panels.has(b.name)) panels.set(b.name, newPanel(b.name));
  const { body, follow } = panels.get(b.name);
  // Without a processor there are no orders, and so no list.
  const open = b.open ? await read(`/${b.name}/withdrawals?limit=${listed}`).catch(() => ({})) : {};
  const now = facts([
    b.stopped && ['Stopped', 'Its assets do not move until the operators have resolved that.'],
    b.unordered && ['Alarm', 'The contract has made a payment that the chain did not order.'],
    ...b.assets.filter((a) => a.loss).map((a) => ['Missing', `${a.loss} ${a.asset}`]),
    b.closed && ['Closed', 'The contract takes no deposits.'],
    b.paused_until_ms > Date.now() && ['Paused', `until ${date(b.paused_until_ms)}`],
    newKeys && ['Keys or settings', `change at ${date(newKeys.due_ms)}`],
    ...(newKeys?.changes ?? []).map((change) => ['Change', change]),
    ['Contract', `${b.contract} on chain ${b.chain_id}`], ['Executed events', number(b.events)],
    ...b.assets.map((a) => [a.asset, `${a.supply} in accounts, ${a.open} in open withdrawals`]),
    ...b.listeners.filter((l) => l.outvoted).map((l) =>
      ['Listener', `0x${l.public_key.slice(24)} has voted against the others on event ${number(l.outvoted)}`]),
    ['Open withdrawals', number(b.open)],
    ...(open.withdrawals ?? []).map((w) => [`Withdrawal ${w.id}`, describeWithdrawal(w)]),
  ]);
  if (now.textContent !== body.textContent) body.replaceChildren(now); // a selection stays
  await follow();
}

// watch shows the bridges again and again. Only a chain that begins with a bridge can have any.
export async function watch() {
  try {
    const { bridges, new_keys: newKeys } = await read('');
    if (bridges.length === 0) return;
    for (const b of bridges) await show(b, newKeys);
  } catch {
    // the page reports a lost node elsewhere
  }
  setTimeout(watch, everyMs);
}
