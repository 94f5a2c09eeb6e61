// Tests the clients against three real nodes of the example: TypeScript in Node.js and in Chromium, and Python.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdir, readFile, symlink, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import path from 'node:path';
import { after, before, describe, test } from 'node:test';
import { promisify } from 'node:util';
import { gzipSync } from 'node:zlib';
import { chromium } from 'playwright-core';
import * as baton from '../../client/typescript/dist/index.js';
import { Cluster, until } from './cluster.mjs';
import { bundle, clientDir, run, shopProgram, top, typeCheck } from './tools.mjs';
import { checkOpenAPI, checkOpenAPITools } from './openapi.mjs';
import { Proxy } from './proxy.mjs';
import { scenarios } from './scenarios.mjs';

const timeout = 180_000;
let cluster, browser, page, server, origin, library, trust, bank;
const urls = () => cluster.nodes.map((n) => n.url);
const fund = (to) =>
  bank.send(
    [
      ['native', '1000'],
      ['gold', '100'],
    ].map(([asset, amount]) => ({ type: 'transfer', to, asset, amount })),
  );

before(
  async () => {
    library = await bundle(path.join(clientDir, 'dist/index.js'));
    const internals = await bundle(path.join(clientDir, 'test/internals.mjs'));
    server = createServer(({ url }, response) => {
      const script = { '/baton.js': library, '/internals.js': internals }[url];
      response
        .writeHead(200, { 'Content-Type': script ? 'text/javascript' : 'text/html' })
        .end(script ?? '<!doctype html><title>test</title>');
    });
    await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
    origin = `http://127.0.0.1:${server.address().port}`;

    cluster = await Cluster.create(shopProgram, 3, '1000000000', '1000000000:gold');
    for (const node of cluster.nodes) {
      await cluster.configure(node, { origins: [origin, 'http://plain.test:*'] });
      await cluster.start(node);
    }
    await cluster.start(cluster.indexer);
    const client = new baton.Client({ nodes: urls() });
    trust = await client.trust();
    assert.equal((await client.account(cluster.key.publicKey)).height, 0); // block 0 has no signature
    bank = client.sender(await baton.keyFromFile(await readFile(cluster.key.file, 'utf8')));

    const args = ['--no-sandbox', '--no-proxy-server', '--host-resolver-rules=MAP plain.test 127.0.0.1'];
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
    page = await open(origin);
  },
  { timeout },
);

after(async () => {
  await browser?.close();
  await cluster?.close();
  server?.close();
});

async function open(url) {
  const page = await browser.newPage();
  await page.goto(url);
  await page.evaluate(async () => void (globalThis.own = { baton: await import('/baton.js') }));
  return page;
}

// Each entry runs a function in the client's environment, Node.js or Chromium. See scenarios.mjs.
const inNode = { baton };
const places = {
  'Node.js': async (fn, argument) => fn(inNode, argument),
  Chromium: (fn, argument) => page.evaluate(`(${fn})(own, ${JSON.stringify(argument)})`),
};

async function newClient(own, options) {
  own.end?.abort();
  own.end = new AbortController();
  own.signal = own.end.signal;
  const lies = (own.lies = []);
  own.client = new own.baton.Client({ ...options, onInvalidResponse: (error) => lies.push(error) });
  own.key = await own.baton.generateKey();
  own.me = own.client.sender(own.key);
  return own.me.account;
}

for (const [place, call] of Object.entries(places)) {
  describe(place, () => {
    for (const [name, scenario] of Object.entries(scenarios)) {
      test(name, { timeout }, async (t) => {
        const nodes = await Promise.all(urls().map(Proxy.start));
        t.after(async () => {
          await call((own) => own.end.abort());
          for (const node of nodes) node.close();
        });
        // Let the client give up on a node only in scenarios with a silent node. In the others, it must always receive
        // the lying node's response.
        const hedgeMs = name.includes('silent') ? 300 : 30_000;
        const reset = async () => fund(await call(newClient, { nodes: nodes.map((n) => n.url), trust, hedgeMs }));
        await reset();
        await scenario({ cluster, nodes, call, fund, reset, note: (text) => t.diagnostic(text) });
      });
    }
  });
}

