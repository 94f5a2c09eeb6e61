// Runs one operation of the TypeScript client for each line of input, and prints an empty line when it has finished.
// Usage: node client.ts KEYFILE URL...
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { Client, keyFromFile } from '../../../../client/typescript/dist/index.js';

type Operation = (args: string[]) => Promise<unknown>;

const [keyFile, ...nodes] = process.argv.slice(2);
const client = new Client({ nodes, timeoutMs: 240_000 });
const key = await keyFromFile(readFileSync(keyFile, 'utf8'));
const sender = client.sender(key);
const pay = (to: string) => [{ type: 'transfer', to, asset: 'native', amount: '1' }];

/** Returns an operation that calls `f` with one argument at a time. */
function each(f: (arg: string) => Promise<unknown>): Operation {
  return async (args) => {
    for (const arg of args) await f(arg);
  };
}

const operations: Record<string, Operation> = {
  account: each((id) => client.account(id)),
  entry: each((id) => client.mapEntry('lots', id)),
  page: each((limit) => Array.fromAsync(client.entries('lots', { limit: Number(limit) }))),
  receipt: each((hash) => client.receipt(hash)),
  send: each((to) => sender.send(pay(to))),
  sendOnce: each((to) => sender.sendOnce(crypto.randomUUID(), pay(to))),
  sendAll: (recipients) => Promise.all(recipients.map((to) => sender.send(pay(to)))),
};

// V8 optimizes fetch only after thousands of calls. Until then, its compiler would be much of every row's cost.
for (let i = 0; i < 1500; i++) await client.account(key.publicKey);

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...args] = line.split(' ');
  await operations[name](args);
  console.log();
}
