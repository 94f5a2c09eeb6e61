// Failure scenarios that the client must handle. Each runs in Node.js and in Chromium, against three real nodes.
//
// A scenario receives a context in which `nodes` are three proxies in front of the nodes, and `call(fn, argument)` runs
// fn in the client's environment. fn cannot use this file's variables. Instead it receives { baton, client, me, lies },
// which are recreated for each scenario. The account `me` holds money and gold.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { until } from './cluster.mjs';

const bob = 'ab'.repeat(32);
const refusal = (status, code) => ({ status, text: JSON.stringify({ error: { code, message: 'a lie' } }) });
const isSubmit = ({ url }) => url === '/v1/transactions';
const silence = () => new Promise(() => {});
const down = () => Promise.reject(new Error('down'));

const pay = ({ me }, to) => me.tx.transfer({ to, asset: 'native', amount: '1' });
const payOnce = ({ me }, { order, to, amount }) =>
  me.sendOnce(order, [{ type: 'transfer', to, asset: 'native', amount }]).then(
    ({ canceled }) => (canceled ? 'canceled' : 'paid'),
    (e) => e.name,
  );
const account = ({ client, me }) => client.account(me.account);
const liars = ({ lies }) => [...new Set(lies.map((lie) => lie.node))];

// follow starts a stream, whose events are collected in `got`.
function follow(own, options) {
  own.got = [];
  (async () => {
    for await (const event of own.client.events({ ...options, signal: own.signal })) own.got.push(event);
  })().catch((e) => own.got.push(`${e}`));
}

// expectStream makes payments, and checks that a stream delivers each exactly once, in order and with the correct
// position.
async function expectStream({ call }, options = {}, between = () => {}) {
  const { public_key: from, height } = await call(account);
  await call(follow, { from: height + 1, account: from, ...options });
  const receipts = [];
  for (let i = 0; i < 6; i++) {
    await between(i);
    receipts.push(await call(pay, bob));
  }
  const got = await until('the stream has all events', () => call((own) => own.got.length >= 6 && own.got));
  assert.deepEqual(
    got.map(({ time, ...event }) => event),
    receipts.map((r) => ({
      type: 'transfer',
      fields: { from, to: bob, asset: 'native', amount: '1' },
      height: r.height,
      index: r.index,
      tx: r.hash,
      position: `${r.height}-${r.block_hash}`,
    })),
  );
}

const lyingStream = (frame) => async (c) => {
  c.nodes[0].frame = frame;
  await expectStream(c, { silenceMs: 200 });
  assert.deepEqual(await c.call(liars), [c.nodes[0].url]);
};