test('concurrent calls share requests, and each gets the outcome of its own transaction', { timeout }, async (t) => {
  const client = new baton.Client({ nodes: urls(), trust, timeoutMs: timeout });
  const keys = await Promise.all(Array.from({ length: 32 }, () => baton.generateKey()));
  const transfer = (to, amount) => ({ type: 'transfer', to, asset: 'native', amount });
  await bank.send(keys.map((key) => transfer(key.publicKey, '10')));
  const { chain_id, genesis } = trust;
  const sign = (key, nonce, amount) =>
    baton.signTransaction({ chain_id, genesis, nonce, messages: [transfer(bank.account, amount)] }, key);
  // Each account pays, overdraws, or skips a nonce. Every transaction is submitted twice.
  const kinds = [[0, '3', 'paid'], [0, '11', 'rejected'], [0, '3', 'paid'], [1, '3', 'bad_nonce']];
  const kindOf = (i) => kinds[i % kinds.length];
  const signed = await Promise.all(keys.map((key, i) => sign(key, kindOf(i)[0], kindOf(i)[1])));
  const transactions = [...signed, ...signed];

  const requests = t.mock.method(globalThis, 'fetch').mock;
  const results = await Promise.allSettled(transactions.map((tx) => client.submit(tx)));
  assert.ok(requests.calls.some(({ arguments: [, { body }] }) => body?.startsWith('[')));
  for (const [i, { value, reason }] of results.entries()) {
    if (kindOf(i)[2] === 'paid') assert.equal(value?.hash, baton.transactionHash(transactions[i]), reason);
    else assert.equal(reason?.code, kindOf(i)[2], reason);
  }
  for (const [i, key] of keys.entries())
    assert.equal((await client.account(key.publicKey)).nonce, kindOf(i)[2] === 'paid' ? 1 : 0);
});

test('a browser keeps its key, with WebCrypto and without', { timeout }, async () => {
  for (const [url, webCrypto] of [
    [origin, true],
    [origin.replace('127.0.0.1', 'plain.test'), false],
  ]) {
    const tab = await open(url);
    assert.equal(await tab.evaluate(() => !!crypto.subtle), webCrypto);
    const id = await tab.evaluate(async () => (await own.baton.storedKey()).publicKey);
    await fund(id);
    await tab.reload();
    const receipt = await tab.evaluate(async (nodes) => {
      const { Client, storedKey } = await import('/baton.js');
      return new Client({ nodes }).sender(await storedKey()).tx.offer({ asset: 'gold', count: 1, price: 1 });
    }, urls());
    assert.equal(receipt.events[0].fields.from, id);
    await tab.close();
  }
});

test('only the pages of api.origins can use a node', { timeout }, async () => {
  const read = (tab) =>
    tab.evaluate(
      (url) =>
        Promise.all(
          [{}, { 'Last-Event-ID': '1' }].map((headers) =>
            fetch(`${url}/v1/status`, { headers }).then(
              (r) => r.status,
              () => 'refused',
            ),
          ),
        ),
      urls()[0],
    );
  assert.deepEqual(await read(page), [200, 200]);
  assert.deepEqual(await read(await open(origin.replace('127.0.0.1', 'localhost'))), ['refused', 'refused']);
});

test('a page sends its token', { timeout }, async (t) => {
  const token = await cluster.requireToken(cluster.nodes[0], 'submit,read');
  t.after(() => cluster.requireToken(cluster.nodes[0]));
  const pay = (options) =>
    page.evaluate(
      async ([options, file]) => {
        const { Client, keyFromFile } = await import('/baton.js');
        const client = new Client(options);
        const me = client.sender(await keyFromFile(file));
        const { height } = await me.tx.offer({ asset: 'gold', count: 1, price: 1_000_000 });
        for await (const event of client.events({ from: height })) return event.height - height;
      },
      [{ nodes: urls().slice(0, 1), ...options }, keyFile],
    );
  const keyFile = await readFile(cluster.key.file, 'utf8');
  await assert.rejects(pay({}), /requires a token/);
  assert.equal(await pay({ token }), 0);
});

test('OpenAPI', { timeout }, async () => {
  await until('the index answers', async () => (await fetch(`${urls()[0]}/v1/assets`)).ok);
  await checkOpenAPI(urls()[0], await baton.keyFromFile(await readFile(cluster.key.file, 'utf8')));
  const tab = await browser.newPage();
  const errors = [];
  tab.on('pageerror', (e) => errors.push(e));
  await tab.goto(`${urls()[0]}/docs#BuyMessage`);
  await tab.getByText('maximum price per unit, in the native asset').waitFor();
  await tab.getByText('GET /v1/app/offers').click();
  await tab.getByText('asset that is offered').waitFor();
  await tab.screenshot({ path: path.join(top, 'page-shots/api.png') });
  assert.deepEqual(errors, []);
});

test('the OpenAPI document passes a linter, and yields usable types', { timeout }, () =>
  checkOpenAPITools(urls()[0], path.join(cluster.dir, 'openapi')),
);

