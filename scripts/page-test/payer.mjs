// The service of cmd/example/payer, written with the TypeScript client: node payer.mjs DATABASE KEYFILE URL...
import { readFile } from 'node:fs/promises';
import { setTimeout } from 'node:timers/promises';
import { Client, RejectedError, keyFromFile, transactionHash } from '../../node/client/typescript/dist/index.js';
import { Database, quote } from './sqlite.mjs';

const [file, keyFile, ...nodes] = process.argv.slice(2);
const db = new Database(file);
const sender = new Client({ nodes }).sender(await keyFromFile(await readFile(keyFile, 'utf8')));

// swap updates an order only if it is still open and still holds previous.
async function swap(id, previous, next, state) {
  const changed = await db.run(`
    UPDATE orders SET state = '${state}', tx = ${quote(JSON.stringify(next))}, tx_hash = '${transactionHash(next)}'
    WHERE id = ${id} AND state = 'open' AND tx_hash = '${previous ? transactionHash(previous) : ''}'`);
  if (changed !== 1) throw new Error('another payer process has taken over');
}

// pay sends or resumes an order's payment, and records the outcome. After an error, read the order again.
async function pay({ id, receiver, amount, tx }) {
  let latest = tx ? JSON.parse(tx) : undefined; // the transaction that this call is responsible for
  const hook = (previous, next) => swap(id, previous, (latest = next), 'open');
  let state = 'paid';
  try {
    if (latest) await sender.resume(latest, { hook });
    else await sender.send([{ type: 'transfer', to: receiver, asset: 'native', amount }], { hook });
  } catch (e) {
    if (!(e instanceof RejectedError)) throw e;
    state = 'rejected';
  }
  await swap(id, latest, latest, state);
  return state;
}

for (;;) {
  const open = await db.select(['id', 'receiver', 'amount', 'tx'], "orders WHERE state = 'open'");
  await Promise.all(
    open.map((order) =>
      pay(order).then(
        (state) => console.error(`order ${order.id} is ${state}`),
        (e) => console.error(`order ${order.id}: ${e}`),
      ),
    ),
  );
  await setTimeout(200);
}
