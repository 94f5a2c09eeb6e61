// Measures the nodes' CPU time for 512 concurrent calls from one TypeScript client, each for a different account.
//
//     node node/test/bench/typescript.mjs bin/baton ROUNDS BEFORE/dist node/client/typescript/dist
//
// Two builds of the client take turns on one cluster of three nodes, and their order alternates between rounds. They
// either submit transactions that were signed in advance, or use senders, which also read each account's nonce.
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { Cluster, until } from '../browser/cluster.mjs';

const calls = 512;
const maxMessages = 64;
const microsecondsPerTick = 10_000;

const [binary, rounds, ...builds] = process.argv.slice(2);
const libraries = await Promise.all(builds.map((dist) => import(path.resolve(dist, 'index.js'))));
const { generateKey, keyFromFile, signTransaction } = libraries[0];
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

/** Returns the CPU time of a process in microseconds. */
function cpuTime(pid) {
  const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1).split(' ').slice(11, 13);
  return (Number(user) + Number(system)) * microsecondsPerTick;
}

const cluster = await Cluster.create(path.resolve(binary), 3, '1000000000');
try {
  await Promise.all(cluster.nodes.map((node) => cluster.start(node)));
  const nodes = cluster.nodes.map(({ url }) => url);
  const pidOf = async (url) => {
    const { leader, pid } = await (await fetch(`${url}/v1/status`)).json();
    return leader && pid;
  };
  const pids = await Promise.all(nodes.map((url) => until('a leader is elected', () => pidOf(url))));
  const nodesTime = () => pids.reduce((sum, pid) => sum + cpuTime(pid), 0);

  const clients = libraries.map(({ Client }) => new Client({ nodes, timeoutMs: 300_000 }));
  const keys = await Promise.all(Array.from({ length: calls }, () => generateKey()));
  const transfer = (to, amount) => ({ type: 'transfer', to: to.publicKey, asset: 'native', amount });
  const bank = clients[0].sender(await keyFromFile(readFileSync(cluster.key.file, 'utf8')));
  for (let i = 0; i < calls; i += maxMessages)
    await bank.send(keys.slice(i, i + maxMessages).map((key) => transfer(key, '1000')));
  const { chain_id, genesis } = await clients[0].trust();
  const payment = (i) => [transfer(keys[(i + 1) % calls], '1')];

  // Each load prepares one call per account, and returns a function that starts the calls.
  const loads = {
    async submit(client, nonce) {
      const sign = (key, i) => signTransaction({ chain_id, genesis, nonce, messages: payment(i) }, key);
      const transactions = await Promise.all(keys.map(sign));
      return () => transactions.map((tx) => client.submit(tx));
    },
    senders: (client) => () => keys.map((key, i) => client.sender(key).send(payment(i))),
  };
  let nonce = 0;
  for (const [name, prepare] of Object.entries(loads)) {
    const perCall = clients.map(() => []);
    const order = [0, 1];
    for (let round = 0; round <= Number(rounds); round++) {
      for (const i of order.reverse()) {
        const start = await prepare(clients[i], nonce++);
        const [cpuBefore, began] = [nodesTime(), performance.now()];
        await Promise.all(start());
        const [used, ms] = [(nodesTime() - cpuBefore) / calls, performance.now() - began];
        console.error(`${name}, round ${round}, ${builds[i]}: ${used.toFixed(0)} us per call, ${ms.toFixed(0)} ms`);
        if (round > 0) perCall[i].push(used); // round 0 is the warm-up
      }
    }
    const ratios = perCall[1].map((after, round) => after / perCall[0][round]);
    const [before, after] = perCall.map((values) => median(values).toFixed(0));
    const all = ratios.map((ratio) => ratio.toFixed(2)).sort();
    console.log(`${name}: ${before} us before, ${after} us after, x${median(ratios).toFixed(2)} [${all.join(' ')}]`);
  }
} finally {
  await cluster.close();
}