test('the packed package with the generated types', { timeout }, async (t) => {
  const project = path.join(cluster.dir, 'project');
  const installed = path.join(project, 'node_modules/@baton-ha/client');
  await mkdir(installed, { recursive: true });
  const [packed] = JSON.parse(
    await run('npm', ['pack', '--json', '--ignore-scripts', '--pack-destination', project], { cwd: clientDir }),
  );
  await run('tar', ['-xzf', path.join(project, packed.filename), '-C', installed, '--strip-components=1']);
  await symlink(path.join(clientDir, 'node_modules/@noble'), path.join(project, 'node_modules/@noble'));
  const genesis = path.join(cluster.dir, 'cluster/genesis.json');
  await run(shopProgram, ['client', 'typescript', '--out', path.join(project, 'shop'), '--genesis', genesis]);
  await writeFile(path.join(project, 'package.json'), '{"type":"module"}');
  await writeFile(
    path.join(project, 'tsconfig.json'),
    '{"compilerOptions":{"strict":true,"module":"nodenext","target":"es2022"}}',
  );
  await writeFile(
    path.join(project, 'main.ts'),
    `
    import { connect, generateKey } from './shop/index.js';
    const shop = connect({ nodes: ${JSON.stringify(urls())} });
    const me = shop.sender(await generateKey());
    console.log(JSON.stringify([await shop.trust(), (await shop.account(me.account)).nonce]));
    export async function onlyChecked() {
      const receipt = await me.tx.buy({ asset: 'gold', count: 1, limit: 2n });
      for (const e of receipt.events) if (e.type === 'sold') e.fields.buyer.length;
      (await shop.query.offers({ asset: 'gold' }))[0].seller.length;
      for await (const e of shop.events({ types: ['transfer'] })) e.fields.to.length + e.height;
      // @ts-expect-error: a field is missing
      me.tx.buy({ asset: 'gold', count: 1 });
      // @ts-expect-error: a field has another type
      me.dryRun.cancel({ id: 1 });
      // @ts-expect-error: there is no such message
      me.send([{ type: 'steal' }]);
      (await me.sendOnce('order', [{ type: 'buy', asset: 'gold', count: 1, limit: 2 }])).reason?.appCode;
      // @ts-expect-error: a field is missing
      me.sendOnce('order', [{ type: 'buy', asset: 'gold' }]);
      // @ts-expect-error: the query needs its parameter
      shop.query.offers();
      const { result, height } = await shop.queryWithHeight.offers({ asset: 'gold' });
      result[0].seller.length + height;
      // @ts-expect-error: a field is missing
      me.queue(1).tx.buy({ asset: 'gold', count: 1 });
      // @ts-expect-error: only a sale has a buyer
      receipt.events[0].fields.buyer;
    }`,
  );
  await typeCheck(project);
  const [pinned, nonce] = JSON.parse(await run(process.execPath, [path.join(project, 'main.js')]));
  assert.deepEqual([pinned, nonce], [trust, 0]);
  assert.match(await readFile(path.join(project, 'shop/index.ts'), 'utf8'), new RegExp(trust.genesis));
  const size = gzipSync(library).length;
  t.diagnostic(`the package has ${packed.size} bytes; a page loads ${size} bytes with gzip, the dependencies included`);
  assert.ok(size < 40_000 && packed.size < 68_000);
});

// python runs pay.py, checks that its exit status matches its outcome, and returns the outcome.
async function python(...args) {
  const script = path.join(top, 'node/client/python/pay.py');
  const { code = 0, stdout, stderr } = await promisify(execFile)(process.env.PYTHON, [script, ...args]).catch((e) => e);
  const outcome = stdout.trim() || 'unknown';
  assert.equal(code, { paid: 0, canceled: 1, conflict: 1, unknown: 3 }[outcome], stderr);
  return outcome;
}
const balancesOf = async (id) => (await new baton.Client({ nodes: urls() }).account(id)).balances;

test('Python pays each order once, although its first node loses the responses', { timeout }, async (t) => {
  const lossy = await Proxy.start(urls()[0]);
  t.after(() => lossy.close());
  lossy.answer = async ({ body }, forward) => {
    const real = await forward();
    return body ? Promise.reject(new Error('lost')) : real;
  };
  const to = (await baton.generateKey()).publicKey;
  const pay = (order, amount) => python(cluster.key.file, order, to, amount, lossy.url, ...urls().slice(1));
  assert.deepEqual(await Promise.all(['a', 'b', 'a', 'b'].map((order) => pay(order, '5'))), Array(4).fill('paid'));
  assert.deepEqual([await pay('a', '5'), await pay('a', '6')], ['paid', 'conflict']);
  assert.deepEqual([await pay('overdraft', '9'.repeat(30)), await pay('typo', '12.50')], ['canceled', 'unknown']);
  assert.deepEqual([await pay('overdraft', '5'), await pay('typo', '12')], ['canceled', 'paid']);
  assert.deepEqual(await balancesOf(to), { native: '22' });
});