export const scenarios = {
  async 'a killed leader: each payment once, and a stream without a gap'(c) {
    let killed, victim;
    await expectStream(c, {}, async (i) => {
      if (i !== 2) return;
      victim = c.cluster.node(await c.cluster.leader());
      killed = c.cluster.kill(victim); // while the next payment is on its way
    });
    await killed;
    const { nonce, balances } = await c.call(account);
    assert.deepEqual([nonce, balances.native, await c.call(liars)], [6, '994', []]);
    await c.cluster.start(victim);
    await until('the node is back', async () => (await fetch(`${victim.url}/readyz`)).ok);
  },

  async 'a node lies about a balance'({ nodes, call }) {
    nodes[0].edit('/v1/accounts/', (a) => void (a.balances.native = '999999'));
    assert.equal((await call(account)).balances.native, '1000');
    assert.deepEqual(await call(liars), [nodes[0].url]);
  },

  async 'a node hides a map entry behind the proof for another key'({ nodes, call, cluster }) {
    const { id, seller } = await call(async ({ client, me }) => {
      await me.tx.offer({ asset: 'gold', count: 1, price: 1 });
      return (await client.query.offers({ asset: 'gold' })).find((offer) => offer.seller === me.account);
    });
    const other = await (await fetch(`${cluster.nodes[0].url}/v1/maps/lots?proof=1&key=x`)).json();
    const lot = async ({ client }, id) => (await client.mapEntry('lots', id)).value;
    assert.equal(await call(lot, 'a&b'), undefined);
    nodes[0].edit('/v1/maps/', () => other);
    assert.equal((await call(lot, id)).seller, seller);
    assert.deepEqual(await call(liars), [nodes[0].url]);
  },

  async 'a snapshot does not see later offers'({ call }) {
    const got = await call(async ({ client, me }) => {
      const offer = (price) => me.tx.offer({ asset: 'gold', count: 1, price });
      const mine = (lot) => lot.seller === me.account;
      const selection = { index: 'price', prefix: 'gold', from: 2, to: 3, reverse: true };
      const ownLots = async (reader) => {
        const lots = [];
        for await (const lot of reader.entries('lots', selection)) if (mine(lot.value)) lots.push(lot);
        return lots;
      };
      for (const price of [1, 2, 4]) await offer(price);
      const snapshot = await client.snapshot();
      await offer(3);
      const current = await ownLots(client);
      return {
        current: current.map((lot) => lot.value.price),
        held: (await ownLots(snapshot)).map((lot) => lot.value.price),
        present: await Promise.all(current.map(async ({ key }) => !!(await snapshot.mapEntry('lots', key)).value)),
        queried: (await snapshot.query.offers({ asset: 'gold' })).filter(mine).map((lot) => lot.price),
      };
    });
    assert.deepEqual(got, { current: [3, 2], held: [2], present: [false, true], queried: [1, 2, 4] });
  },

  async 'all nodes forge the same proof'({ nodes, call }) {
    const forge = (text) => text.replaceAll('6e61746976650203e8', '6e61746976650203e9').replace('"1000"', '"1001"');
    for (const node of nodes) node.edit('/v1/accounts/', (a) => JSON.parse(forge(JSON.stringify(a))));
    const failure = await call(async ({ client, me, lies }) => {
      const stop = new AbortController();
      const timer = setInterval(() => new Set(lies.map((lie) => lie.node)).size === 3 && stop.abort(), 10);
      return client
        .account(me.account, stop)
        .catch((e) => `${e}`)
        .finally(() => clearInterval(timer));
    });
    assert.match(failure, /^UnavailableError: .*does not lead to the state root/);
  },

  async 'a node shows an old state'({ nodes, call, cluster, fund }) {
    const id = await call(({ me }) => me.account);
    const old = await (await fetch(`${cluster.nodes[0].url}/v1/accounts/${id}?proof=1`)).json();
    await fund(id);
    nodes[0].edit('/v1/accounts/', () => old);
    assert.equal((await call(account)).balances.native, '2000'); // the client has not seen any height yet
    assert.equal((await call(account)).balances.native, '2000');
    assert.deepEqual(await call(liars), [nodes[0].url]);
  },

  async 'a node lies about the offers'({ nodes, call }) {
    await call(({ me }) => me.tx.offer({ asset: 'gold', count: 1, price: 18446744073709551615n }));
    nodes[0].edit('/v1/app/offers', () => []);
    const prices = await call(async ({ client, me }) =>
      (await client.query.offers({ asset: 'gold' })).filter((o) => o.seller === me.account).map((o) => o.price),
    );
    assert.deepEqual(prices, [18446744073709551615n]);
    assert.deepEqual(await call(liars), [nodes[0].url]);
  },

  async 'a query whose answer changes between any two requests'({ nodes, call }) {
    let turn = Promise.resolve();
    for (const node of nodes) {
      node.answer = ({ url }, forward) =>
        url.startsWith('/v1/app/')
          ? (turn = turn.then(() => call(({ me }) => me.tx.offer({ asset: 'gold', count: 1, price: 7 }))).then(forward))
          : forward();
    }
    assert.ok(
      await call(async ({ client, me }) =>
        (await client.query.offers({ asset: 'gold' })).some((o) => o.seller === me.account),
      ),
    );
    assert.deepEqual(await call(liars), []);
  },

  async 'a node lies about the height of a query'({ nodes, call }) {
    nodes[0].answer = async ({ url }, forward) => {
      const real = await forward();
      return url.startsWith('/v1/app/') ? { ...real, height: '1' } : real;
    };
    const { offered, followed } = await call(async ({ client, me }) => {
      const queue = me.queue(2);
      await Promise.all([1, 2].map((price) => queue.tx.offer({ asset: 'gold', count: 1, price })));
      const { result, height } = await client.queryWithHeight.offers({ asset: 'gold' });
      await queue.tx.offer({ asset: 'gold', count: 3, price: 3 });
      const offered = result.filter((o) => o.seller === me.account).map((o) => o.price);
      for await (const e of client.events({ from: height + 1, types: ['transfer'], account: me.account }))
        return { offered, followed: e.fields.amount };
    });
    assert.deepEqual([offered, followed], [[1, 2], '3']);
  },

  async 'a node invents a receipt'({ nodes, call }) {
    nodes[0].edit('/v1/transactions', (r) => void (r.events[0].fields.amount = '500'));
    assert.equal((await call(pay, bob)).events[0].fields.amount, '1');
    assert.deepEqual(await call(liars), [nodes[0].url]);
  },

  async 'all nodes change the events of a receipt'({ nodes, call }) {
    const paid = await call(pay, bob);
    const lookUp = ({ client }, hash) => client.receipt(hash);
    assert.deepEqual(await call(lookUp, paid.hash), paid);
    for (const node of nodes) node.edit('/v1/transactions', (r) => void (r.events[0].fields.amount = '500'));
    await assert.rejects(call(lookUp, paid.hash), /events differ/);
  },

  async 'all nodes name a block that does not have the transaction'({ nodes, call }) {
    for (const node of nodes) node.edit('/v1/transactions', (r) => void r.index++);
    await assert.rejects(call(pay, bob), /outcome of the transaction is unknown/);
  },

  async 'a node executes a payment and says that the nonce was used'({ nodes, call }) {
    nodes[0].answer = async (request, forward) => {
      const real = await forward();
      return isSubmit(request) ? refusal(409, 'bad_nonce') : real;
    };
    await call(pay, bob);
    assert.equal((await call(account)).balances.native, '999');
  },

  async 'a node keeps an order that was rejected, and submits it later'({ nodes, call, cluster, fund }) {
    assert.equal(await call(payOnce, { order: 'order', to: bob, amount: '1001' }), 'canceled');
    await fund((await call(account)).public_key);
    const { body } = nodes[0].requests.find(isSubmit);
    const late = await (await fetch(`${cluster.nodes[0].url}/v1/transactions`, { method: 'POST', body })).json();
    assert.equal(late.error.code, 'bad_nonce');
    assert.equal((await call(account)).balances.native, '2000');
  },

  async 'a node executes a payment and says, as the others do, that it had no effect'({ nodes, call }) {
    let refusals = 0;
    for (const node of nodes) {
      node.answer = async (request, forward) => {
        if (!isSubmit(request)) return forward();
        if (node === nodes[0]) await forward();
        refusals++;
        return { ...refusal(429, 'overloaded'), retryAfter: 60 };
      };
    }
    await call((own, to) => {
      own.stop = new AbortController();
      own.outcome = own.me.tx.transfer({ to, asset: 'native', amount: '1' }, own.stop).catch((e) => e.name);
    }, bob);
    await until('all nodes have refused', () => refusals === 3);
    await call(account); // meanwhile the refusals arrive
    assert.equal(await call((own) => (own.stop.abort(), own.outcome)), 'UnknownOutcomeError');
  },

  async 'all nodes invent a receipt, and say that its block is pruned'({ nodes, call }) {
    const hashOf = (body) => createHash('sha256').update(`baton/tx/v1\n${JSON.parse(body).payload}`).digest('hex');
    for (const node of nodes) {
      node.answer = ({ url, body }, forward) => {
        if (url.startsWith('/v1/blocks/')) return refusal(404, 'not_found');
        if (!url.startsWith('/v1/transactions')) return forward();
        const receipt = { hash: body ? hashOf(body) : bob, height: 1, index: 0, block_hash: bob, events: [] };
        return { status: 200, text: JSON.stringify(receipt) };
      };
    }
    assert.equal(await call(({ client }, hash) => client.receipt(hash).catch((e) => e.code), bob), 'not_found');
    await assert.rejects(call(pay, bob), /outcome of the transaction is unknown/);
  },

  async 'a payment whose block is pruned'({ nodes, call }) {
    for (const node of nodes)
      node.answer = ({ url }, forward) => (url.startsWith('/v1/blocks/') ? refusal(404, 'not_found') : forward());
    assert.equal((await call(pay, bob)).events[0].fields.amount, '1');
  },

  async 'all answers are lost: the error carries the transaction'({ nodes, call }) {
    for (const node of nodes) {
      node.answer = async (request, forward) => {
        const real = await forward();
        return isSubmit(request) ? call((own) => own.stop.abort()).then(silence) : real;
      };
    }
    const failure = await call(
      (own, to) =>
        own.me.tx
          .transfer({ to, asset: 'native', amount: '1' }, (own.stop = new AbortController()))
          .catch((e) => ({ name: e.name, transaction: e.transaction })),
      bob,
    );
    assert.equal(failure.name, 'UnknownOutcomeError');
    for (const node of nodes) node.answer = (_, forward) => forward();
    await call(({ client }, transaction) => client.submit(transaction), failure.transaction);
    await call(pay, bob);
    assert.equal((await call(account)).balances.native, '998');
    assert.equal(
      new Set(
        nodes
          .flatMap((node) => node.requests)
          .filter(isSubmit)
          .map((r) => r.body),
      ).size,
      2,
    );
  },

  async 'a silent node'({ nodes, call }) {
    nodes[0].answer = silence;
    await call(pay, bob);
    assert.deepEqual(await call(liars), []);
  },

  async 'a node asks to be tried again before all others'({ nodes, call }) {
    nodes[0].answer = () => ({ ...refusal(429, 'overloaded'), retryAfter: -1e9 });
    assert.equal((await call(account)).balances.native, '1000');
  },

  async 'one node alone is not believed'({ nodes, call }) {
    nodes[1].answer = nodes[2].answer = down;
    await assert.rejects(
      call(({ client, me }) => client.account(me.account, { signal: AbortSignal.timeout(500) })),
      /too few nodes/,
    );
  },

  async 'two senders with one key'({ call }) {
    const amounts = await call(async ({ client, me, key }, to) => {
      const send = (sender, amount) => sender.tx.transfer({ to, asset: 'native', amount });
      const other = client.sender(key);
      await Promise.all([send(me, '1'), send(other, '2'), send(me, '4'), send(other, '8')]);
      return (await client.account(me.account)).balances.native;
    }, bob);
    assert.equal(amounts, '985');
  },

  async 'two copies of a service make equal payments'({ call }) {
    const hashes = await call(async ({ client, me, key }, to) => {
      const copies = [me, client.sender(key)];
      const receipts = [];
      for (let i = 0; i < 5; i++)
        receipts.push(...(await Promise.all(copies.map((s) => s.tx.transfer({ to, asset: 'native', amount: '5' })))));
      return receipts.map((r) => r.hash);
    }, bob);
    assert.deepEqual([new Set(hashes).size, (await call(account)).balances.native], [10, '950']);
  },

  async '200 equal orders are paid, and repeated after a restart'({ call }) {
    const { paid, repeated } = await call(async ({ client, me, key }, to) => {
      const messages = [{ type: 'transfer', to, asset: 'native', amount: '1' }];
      const payAll = (sender) => Promise.all(Array.from({ length: 200 }, (_, i) => sender.sendOnce(`${i}`, messages)));
      return { paid: await payAll(me), repeated: await payAll(client.sender(key)) };
    }, bob);
    const { nonce, balances } = await call(account);
    assert.deepEqual([new Set(paid.map((s) => s.hash)).size, nonce, balances.native], [200, 200, '800']);
    assert.deepEqual(repeated, paid);
  },

  async 'after an outage, each order gets its own outcome'({ nodes, call }) {
    const payAll = (own, to) => {
      own.stop = new AbortController();
      const pay = (amount) => own.me.sendOnce(amount, [{ type: 'transfer', to, asset: 'native', amount }], own.stop);
      const outcome = (amount) => pay(amount).then((s) => (s.canceled ? s.reason.code : 'paid'), (e) => e.name);
      return Promise.all(['1', '2', '5000', '12.50', '4'].map(outcome));
    };
    for (const node of nodes)
      node.answer = (request, forward) => (isSubmit(request) ? call((own) => own.stop.abort()).then(down) : forward());
    assert.deepEqual(await call(payAll, bob), Array(5).fill('UnknownOutcomeError'));
    for (const node of nodes) node.answer = (_, forward) => forward();
    assert.deepEqual(await call(payAll, bob), ['paid', 'paid', 'rejected', 'MalformedError', 'paid']);
    assert.ok((await call(({ me }) => me.cancel('12.50'))).canceled);
    const { nonce, balances } = await call(account);
    assert.deepEqual([nonce, balances.native], [5, '993']);
  },

  async 'unusual keys are paid, canceled and looked up'({ call }) {
    const lookUp = ({ client, me }, order) => client.keyRecord(me.account, order);
    const cancel = ({ me }, order) => me.cancel(order);
    for (const order of ['..', 'a/b?c#d%', '"\\\n\0', '😀'.repeat(16)]) {
      assert.equal(await call(lookUp, order), undefined);
      assert.equal(await call(payOnce, { order, to: bob, amount: '1' }), 'paid');
      assert.equal(await call(payOnce, { order, to: bob, amount: '1' }), 'paid');
      assert.equal(await call(payOnce, { order, to: bob, amount: '2' }), 'KeyConflictError');
      const record = await call(lookUp, order);
      assert.deepEqual([record.canceled, await call(cancel, order)], [false, record]);
    }
    assert.deepEqual(await call(cancel, 'unused'), await call(lookUp, 'unused'));
    assert.equal(await call(payOnce, { order: 'unused', to: bob, amount: '1' }), 'canceled');
    assert.equal((await call(account)).balances.native, '996');
  },

  async 'all nodes forge key_used'({ nodes, call }) {
    await call(payOnce, { order: 'paid', to: bob, amount: '1' });
    const record = await call(({ client, me }) => client.keyRecord(me.account, 'paid'));
    const forge = (record) => {
      const text = JSON.stringify({ error: { code: 'key_used', message: 'a lie', record } });
      for (const node of nodes) node.answer = (request, real) => (isSubmit(request) ? { status: 409, text } : real());
    };
    forge(record);
    assert.equal(await call(payOnce, { order: 'unpaid', to: bob, amount: '1' }), 'UnknownOutcomeError');
    forge({ ...record, canceled: true });
    assert.equal(await call(payOnce, { order: 'paid', to: bob, amount: '1' }), 'paid');
  },

  async 'a node backs a forged key_used with the proof for another key'({ nodes, call, cluster }) {
    await call(payOnce, { order: 'paid', to: bob, amount: '1' });
    const { public_key: id } = await call(account);
    const stateKey = Buffer.concat([Buffer.from('k/'), Buffer.from(id, 'hex'), Buffer.from('paid')]).toString('hex');
    const text = await (await fetch(`${cluster.nodes[0].url}/v1/state/${stateKey}?proof=1`)).text();
    for (const node of nodes) {
      node.answer = (request, forward) => {
        if (isSubmit(request)) return refusal(409, 'key_used');
        return node === nodes[0] && request.url.startsWith('/v1/state/') ? { status: 200, text } : forward();
      };
    }
    assert.equal(await call(payOnce, { order: 'unpaid', to: bob, amount: '1' }), 'UnknownOutcomeError');
    assert.deepEqual(await call(liars), [nodes[0].url]);
  },

  async '200 concurrent calls, of which the eleventh is an overdraft'({ nodes, call, note }) {
    const before = await call(account);
    const results = await call(({ me }, to) => {
      const send = (_, i) => me.tx.transfer({ to, asset: 'native', amount: i === 10 ? '5000' : '1' });
      return Promise.all(Array.from({ length: 200 }, send).map((sent) => sent.then((r) => r.height, (e) => e.name)));
    }, bob);
    const after = await call(account);
    const blocks = after.height - before.height;
    const blockReads = nodes.flatMap((node) => node.requests).filter((r) => r.url.startsWith('/v1/blocks/')).length;
    note(`${blocks} blocks, ${blockReads} block reads`);
    assert.deepEqual(results.splice(10, 1), ['RejectedError']);
    assert.ok(results.every(Number.isInteger));
    assert.deepEqual([after.balances.native, after.nonce], ['801', 200]);
    assert.ok(blocks <= 10 && blockReads <= blocks);
  },

  async 'a dry run, and a rejection'({ nodes, call }) {
    const tried = await call(({ me }, to) => me.dryRun.transfer({ to, asset: 'gold', amount: '100' }), bob);
    const { public_key: id, nonce } = await call(account);
    assert.deepEqual(
      tried.balances.find((b) => b.account === id),
      { account: id, asset: 'gold', before: '100', after: '0' },
    );
    assert.deepEqual([tried.events[0].type, nonce], ['transfer', 0]);
    assert.ok(nodes.flatMap((node) => node.requests).every((r) => !r.body?.includes('signature')));
    assert.equal(
      await call(({ me }) => me.tx.buy({ asset: 'silver', count: 1, limit: 1 }).catch((e) => e.code)),
      'rejected',
    );
    assert.equal((await call(account)).nonce, 0, 'a lone rejection needs no no-op');
  },

  async 'streams that break'(c) {
    for (const verify of [true, false]) {
      let frames = 0;
      for (const node of c.nodes) node.frame = (text) => (++frames % 3 === 0 && frames < 12 ? null : text);
      await expectStream(c, { verify });
      await c.reset();
    }
  },

  async 'a stream that keeps silent'(c) {
    c.nodes[0].frame = () => '';
    await expectStream(c, { silenceMs: 200 });
  },

  'a stream with another amount': lyingStream((text) => text.replace('"amount":"1"', '"amount":"9"')),

  'a stream without its first event': (c) => {
    let frames = 0;
    return lyingStream((text) => (frames++ === 0 ? '' : text))(c);
  },

  async 'a stream with other transactions'(c) {
    for (const node of c.nodes) node.frame = (text) => text.replace(/"tx":"\w+"/, `"tx":"${bob}"`);
    await expectStream(c);
  },

  async 'a stream with other positions'(c) {
    c.nodes[0].frame = (text) => text.replace(/^(id: \d+)-\w+/, `$1-${bob}`);
    await expectStream(c);
  },

  async 'a stream from the past'({ nodes, call }) {
    const receipts = [await call(pay, bob), await call(pay, bob), await call(pay, bob)];
    nodes[0].frame = (text) => (text.startsWith(`id: ${receipts[1].height}-`) ? '' : text);
    await call(follow, { from: receipts[1].height });
    const got = await until('the stream has all events', () => call((own) => own.got.length >= 2 && own.got));
    assert.deepEqual(
      got.map((e) => e.tx),
      [receipts[1].hash, receipts[2].hash],
    );
  },
};
