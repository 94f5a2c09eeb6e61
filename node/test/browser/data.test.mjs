// Tests the status page's data view in Chromium, against a real node of the example.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import axe from 'axe-core';
import { chromium } from 'playwright-core';
import { Client, keyFromFile } from '../../client/typescript/dist/index.js';
import { Cluster, until } from './cluster.mjs';
import { shopProgram, top } from './tools.mjs';

const hostile = '<img src=x onerror="hacked=1">"value":},\u202e';

test('the data view', { timeout: 180_000 }, async (t) => {
  const cluster = await Cluster.create(shopProgram, 1, '1000', '1000:gold');
  t.after(() => cluster.close());
  const [node] = cluster.nodes;
  await cluster.start(node);
  await cluster.leader();
  const key = await keyFromFile(await readFile(cluster.key.file, 'utf8'));
  const me = new Client({ nodes: [node.url], witnesses: 1 }).sender(key);
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ['--no-sandbox'] });
  t.after(() => browser.close());
  const page = await browser.newPage();
  const errors = [];
  page.on('pageerror', (e) => errors.push(e));

  const panel = page.locator('#data');
  const column = (n) => panel.locator(n === 1 ? 'td:first-child' : 'td:last-child > span').allTextContents();
  const status = (text) => panel.getByRole('status').filter({ hasText: text }).waitFor();
  const click = (name) => panel.getByRole('button', { name }).click();
  const lookUp = async (text, want) => {
    await panel.getByLabel('Key').fill(text);
    await page.keyboard.press('Enter');
    await status(want);
  };
  const shot = (name) => page.screenshot({ path: path.join(top, 'page-shots', `${name}.png`), fullPage: true });

  await t.test('lists the maps, and shows new entries without a reload', async () => {
    await page.goto(node.url);
    await page.getByRole('link', { name: 'Data' }).click();
    await status('No entries.');
    assert.deepEqual(await panel.getByLabel('Map').locator('option').allTextContents(), ['settings', 'ids', 'lots']);
    await me.send(Array(21).fill({ type: 'offer', asset: 'gold', count: 1, price: 18446744073709551615n }));
    await status('Page 1');
    assert.match((await column(2))[0], /"price":18446744073709551615}$/);
    await shot('data');
  });

  await t.test('pages forward and back', async () => {
    await click('Next');
    await status('Page 2');
    assert.deepEqual(await column(1), ['"000000000021"']);
    assert.ok(await panel.getByRole('button', { name: 'Next' }).isDisabled());
    await page.reload();
    await status('Page 2');
    await click('Previous');
    await status('Page 1');
    assert.equal((await column(1)).length, 20);
  });

  await t.test('looks up a key', async () => {
    await lookUp('000000000007', 'Clear the key');
    assert.deepEqual(await column(1), ['"000000000007"']);
    await lookUp('7', 'No entry has the key "7".');
    await lookUp('[1,2]', 'key type (string)');
    assert.deepEqual(await column(1), []);
    await panel.getByLabel('Key').fill('');
    await status('Page 1');
  });

  await t.test('filters by range and by index', async () => {
    const expectLots = (...ids) =>
      until(`the lots ${ids} are shown`, async () => `${(await column(1)).map((key) => +JSON.parse(key))}` === `${ids}`);
    await me.send([7, 5, 6].map((price) => ({ type: 'offer', asset: 'gold', count: 1, price })));
    await panel.getByLabel('From').fill('000000000022');
    await click('Filter');
    await expectLots(22, 23, 24);
    await panel.getByLabel('Index').selectOption('price');
    await panel.getByLabel('Prefix').fill('gold');
    await panel.getByLabel('To').fill('7');
    await click('Filter');
    await expectLots(23, 24, 22);
    await shot('data-filter');
    await panel.getByLabel('To').fill('');
    await panel.getByLabel('Reverse').check();
    await until('the page is full', async () => (await column(1)).length === 20);
    await click('Next');
    await expectLots(1, 22, 24, 23);
    await page.reload();
    await expectLots(1, 22, 24, 23);
    assert.equal(await panel.getByLabel('Index').inputValue(), 'price');
  });

  await t.test('a focused link keeps its target when a block arrives', async () => {
    const link = page.locator('#txs a').first();
    const before = await link.getAttribute('href');
    await link.focus();
    await me.send([{ type: 'offer', asset: 'gold', count: 1, price: 8 }]);
    await page.locator('#txs.paused').waitFor();
    assert.equal(await link.getAttribute('href'), before);
    await link.blur();
    await until('the list resumes', async () => (await link.getAttribute('href')) !== before);
  });

  await t.test('finds a block by its hash, and lists all its transactions', async () => {
    const block = await (await fetch(`${node.url}/v1/blocks/1`)).json();
    const transactions = Array(51).fill(block.transactions[0]);
    await page.route('**/v1/blocks/1', (route) => route.fulfill({ json: { ...block, transactions } }));
    await page.goto(`${node.url}/#find/${block.hash}`);
    await page.getByRole('button', { name: 'More (1 left)' }).click();
    assert.equal(await page.locator('.contents li').count(), 51);
    await page.goto(`${node.url}/#find/${'cd'.repeat(32)}`);
    await page.getByRole('heading', { name: 'Nothing found' }).waitFor();
    await page.getByRole('link', { name: 'Close' }).click();
  });

  await t.test('shows any script and emoji, and keeps a value expanded while the entries change', async () => {
    const family = '👨\u200d👩\u200d👧';
    const entries = [
      { key: 'hebrew', value: { a: 'שלום', שם: '12', ת: '34' } },
      { key: 'joiners', value: [family, 'می\u200cخواهم', 'al\u200dice'] },
      { key: 'long', value: family.repeat(100) },
    ];
    await page.route('**/v1/maps/settings*', (route) => route.fulfill({ json: { entries, height: 1 } }));
    await panel.getByLabel('Map').selectOption('settings');
    await until('the entries are shown', async () => (await column(1)).length === 3);
    const [, joiners, long] = await column(2);
    assert.equal(joiners, `["${family}", "می\u200cخواهم", "al\\u200dice"]`);
    assert.match(long, new RegExp(`^"(${family})+…$`));
    const positions = await panel.locator('tbody tr:first-child bdi').evaluateAll((strings) =>
      strings.map((s) => s.getBoundingClientRect().left));
    assert.equal(positions.length, 6);
    assert.deepEqual(positions, positions.toSorted((a, b) => a - b));
    await shot('data-scripts');

    await click('Show all');
    entries.unshift({ key: 'added', value: 1 });
    await me.send([{ type: 'offer', asset: 'gold', count: 1, price: 9 }]);
    await until('the new entry is shown', async () => (await column(1)).length === 4);
    assert.equal(await page.locator(':focus').textContent(), 'Show less');
    assert.equal(JSON.parse((await column(2))[3]), family.repeat(100));
  });

  await t.test('shows keys and values as text', async () => {
    // The example stores no free text, so the response is made up.
    const [key, value] = [[me.account, hostile], { key: [hostile.repeat(20)] }];
    await page.route('**/v1/maps/ids*', (route) => {
      const wanted = new URL(route.request().url()).searchParams.get('key');
      const present = wanted !== null && isDeepStrictEqual(JSON.parse(wanted), key);
      const response = wanted === null ? { entries: [{ key, value }] } : { key, present, value };
      return route.fulfill({ json: { ...response, height: 1 } });
    });
    await panel.getByLabel('Map').selectOption('ids');
    await until('the entry is shown', async () => (await column(1)).length === 1);
    const [shown] = await column(1);
    assert.deepEqual(JSON.parse(shown), key);
    assert.ok(!shown.includes('\u202e'));
    await click('Show all');
    assert.deepEqual(JSON.parse((await column(2))[0]), value);
    await lookUp(shown, 'Clear the key');
    assert.equal(await panel.locator('img').count(), 0);
    assert.equal(await page.evaluate(() => window.hacked), undefined);
  });

  await t.test('is accessible and fits a phone', async () => {
    await page.setViewportSize({ width: 360, height: 780 });
    await page.evaluate(axe.source);
    for (const colorScheme of ['light', 'dark']) {
      await page.emulateMedia({ colorScheme });
      assert.deepEqual((await page.evaluate(() => window.axe.run('#data, header'))).violations, []);
    }
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    await shot('data-phone');
  });

  await t.test('requires the token', async () => {
    const token = await cluster.requireToken(node, 'read,monitor');
    await page.reload();
    await page.locator('#token').fill(token);
    assert.ok(await panel.isHidden());
    await page.keyboard.press('Enter');
    await status('Clear the key');
  });
  assert.deepEqual(errors, []);
});