test('Python reports no outcome if it can neither pay nor cancel', { timeout }, async () => {
  const file = path.join(cluster.dir, 'empty.json');
  const id = (await run(shopProgram, ['key', 'new', '--out', file])).trim();
  const pay = () => python(file, 'order', bank.account, '5', ...urls());
  assert.equal(await pay(), 'unknown');
  assert.equal(await python(`${file}.missing`, 'order', bank.account, '5', ...urls()), 'unknown');
  await fund(id);
  assert.equal(await pay(), 'paid');
});

test('a wrong scheme is reported as the cause', { timeout }, async () => {
  const nodes = urls().map((url) => url.replace('http:', 'https:'));
  await assert.rejects(new baton.Client({ nodes }).account(bank.account), /does not use TLS/);
  const args = [path.join(top, 'node/client/python/pay.py'), cluster.key.file, 'order', bank.account, '5', ...nodes];
  await assert.rejects(run(process.env.PYTHON, args), /the outcome is unknown: .*SSL/);
});

test('Python passes a silent node, and leaves its requests open', { timeout }, async (t) => {
  const [silent, slow] = await Promise.all(urls().slice(0, 2).map(Proxy.start));
  t.after(() => [silent, slow].forEach((proxy) => proxy.close()));
  // The first node responds to a payment only after the second node has also received it. The second node never
  // responds.
  let abandoned = 0;
  slow.answer = async ({ body }, forward) => {
    if (body) await until('the payment is resent', () => silent.requests.some((request) => request.body === body));
    return forward().catch((e) => {
      abandoned++;
      throw e;
    });
  };
  silent.answer = () => new Promise(() => {});
  const to = (await baton.generateKey()).publicKey;
  assert.equal(await python(cluster.key.file, 'silent', to, '5', slow.url, silent.url), 'paid');
  assert.deepEqual([abandoned, await balancesOf(to)], [0, { native: '5' }]);
});

test('the time to verify a proof in Chromium', { timeout }, async (t) => {
  for (let i = 0; i < 16; i++) {
    const ids = Array.from({ length: 64 }, (_, n) => createHash('sha256').update(`${i} ${n}`).digest('hex'));
    await bank.send(ids.map((to) => ({ type: 'transfer', to, asset: 'native', amount: '1' })));
  }
  const answer = await (await fetch(`${urls()[0]}/v1/accounts/${bank.account}?proof=1`)).json();
  for (const [name, url] of [
    ['WebCrypto', origin],
    ['@noble/ed25519', origin.replace('127.0.0.1', 'plain.test')],
  ]) {
    const ms = await (
      await open(url)
    ).evaluate(
      async ({ answer, trust }) => {
        const { Signers, accountKey, verifyProof } = await import('/internals.js');
        const times = [];
        for (let round = 0; round < 7; round++) {
          const start = performance.now();
          for (let i = 0; i < 10; i++)
            await verifyProof(accountKey(answer.public_key), answer.proof, new Signers(trust));
          times.push((performance.now() - start) / 10);
        }
        return times.sort((a, b) => a - b)[3];
      },
      { answer, trust },
    );
    t.diagnostic(
      `${name}: ${ms.toFixed(2)} ms for the signature and ${answer.proof.nodes.length} nodes, among 1000 accounts`,
    );
  }
});

test('the client learns a new processor key, and refuses the old one', { timeout }, async (t) => {
  const replay = await Proxy.start(urls()[0]);
  t.after(() => replay.close());
  const old = await (await fetch(`${urls()[0]}/v1/accounts/${bank.account}?proof=1`)).json();
  await run(shopProgram, ['key', 'rotate-processor', '--config', cluster.nodes[0].config]);
  const { height } = await fund(bank.account); // its client has known only the first key
  replay.edit('/v1/accounts/', () => old);
  const client = new baton.Client({ nodes: [replay.url, ...urls().slice(1)], trust, onInvalidResponse() {} });
  assert.equal((await client.account(bank.account)).height, height);
  assert.notEqual((await client.block(height)).signer, trust.processor);
  assert.equal((await client.block(1)).signer, trust.processor);
});
