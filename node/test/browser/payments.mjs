// Tests coding/payments.md and coding/lost-blocks.md with real processes. Two Go services and one with the TypeScript
// client share a database and an account. Services and leaders are killed, the network splits, and the chain loses
// blocks in a recovery and in a rollback. All the while, an eavesdropper replays every request. The services start
// before the upgrade that they need, one of them receives some orders twice, and in the end the account runs dry.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, readFile, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import * as baton from '../../client/typescript/dist/index.js';
import { Cluster, until } from './cluster.mjs';
import { run, top } from './tools.mjs';
import { createHosts, partition } from './network.mjs';
import { Proxy } from './proxy.mjs';
import { Database } from './sqlite.mjs';

// Orders arrive in waves, and each wave has its own faults. All valid orders are equal, so only their keys differ.
const [groupsPerWave, perGroup] = [10, 5];
const perWave = groupsPerWave * perGroup;
const orders = 1000;
const [amount, fee, funds, overdraft] = [5, 1, 1_000_000, 2_000_000];
const typos = ['12.50', '-5', '5 EUR', '', '0'];
const shopProgram = path.join(top, 'bin/earlyshop');
const chainId = 'conference';
const patience = 300_000; // for each condition, so that a loaded machine passes

// amountOf makes every twentieth order an overdraft, and another twentieth a typo. Orders with even IDs are all valid.
function amountOf(id) {
  if (id % 20 === 3) return typos[Math.floor(id / 20) % typos.length];
  return String(id % 20 === 11 ? overdraft : amount);
}

const wait = (what, ok) => until(what, ok, patience);
const shop = (...args) => run(shopProgram, args);
const isNoop = (tx) => JSON.parse(tx.payload).messages[0].type === 'noop';
const keyOf = (tx) => JSON.parse(tx.payload).idempotency_key;

class Service {
  settled = []; // the IDs of the orders whose outcome it has learned
  errors = new Map(); // the latest error for each order ID
  lastError = '';

  constructor(name, ...command) {
    Object.assign(this, { name, command });
  }

  start() {
    this.process = spawn(this.command[0], this.command.slice(1), { stdio: ['ignore', 'ignore', 'pipe'] });
    this.ended = once(this.process, 'close');
    createInterface({ input: this.process.stderr }).on('line', (line) => {
      const [, id] = /order (\d+) is \w+$/.exec(line) ?? [];
      if (id) this.settled.push(Number(id));
      else this.lastError = line;
      const [, failed, error] = /order (\d+): (.*)/.exec(line) ?? [];
      if (failed) this.errors.set(Number(failed), error);
    });
  }

  // malformed lists the IDs of the orders that the service has reported as malformed.
  get malformed() {
    return [...this.errors].filter(([, error]) => /malformed/i.test(error)).map(([id]) => id);
  }

  async kill() {
    this.process.kill('SIGKILL');
    assert.deepEqual(await this.ended, [null, 'SIGKILL'], `${this.name} has exited by itself: ${this.lastError}`);
  }
}

// nodesIn describes the nodes whose files `init` or `restore` has written to dir.
const nodesIn = (dir, hosts) =>
  hosts.map((host, i) => {
    const id = `node${i + 1}`;
    const [config, log] = [path.join(dir, id, 'config.json'), path.join(dir, `${id}.log`)];
    return { ...host, id, config, log, url: `http://${host.address}:7002` };
  });

// startCluster starts five nodes of the shop, each on its own host. Each of the keys "payer" and "bank" has funds.
// `backups` contains the flags that read the cluster's backup store.
async function startCluster(dir) {
  const keys = {};
  for (const name of ['payer', 'bank', 'receiver']) {
    const file = path.join(dir, `${name}.json`);
    keys[name] = { file, id: (await shop('key', 'new', '--out', file)).trim() };
  }
  const hosts = createHosts(5);
  const [out, store, backupKey] = ['cluster', 'store', 'backup.key'].map((name) => path.join(dir, name));
  await shop(
    ...['init', '--nodes', '5', '--out', out, '--chain-id', chainId, '--insecure'],
    ...['--hosts', hosts.map((h) => h.address).join()],
    ...['--app', JSON.stringify({ tx_fee: fee })],
    ...['--fund', `${keys.payer.id}=${funds}`, '--fund', `${keys.bank.id}=${2 * orders * overdraft}`],
  );
  await mkdir(store);
  const recipient = await shop('key', 'backup', '--genesis', path.join(out, 'genesis.json'), '--out', backupKey);
  const cluster = new Cluster(shopProgram, dir, nodesIn(out, hosts));
  for (const node of cluster.nodes) {
    await cluster.run(node, 'config', 'set', 'backup.to', store, 'backup.recipient', recipient.trim());
    await cluster.start(node);
  }
  await cluster.run(cluster.nodes[0], 'bootstrap');
  return { cluster, keys, hosts, backups: ['--from', store, '--key', backupKey] };
}

