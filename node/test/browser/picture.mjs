// Writes node/docs/failover.png, a screenshot of the status page of a real cluster under load, taken a few seconds
// after the leader was killed with SIGKILL.
import assert from 'node:assert/strict';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';
import { Cluster } from './cluster.mjs';

const top = path.resolve(path.dirname(fileURLToPath(import.meta.url)), '../../..');
const viewport = { width: 1100, height: 1200 }; // the wide layout, with text that stays legible in a README

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ['--no-sandbox'] });
const cluster = await Cluster.create(path.join(top, 'bin/baton'), 3, '1000000');
try {
  const page = await browser.newPage({ viewport, deviceScaleFactor: 1.5 });
  for (const node of cluster.nodes) await cluster.start(node);
  const here = cluster.nodes[2];
  await cluster.otherLeader(here);
  await page.goto(here.url);

  const pay = async (seconds) => {
    for (const end = Date.now() + 1000 * seconds; Date.now() < end; ) {
      await Promise.all([cluster.transfer(here, 'ab'.repeat(32), 1), sleep(200)]);
    }
  };
  await pay(45); // the two periods together fill the minute that the page shows
  const old = cluster.node(await cluster.otherLeader(here));
  // If either process outlived the other, it would inform the cluster.
  const { pid } = await cluster.status(old);
  old.process.kill('SIGSTOP');
  process.kill(pid, 'SIGKILL');
  await cluster.kill(old);
  await pay(15);
  await page.getByLabel('1 min', { exact: true }).check();
  await page.getByText('60 s ago').waitFor();

  assert.equal(await page.locator('.member[data-kind=dead] h3').textContent(), old.id);
  const before = page.locator('#changes tr').nth(1);
  assert.equal(await before.locator('td').nth(1).textContent(), old.id, 'a further election: the machine is too busy');
  const y = (await page.locator('.hero').boundingBox()).y - 20;
  const height = (await page.locator('.changes').boundingBox()).y - y;
  const { width } = await page.locator('body').boundingBox();
  await page.screenshot({ path: path.join(top, 'node/docs/failover.png'), clip: { x: 0, y, width, height } });
} finally {
  await browser.close();
  await cluster.close();
}
