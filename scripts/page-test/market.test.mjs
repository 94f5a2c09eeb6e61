// Tests the page of the example's market as a new member uses it: `make market`, two tabs, and the printed kill command.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { chromium } from 'playwright-core';
import { until } from './cluster.mjs';
import { marketDir, marketPage, shopProgram, top } from './market-page.mjs';

test('the committed page is built from its source', async () => {
  const committed = await readFile(path.join(marketDir, 'static/market.js'), 'utf8');
  assert.ok(committed === (await marketPage()), 'run make market-page');
});

test('two people trade while the leader is killed', { timeout: 180_000 }, async (t) => {
  const market = spawn(shopProgram, { stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = once(market, 'exit');
  t.after(() => market.kill('SIGINT') && ended);
  let printed = '';
  market.stdout.on('data', (text) => (printed += text));
  const leaders = () => [...printed.matchAll(/kill -9 ([1-9]\d*)\n/g)].map((m) => Number(m[1]));
  await until('a node leads', () => leaders().length > 0);

  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ['--no-sandbox'] });
  t.after(() => browser.close());
  const context = await browser.newContext({ viewport: { width: 640, height: 560 } });
  context.setDefaultTimeout(60_000);
  const errors = [];
  context.on('weberror', (e) => errors.push(e.error()));
  const [ann, bob] = await Promise.all(
    printed.match(/http:\S+as=\w+/g).map(async (url) => {
      const tab = await context.newPage();
      await tab.goto(url);
      await tab.getByText('You have 1000 coins and 50 gold').waitFor();
      return tab;
    }),
  );

  await ann.getByRole('button', { name: 'Offer' }).click();
  const buy = await bob.getByRole('button', { name: 'Buy 1' }).elementHandle(); // the same button after each sale
  await buy.click();
  await ann.getByText('You have 1020 coins and 45 gold').waitFor();
  await bob.getByText('You have 980 coins and 51 gold').waitFor();
  assert.equal(await bob.locator('#offers td').nth(1).textContent(), '4');
  process.kill(leaders().at(-1), 'SIGKILL');
  await buy.click();
  await ann.getByText('You have 1040 coins and 45 gold').waitFor();
  await bob.getByText('You have 960 coins and 52 gold').waitFor();
  await bob.screenshot({ path: path.join(top, 'page-shots/market.png') });
  await ann.getByRole('button', { name: 'Take back' }).click();
  await bob.getByRole('button', { name: 'Buy 1' }).waitFor({ state: 'detached' });
  for (const tab of [ann, bob]) assert.equal(await tab.locator('#log li').count(), 2); // two sales, and no false alarm
  await until('the new leader is printed', () => leaders().length > 1);
  assert.deepEqual(errors, []);
});