async function get(node, route) {
  const response = await fetch(node.url + route, { signal: AbortSignal.timeout(30_000) });
  if (!response.ok) throw new Error(`${node.id}${route}: ${response.status}`);
  return response.json();
}

const post = (url, body) =>
  fetch(`${url}/v1/transactions`, { method: 'POST', body }).then((response) => response.json());

// Eavesdropper records the services' requests. While it is listening, it also sends each request to a random node after
// a random delay.
class Eavesdropper {
  requests = 0;
  listening = true;
  #transactions = new Map(); // by payload
  #replays = new Set();

  constructor(urls) {
    this.urls = urls;
  }

  get transactions() {
    return [...this.#transactions.values()];
  }

  overhear(body) {
    this.requests++;
    for (const tx of [JSON.parse(body)].flat()) this.#transactions.set(tx.payload, tx);
    if (!this.listening) return;
    const replay = sleep(Math.random() * 1000)
      .then(() => post(this.urls[Math.floor(Math.random() * this.urls.length)], body))
      .catch(() => {}) // the node may be down
      .then(() => this.#replays.delete(replay));
    this.#replays.add(replay);
  }

  async stopListening() {
    this.listening = false;
    await Promise.all(this.#replays);
  }

  // replay submits transactions in nonce order until each has a receipt or a refusal, and returns those results.
  async replay(transactions = this.transactions) {
    const nonceOf = (tx) => JSON.parse(tx.payload).nonce;
    const txs = transactions.toSorted((a, b) => nonceOf(a) - nonceOf(b));
    const results = [];
    await wait('all transactions are replayed', async () => {
      const batch = txs.splice(0, 200);
      const outcomes = await post(this.urls[0], JSON.stringify(batch)).catch(() => []);
      batch.forEach((tx, i) => {
        const status = outcomes[i] ? (outcomes[i].error?.status ?? 200) : 503;
        if (status >= 500 || status === 429) txs.push(tx);
        else results.push({ tx, ...outcomes[i] });
      });
      return txs.length === 0;
    });
    return results;
  }
}

test('three services pay each order exactly once', async (t) => {
  const dir = await mkdtemp(path.join(tmpdir(), 'baton-payments-'));
  const { cluster, keys, hosts, backups } = await startCluster(dir);
  t.after(() => cluster.close());
  const urls = cluster.nodes.map((n) => n.url);
  const allReady = () => wait('all nodes are ready', () => Promise.all(cluster.nodes.map((n) => get(n, '/readyz'))));
  const read = (route) => wait(`${route} is read`, () => get(cluster.nodes[0], route));
  const currentLeader = async () => cluster.node(await wait('a node leads', () => cluster.leader()));

  // executedFrom returns the transactions in the chain from a height on, each with the height of its block.
  async function executedFrom(first) {
    const executed = [];
    for (let height = first, last = (await read('/v1/height')).height; height <= last; height++) {
      for (const tx of (await read(`/v1/blocks/${height}`)).transactions ?? []) executed.push({ ...tx, height });
    }
    return executed;
  }

  // The services reach the nodes through the eavesdropper's proxies.
  const eavesdropper = new Eavesdropper(urls);
  const proxies = await Promise.all(urls.map((url) => Proxy.start(url)));
  t.after(() => proxies.forEach((proxy) => proxy.close()));
  let onSubmit = () => {};
  for (const proxy of proxies) {
    proxy.answer = ({ body }, forward) => {
      if (body) {
        eavesdropper.overhear(body);
        onSubmit();
      }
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
    new Service('TypeScript', process.execPath, path.join(top, 'node/test/browser/payer.mjs'), ...args),
  ];
  t.after(() => services.forEach((s) => s.process?.kill('SIGKILL')));
  services[0].start();
  await wait('the table exists', async () => (await db.value('SELECT count(*) FROM sqlite_schema')) !== '0');
  services.slice(1).forEach((s) => s.start());
  const lastErrors = () => services.map((s) => `${s.name}: ${s.lastError}`).join('; ');
  const openAtMost = (limit) =>
    wait(`at most ${limit} orders are open`, async () => {
      // A malformed order stays open until an operator cancels it.
      const mistyped = services.flatMap((s) => s.malformed).filter((id) => typos.includes(amountOf(id)));
      await db.run(`UPDATE orders SET state = 'canceling' WHERE state = 'open' AND id IN (${mistyped})`);
      const open = Number(await db.value("SELECT count(*) FROM orders WHERE state IN ('open', 'canceling')"));
      assert.ok(open <= limit, `${open} are; ${lastErrors()}`);
      return true;
    });

  let placed = 0;
  function placeOrders(count, price = amountOf) {
    const values = Array.from({ length: count }, () => `(${++placed}, '${keys.receiver.id}', '${price(placed)}')`);
    return db.run(`INSERT INTO orders (id, receiver, amount) VALUES ${values}`);
  }

  // placeGroups adds groups of orders. After each group, it waits until a service next submits something.
  async function placeGroups(count) {
    for (let i = 0; i < count; i++) {
      let submitted = false;
      const submission = new Promise((resolve) => (onSubmit = () => resolve((submitted = true))));
      await placeOrders(perGroup);
      await Promise.race([submission, wait('a service submits', () => submitted)]);
    }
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
    const heal = partition(minority, cluster.nodes.filter((n) => !minority.includes(n)));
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
  const killAllNodes = () => Promise.all(cluster.nodes.map((n) => cluster.kill(n)));

  let wave = 0;
  async function payWaveThroughFaults() {
    await allReady();
    const leader = await currentLeader();
    const followers = cluster.nodes.filter((n) => n !== leader);
    const { pid } = await wait('the leader responds', () => cluster.status(leader));
    await placeGroups(2);

    // The faults strike while transactions are in flight. In even waves one service restarts at once, so that all
    // three compete. In odd waves that service is left alone with the orders of the other two.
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
    await placeGroups(groupsPerWave - 2);
    await openAtMost(perGroup);
    if (alone) restartServices();
    await repairCluster();
    await openAtMost(0);
    wave++;
  }

  // awaitEarlierCalls is step 1 of the guide. A service reads the open orders only after all of its calls have ended,
  // so it is enough to reopen the first order until every service has repeated it.
  async function awaitEarlierCalls() {
    const marks = services.map((s) => s.settled.length);
    await wait('every service has started a new round', async () => {
      await db.run("UPDATE orders SET state = 'open' WHERE id = 1");
      assert.ok(services.every((s, i) => s.settled.includes(1, marks[i])), lastErrors());
      return true;
    });
  }

  // repeatOrders runs the statement of step 5, as the guide gives it. `report` names the first lost height.
  async function repeatOrders(report) {
    const guide = await readFile(path.join(top, 'node/docs/coding/lost-blocks.md'), 'utf8');
    const [statement] = /UPDATE orders [^;]*/.exec(guide);
    const [, firstLost] = /blocks from height (\d+)/.exec(report);
    const repeated = await db.run(statement.replace(':first_lost_height', firstLost));
    await openAtMost(0);
    return repeated;
  }

  // expectDatabaseMatchesChain compares every order with the blocks and with its key's record. It returns the orders.
  async function expectDatabaseMatchesChain(deposits = 0) {
    const executed = (await executedFrom(1)).filter((tx) => JSON.parse(tx.payload).public_key === keys.payer.id);
    const inChain = executed.map((tx) => `${keyOf(tx)} ${isNoop(tx) ? 'canceled' : 'paid'} ${tx.height}`);
    const rows = await db.select(['id', 'amount', 'state', 'height'], 'orders');
    assert.equal(rows.length, placed);
    assert.deepEqual(inChain.sort(), rows.map((o) => `order-${o.id} ${o.state} ${o.height}`).sort());
    for (const tx of executed) {
      const { record } = await read(`/v1/accounts/${keys.payer.id}/idempotency-keys/${keyOf(tx)}`);
      assert.deepEqual([record.hash, record.height, record.canceled], [tx.hash, tx.height, isNoop(tx)]);
    }
    const paid = rows.filter((o) => o.state === 'paid').reduce((sum, o) => sum + Number(o.amount), 0);
    const [payer, receiver] = await Promise.all([keys.payer, keys.receiver].map((k) => read(`/v1/accounts/${k.id}`)));
    assert.deepEqual(
      [payer.nonce, Number(payer.balances.native), Number(receiver.balances.native)],
      [placed, funds + deposits - paid - placed * fee, paid],
    );
    return rows;
  }
  const canceledIn = (rows) => rows.filter((o) => o.state === 'canceled').map((o) => o.id);
  const isInvalid = (o) => o.amount !== String(amount);

  // The early deployment. The chain cannot read transfers yet, so the first wave must stay open until the upgrade.
  const started = Date.now();
  await allReady();
  await placeOrders(perWave);
  await wait('every service has tried every order', () => services.every((s) => s.malformed.length === perWave));
  assert.equal((await read(`/v1/accounts/${keys.payer.id}`)).nonce, 0);
  await cluster.run(cluster.nodes[0], 'upgrade', 'propose', '--to', 'shop-1', '--wait', '5m');
  await openAtMost(0);

  while (placed < orders / 2) await payWaveThroughFaults();

  // The recovery. The leader is cut off with payments in flight, so it may hold a block that was never committed. The
  // majority pays those orders and more, and then loses its disks. Further orders arrive during the outage.
  await allReady();
  const survivor = await currentLeader();
  await placeGroups(1);
  const heal = partition([survivor], cluster.nodes.filter((n) => n !== survivor));
  await placeGroups(groupsPerWave - 3);
  await openAtMost(0);
  await killAllNodes();
  heal();
  await placeOrders(2 * perGroup);
  const recoveryReport = await cluster.recover(survivor, '--force', 'unread'); // there is no backup yet
  await allReady();
  await awaitEarlierCalls();
  const [, repeatedAfterRecovery] = await Promise.all([eavesdropper.replay(), repeatOrders(recoveryReport)]);
  assert.ok(repeatedAfterRecovery >= perWave - 3 * perGroup, `only ${repeatedAfterRecovery} orders were lost`);
  const recovered = await expectDatabaseMatchesChain();
  assert.deepEqual(canceledIn(recovered), recovered.filter(isInvalid).map((o) => o.id));

  // The rollback undoes two waves.
  while (placed < orders - 3 * perWave) await payWaveThroughFaults();
  await allReady();
  await wait('a backup succeeds', () => cluster.run(cluster.nodes[0], 'backup'));
  const [{ height: lastKept }, lastKeptOrder] = [await read('/v1/height'), placed];
  while (placed < orders - perWave) await payWaveThroughFaults();
  await allReady();
  await wait('a backup succeeds', () => cluster.run(cluster.nodes[0], 'backup'));
  const undone = await executedFrom(lastKept + 1);
  await awaitEarlierCalls();
  await openAtMost(0);
  await eavesdropper.stopListening();
  await killAllNodes();

  const out = path.join(dir, 'new');
  const addresses = hosts.map((h) => h.address).join();
  const rollbackReport = await shop('restore', ...backups, '--to', `${lastKept}`, '--hosts', addresses, '--out', out);
  const [first, ...others] = (cluster.nodes = nodesIn(out, hosts));
  for (const node of others) await cluster.start(node);
  for (const node of others) await wait(`${node.id} responds`, () => cluster.status(node));
  await cluster.run(first, 'recover', 'start', '--chain-id', chainId, '--restored', path.join(out, 'restored'));
  await cluster.start(first);
  await allReady();
  const blocks = path.join(dir, 'blocks');
  const exported = await run(shopProgram, ['backup', 'blocks', ...backups], { encoding: 'buffer', maxBuffer: 1 << 30 });
  await writeFile(blocks, exported);
  await cluster.run(first, 'block', 'import', '--in', blocks);

  // From now on the account could afford every overdraft, so only their cancellations keep them from being paid.
  const deposit = orders * overdraft;
  const bank = new baton.Client({ nodes: urls, timeoutMs: patience }).sender(
    await baton.keyFromFile(await readFile(keys.bank.file, 'utf8')),
  );
  await bank.send([{ type: 'transfer', to: keys.payer.id, asset: 'native', amount: String(deposit) }]);

  // The undone orders with even IDs are meant to stay undone. The eavesdropper wins the race for the first half of the
  // undone transactions, and the services win it for the rest.
  const replayed = undone.slice(0, perWave).map(({ payload, signature }) => ({ payload, signature }));
  assert.deepEqual((await eavesdropper.replay(replayed)).filter(({ error }) => error), []);
  await awaitEarlierCalls();
  const lastUndoneOrder = placed;
  const restartGoServices = await killServices(services.slice(0, 2)); // or they would usually cancel every key first
  await db.run(`UPDATE orders SET state = 'canceling' WHERE id > ${lastKeptOrder} AND id % 2 = 0`);
  await openAtMost(0);
  restartGoServices();
  await repeatOrders(rollbackReport);
  eavesdropper.listening = true;
  await eavesdropper.replay();

  await payWaveThroughFaults();
  const seconds = (Date.now() - started) / 1000;
  await Promise.all(services.map((s) => s.kill()));
  await eavesdropper.stopListening();
  await allReady();

  // Every outcome is final: nothing that was ever sent can execute any more.
  const results = await eavesdropper.replay();
  assert.equal(results.filter(({ error }) => !error).length, orders, 'each executed transaction was overheard');
  const rows = await expectDatabaseMatchesChain(deposit);
  assert.equal(rows.length, orders);
  const wonByReplay = new Set(replayed.map(keyOf));
  const staysUndone = ({ id }) =>
    id > lastKeptOrder && id <= lastUndoneOrder && id % 2 === 0 && !wonByReplay.has(`order-${id}`);
  const affordable = (o) => o.id > lastUndoneOrder && o.amount === String(overdraft);
  const expected = rows.filter((o) => staysUndone(o) || (isInvalid(o) && !affordable(o)));
  assert.deepEqual(canceledIn(rows), expected.map((o) => o.id));
  assert.equal(rows.filter(staysUndone).length, perWave / 2);

  // The account runs dry. One order leaves only enough to cancel a few overdrafts. The other orders can be neither paid
  // nor canceled, so all of them must be paid after the next deposit.
  const cancellations = amount - 1;
  const { balances } = await read(`/v1/accounts/${keys.payer.id}`);
  eavesdropper.listening = true;
  services.forEach((s) => s.start());
  await placeOrders(1, () => Number(balances.native) - fee - cancellations * fee);
  await openAtMost(0);
  const lastFundedOrder = placed;
  await placeOrders(perWave, () => amount);
  await openAtMost(perWave - cancellations);
  await awaitEarlierCalls();
  // A cancellation that is still in flight could use the deposit. That is correct, but would make the count vary.
  await Promise.all(services.map((s) => s.kill()));
  await eavesdropper.stopListening();
  await eavesdropper.replay();
  await bank.send([{ type: 'transfer', to: keys.payer.id, asset: 'native', amount: String(funds) }]);
  services.forEach((s) => s.start());
  await openAtMost(0);
  const lastWave = (await expectDatabaseMatchesChain(deposit + funds)).filter((o) => o.id > lastFundedOrder);
  assert.equal(lastWave.filter((o) => o.state === 'paid').length, perWave - cancellations);

  t.diagnostic(`${seconds} s, ${(await read('/v1/height')).height} blocks, faults: ${JSON.stringify(faults)}`);
  t.diagnostic(`orders: ${orders - expected.length} paid, ${expected.length} canceled`);
  t.diagnostic(`repeated: ${repeatedAfterRecovery} after the recovery, ${undone.length} after the rollback`);
  t.diagnostic(`outcomes learned: ${services.map((s) => `${s.name}: ${s.settled.length}`).join(', ')}`);
  t.diagnostic(`replayed ${results.length} transactions from ${eavesdropper.requests} requests`);
});
