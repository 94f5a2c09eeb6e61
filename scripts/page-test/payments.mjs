// Tests "Make a payment exactly once" in node/docs/API.md with real processes. Two Go services and one with the
// TypeScript client share a database and an account, while services and leaders are killed and the network splits.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import * as baton from '../../node/client/typescript/dist/index.js';
import { Cluster, until } from './cluster.mjs';
import { run, shopProgram, top } from './market-page.mjs';
import { createHosts, partition } from './network.mjs';
import { Proxy } from './proxy.mjs';
import { Database } from './sqlite.mjs';

// Orders arrive in waves, and each wave has its own faults. All valid orders are equal, as are all overdrafts.
const [waves, groupsPerWave, perGroup] = [20, 10, 5];
const orders = waves * groupsPerWave * perGroup;
const overdraftEvery = 20;
const [amount, fee, funds, overdraft] = [5, 1, 1_000_000, 2_000_000];
const patience = 300_000; // for each condition, so that a loaded machine passes

const wait = (what, ok) => until(what, ok, patience);
const isNoop = (tx) => JSON.parse(tx.payload).messages[0].type === 'noop';

class Service {
  settled = 0; // the orders whose outcome it has recorded
  lastError = '';

  constructor(name, ...command) {
    Object.assign(this, { name, command });
  }

  start() {
    this.process = spawn(this.command[0], this.command.slice(1), { stdio: ['ignore', 'ignore', 'pipe'] });
    this.ended = once(this.process, 'close');
    createInterface({ input: this.process.stderr }).on('line', (line) => {
      if (/order \d+ is (paid|rejected)$/.test(line)) this.settled++;
      else this.lastError = line;
    });
  }

  async kill() {
    this.process.kill('SIGKILL');
    assert.deepEqual(await this.ended, [null, 'SIGKILL'], `${this.name} has exited by itself: ${this.lastError}`);
  }
}

// startCluster starts five nodes of the shop, each on its own host. Each of the keys "payer" and "bank" has funds.
async function startCluster(dir) {
  const keys = {};
  for (const name of ['payer', 'bank', 'receiver']) {
    const file = path.join(dir, `${name}.json`);
    keys[name] = { file, id: (await run(shopProgram, ['key', 'new', '--out', file])).trim() };
  }
  const hosts = createHosts(5);
  await run(shopProgram, [
    ...['init', '--nodes', '5', '--out', path.join(dir, 'cluster'), '--hosts', hosts.map((h) => h.address).join()],
    ...['--app', JSON.stringify({ tx_fee: fee })],
    ...['--fund', `${keys.payer.id}=${funds}`, '--fund', `${keys.bank.id}=${2 * orders * overdraft}`],
  ]);
  const nodes = hosts.map((host, i) => {
    const id = `node${i + 1}`;
    const [config, log] = [path.join(dir, 'cluster', id, 'config.json'), path.join(dir, `${id}.log`)];
    return { ...host, id, config, log, url: `http://${host.address}:7002` };
  });
  const cluster = new Cluster(shopProgram, dir, nodes);
  for (const node of nodes) await cluster.start(node);
  return { cluster, keys };
}

async function get(node, route) {
  const response = await fetch(node.url + route, { signal: AbortSignal.timeout(30_000) });
  if (!response.ok) throw new Error(`${node.id}${route}: ${response.status}`);
  return response.json();
}

// replay submits transactions until each has a receipt or a refusal, and returns those results.
async function replay(node, txs) {
  const results = [];
  await wait('all transactions are replayed', async () => {
    const batch = txs.splice(0, 200);
    const outcomes = await fetch(`${node.url}/v1/transactions`, { method: 'POST', body: JSON.stringify(batch) })
      .then((response) => response.json())
      .catch(() => []);
    batch.forEach((tx, i) => {
      const status = outcomes[i] ? (outcomes[i].error?.status ?? 200) : 503;
      if (status >= 500 || status === 429) txs.push(tx);
      else results.push({ tx, ...outcomes[i] });
    });
    return txs.length === 0;
  });
  return results;
}

