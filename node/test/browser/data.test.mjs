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
  const column = (n) => panel.locator(`td:nth-child(${n})`).allTextContents();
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
    await status('Page 1');
  });
  assert.deepEqual(errors, []);
});
