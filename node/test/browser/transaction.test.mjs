// Tests the status page's transaction and block views in Chromium, against a real node of the example.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import axe from 'axe-core';
import { chromium } from 'playwright-core';
import { Client, generateKey, keyFromFile } from '../../client/typescript/dist/index.js';
import { Cluster } from './cluster.mjs';
import { shopProgram, top } from './tools.mjs';

const hostile = '<img src=x onerror="hacked=1">\u202e';
const price = 2n ** 53n + 1n; // JSON.parse would round it

test('the transaction and block views', { timeout: 180_000 }, async (t) => {
  const cluster = await Cluster.create(shopProgram, 1, `${4n * price}`, '1000:gold');
  t.after(() => cluster.close());
  const [node] = cluster.nodes;
  await cluster.start(node);
  await cluster.leader();
  const client = new Client({ nodes: [node.url], witnesses: 1 });
  const seller = client.sender(await keyFromFile(await readFile(cluster.key.file, 'utf8')));
  const buyer = client.sender(await generateKey());
  const offer = await seller.send([
    { type: 'transfer', to: buyer.account, asset: 'native', amount: `${2n * price}` },
    { type: 'offer', asset: 'gold', count: 1, price },
  ]);
  const purchase = await buyer.send([{ type: 'buy', asset: 'gold', count: 1, limit: price }]);

  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ['--no-sandbox'] });
  t.after(() => browser.close());
  const page = await browser.newPage();
  const errors = [];
  page.on('pageerror', (e) => errors.push(e));
  const panel = page.locator('#found');
  const title = (name) => panel.getByRole('heading', { name, exact: true }).waitFor();
  const open = async (fragment, name) => {
    await page.goto('about:blank');
    await page.goto(`${node.url}/#${fragment}`);
    await title(name);
  };
  const shot = (name) => panel.screenshot({ path: path.join(top, 'page-shots', `${name}.png`) });

  await t.test('a block says what each transaction does', async () => {
    await open(`block/${offer.height}`, `Block ${offer.height}`);
    assert.equal(
      await panel.locator('li > span').textContent(),
      `2 messages: ${2n * price} native → ${buyer.account.slice(0, 10)}…; offer asset="gold" count=1 price=${price}`,
    );
    await shot('block');
  });

  await t.test('a transaction shows its events, with exact numbers and links to accounts', async () => {
    await open(`tx/${purchase.hash}`, 'Transaction');
    assert.deepEqual(await panel.locator('li b').allTextContents(), purchase.events.map((e) => e.type));
    assert.match(await panel.locator('li').last().textContent(), new RegExp(`^sold.*price${price}`));
    assert.match(await panel.locator('pre').textContent(), new RegExp(`"limit": ${price}`));
    await shot('transaction');
    await panel.locator('li').last().getByRole('link', { name: buyer.account }).click();
    await title('Account');
  });

  await t.test('a transaction may have no events', async () => {
    await page.route('**/v1/transactions/*', (route) => route.fulfill({ json: { height: offer.height, index: 0 } }));
    await open(`tx/${offer.hash}`, 'Transaction');
    assert.match(await panel.textContent(), /EventsNone/);
  });

  await t.test('events are shown as text', async () => {
    // The example emits no free text, so the event is made up.
    const fields = { [hostile]: hostile.repeat(20), nested: { toString: hostile }, none: null, to: buyer.account };
    await page.route('**/v1/transactions/*', (route) =>
      route.fulfill({ json: { height: purchase.height, index: 0, events: [{ type: hostile, fields }] } }),
    );
    await open(`tx/${purchase.hash}`, 'Transaction');
    assert.deepEqual(JSON.parse(await panel.locator('li dd').nth(1).textContent()), fields.nested);
    assert.ok(!(await panel.textContent()).includes('\u202e'));
    assert.equal(await panel.locator('img').count(), 0);
    assert.equal(await page.evaluate(() => window.hacked), undefined);
  });

  await t.test('events are accessible and fit a phone', async () => {
    await page.setViewportSize({ width: 360, height: 780 });
    await page.evaluate(axe.source);
    assert.deepEqual((await page.evaluate(() => window.axe.run('#found'))).violations, []);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    await shot('transaction-phone');
  });
  assert.deepEqual(errors, []);
});