test('three services pay each order exactly once', async (t) => {
  const dir = await mkdtemp(path.join(tmpdir(), 'baton-payments-'));
  const { cluster, keys } = await startCluster(dir);
  t.after(() => cluster.close());
  const { nodes } = cluster;
  const allReady = () => wait('all nodes are ready', () => Promise.all(nodes.map((n) => get(n, '/readyz'))));

  // The services reach the nodes through proxies, which record every request.
  const proxies = await Promise.all(nodes.map((n) => Proxy.start(n.url)));
  t.after(() => proxies.forEach((proxy) => proxy.close()));
  let onSubmit = () => {};
  for (const proxy of proxies) {
    proxy.answer = ({ body }, forward) => {
      if (body) onSubmit();
      return forward();
    };
  }

  const file = path.join(dir, 'orders.db');
  const db = new Database(file);
  t.after(() => db.close());
  await db.value('PRAGMA journal_mode = WAL');
  const args = [file, keys.payer.file, ...proxies.map((proxy) => proxy.url)];
  const services = [
    new Service('Go 1', path.join(top, 'bin/payer'), ...args),
    new Service('Go 2', path.join(top, 'bin/payer'), ...args),
    new Service('TypeScript', process.execPath, path.join(top, 'scripts/page-test/payer.mjs'), ...args),
  ];
  t.after(() => services.forEach((s) => s.process?.kill('SIGKILL')));
  services[0].start();
  await wait('the table exists', async () => (await db.value('SELECT count(*) FROM sqlite_schema')) !== '0');
  await db.run(`ALTER TABLE orders ADD signatures INTEGER NOT NULL DEFAULT 0;
    CREATE TRIGGER count_signatures AFTER UPDATE OF tx_hash ON orders WHEN new.tx_hash != old.tx_hash
    BEGIN UPDATE orders SET signatures = signatures + 1 WHERE id = new.id; END`);
  services.slice(1).forEach((s) => s.start());
  const openAtMost = (limit) =>
    wait(`at most ${limit} orders are open`, async () => {
      const open = Number(await db.value("SELECT count(*) FROM orders WHERE state = 'open'"));
      assert.ok(open <= limit, `${open} are; ${services.map((s) => `${s.name}: ${s.lastError}`).join('; ')}`);
      return true;
    });

  // placeOrders adds a group of orders, and returns at the moment when a service next submits something.
  let placed = 0;
  async function placeOrders() {
    let submitted = false;
    const submission = new Promise((resolve) => (onSubmit = () => resolve((submitted = true))));
    await db.run(`INSERT INTO orders (id, receiver, amount)
      SELECT value, '${keys.receiver.id}', iif(value % ${overdraftEvery} = 11, ${overdraft}, ${amount})
      FROM generate_series(${placed + 1}, ${placed + perGroup})`);
    placed += perGroup;
    await Promise.race([submission, wait('a service submits', () => submitted)]);
  }

  // Each fault returns the function that repairs it.
  const faults = { servicesKilled: 0, leadersKilled: 0, partitions: 0 };
  const killLeader = async (leader, workerPid) => {
    faults.leadersKilled++;
    process.kill(workerPid, 'SIGKILL'); // killing only the supervisor would let the worker shut down gracefully
    await cluster.kill(leader);
    return () => cluster.start(leader);
  };
  const split = (minority) => {
    faults.partitions++;
    const heal = partition(minority, nodes.filter((n) => !minority.includes(n)));
    return async () => {
      for (const n of minority) {
        await wait(`${n.id} is cut off`, async () => (await fetch(`${n.url}/readyz`)).status === 503);
      }
      heal();
    };
  };
  const killServices = async (victims) => {
    faults.servicesKilled += victims.length;
    await Promise.all(victims.map((s) => s.kill()));
    return () => victims.forEach((s) => s.start());
  };

  const started = Date.now();
  for (let wave = 0; wave < waves; wave++) {
    await allReady();
    const leader = cluster.node(await wait('a node leads', () => cluster.leader()));
    const followers = nodes.filter((n) => n !== leader);
    const { pid } = await wait('the leader responds', () => cluster.status(leader));

    for (let i = 0; i < 2; i++) await placeOrders();

    // The faults strike while transactions are in flight. In even waves one service restarts at once, so that all
    // three compete. In odd waves that service is left alone with the transactions of the other two.
    const chosen = services[Math.floor(wave / 2) % services.length];
    const alone = wave % 2 === 1;
    const clusterFaults = [
      () => killLeader(leader, pid),
      () => split([leader, followers[wave % followers.length]]),
      () => split(followers.slice(0, 2)),
    ];
    const [restartServices, repairCluster] = await Promise.all([
      killServices(alone ? services.filter((s) => s !== chosen) : [chosen]),
      clusterFaults[wave % clusterFaults.length](),
    ]);
    if (!alone) restartServices();
    for (let i = 2; i < groupsPerWave; i++) await placeOrders();
    await openAtMost(perGroup);
    if (alone) restartServices();
    await repairCluster();
    await openAtMost(0);
  }
  const seconds = (Date.now() - started) / 1000;
  await Promise.all(services.map((s) => s.kill()));
  await allReady();

  // The database agrees with the chain, transaction by transaction.
  const rows = await db.select(['amount', 'state', 'tx_hash', 'signatures'], 'orders');
  const having = (state, value) => rows.filter((o) => o.state === state && o.amount === String(value));
  const paid = having('paid', amount);
  assert.deepEqual([paid.length, having('rejected', overdraft).length], [950, 50]);
  const read = (route) => wait(`${route} is read`, () => get(nodes[0], route));
  const { height } = await read('/v1/height');
  const executed = [];
  for (let h = 1; h <= height; h++) executed.push(...((await read(`/v1/blocks/${h}`)).transactions ?? []));
  const payments = executed.filter((tx) => !isNoop(tx));
  assert.deepEqual(payments.map(baton.transactionHash).sort(), paid.map((o) => o.tx_hash).sort());
  const accounts = () =>
    Promise.all(
      [keys.payer, keys.receiver].map(async ({ id }) => {
        const { nonce, balances } = await read(`/v1/accounts/${id}`);
        return { nonce, balance: Number(balances.native) };
      }),
    );
  const payer = { nonce: executed.length, balance: funds - paid.length * amount - executed.length * fee };
  const receiver = { nonce: 0, balance: paid.length * amount };
  assert.deepEqual(await accounts(), [payer, receiver]);
  for (const s of services) assert.ok(s.settled > 0, `${s.name} has settled no order: ${s.lastError}`);

  // The rejections are final: even with enough funds, nothing that was ever sent can execute any more.
  const topUp = orders * overdraft;
  const bank = new baton.Client({ nodes: nodes.map((n) => n.url), timeoutMs: patience }).sender(
    await baton.keyFromFile(await readFile(keys.bank.file, 'utf8')),
  );
  await bank.send([{ type: 'transfer', to: keys.payer.id, asset: 'native', amount: String(topUp) }]);
  const requests = proxies.flatMap((proxy) => proxy.requests).filter(({ body }) => body);
  const sent = new Map(requests.flatMap(({ body }) => JSON.parse(body)).map((tx) => [tx.payload, tx]));
  const results = await replay(nodes[0], [...sent.values()]);
  assert.deepEqual(await accounts(), [{ ...payer, balance: payer.balance + topUp }, receiver]);
  const refused = results.filter(({ error }) => error);
  assert.equal(results.length - refused.length, executed.length, 'each executed transaction was recorded');
  assert.deepEqual(refused.filter(({ tx, error }) => !(error.expected_nonce > JSON.parse(tx.payload).nonce)), []);

  const signatures = rows.map((o) => o.signatures);
  const meanSignatures = signatures.reduce((a, b) => a + b) / orders;
  t.diagnostic(`${seconds} s, ${height} blocks, faults: ${JSON.stringify(faults)}`);
  t.diagnostic(`orders settled: ${services.map((s) => `${s.name}: ${s.settled}`).join(', ')}`);
  t.diagnostic(`no-ops: ${[...sent.values()].filter(isNoop).length} sent, ${executed.filter(isNoop).length} final`);
  t.diagnostic(`signatures per order: mean ${meanSignatures}, max ${Math.max(...signatures)}`);
  t.diagnostic(`replayed ${sent.size} transactions from ${requests.length} requests`);
});
