// The service of cmd/example/payer, written with the TypeScript client: node payer.mjs DATABASE KEYFILE URL...
import { readFile } from 'node:fs/promises';
import { setTimeout } from 'node:timers/promises';
import { Client, KeyConflictError, keyFromFile } from '../../client/typescript/dist/index.js';
import { Database } from './sqlite.mjs';

const [file, keyFile, ...nodes] = process.argv.slice(2);
const db = new Database(file);
const sender = new Client({ nodes }).sender(await keyFromFile(await readFile(keyFile, 'utf8')));

// pay pays or cancels an order, and records the outcome. After an error the order stays as it is.
async function pay(order) {
  const key = `order-${order.id}`;
  const transfer = { type: 'transfer', to: order.receiver, asset: 'native', amount: order.amount };
  let state, record;
  try {
    if (order.state === 'canceling') record = await sender.cancel(key);
    // If the cancellation came too late, sendOnce checks that the key has paid for this order.
    if (!record?.canceled) record = await sender.sendOnce(key, [transfer]);
    state = record.canceled ? 'canceled' : 'paid';
  } catch (e) {
    if (!(e instanceof KeyConflictError)) throw e;
    [state, record] = ['conflict', e.record];
  }
  await db.run(`UPDATE orders SET state = '${state}', height = ${record.height}
    WHERE id = ${order.id} AND state = '${order.state}'`);
  return state;
}

for (;;) {
  const open = await db.select(['id', 'receiver', 'amount', 'state'], "orders WHERE state IN ('open', 'canceling')");
  // Like a message queue, deliver some orders twice.
  const deliveries = open.flatMap((order) => (order.id % 10 === 0 ? [order, order] : [order]));
  await Promise.all(
    deliveries.map((order) =>
      pay(order).then(
        (state) => console.error(`order ${order.id} is ${state}`),
        (e) => console.error(`order ${order.id}: ${e}`),
      ),
    ),
  );
  await setTimeout(200);
}
