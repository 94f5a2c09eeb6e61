// Tests that the status page never presents outdated data as current, in Chromium and against real nodes.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempDisposable } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { chromium } from 'playwright-core';
import { Cluster, findBasePort, until } from './cluster.mjs';
import { run, top } from './tools.mjs';

const baton = path.join(top, 'bin/baton');
const receiver = 'ab'.repeat(32);
const options = { timeout: 300_000 };
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ['--no-sandbox'] });
after(() => browser.close());

async function openPage(t, url) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
  page.setDefaultTimeout(60_000);
  page.on('pageerror', (e) => assert.fail(e));
  t.after(() => page.close());
  await until('the page loads', () => page.goto(url));
  return page;
}

// startCluster starts one processor, and the given number of replicas.
async function startCluster(t, replicas = 0) {
  const cluster = await Cluster.createWithReplicas(baton, 1, replicas, '1000');
  t.after(() => cluster.close());
  for (const node of [...cluster.nodes, ...cluster.replicas]) await cluster.start(node);
  await cluster.leader();
  return cluster;
}

const waitForText = (page, selector, want) =>
  until(`${selector} shows ${want}`, async () => {
    assert.match(await page.locator(selector).innerText(), want);
    return true;
  });

test('the verdict is unknown while the node is frozen or dead', options, async (t) => {
  const cluster = await startCluster(t);
  const [node] = cluster.nodes;
  const page = await openPage(t, node.url);
  const expectOK = async () => {
    await waitForText(page, '#verdict-text', /^OK/);
    await until('the title names the leader', async () => (await page.title()).startsWith('OK · node1 leads'));
  };
  const expectUnknown = async () => {
    await waitForText(page, '#verdict-text', /^UNKNOWN: no connection to node1 since \d\d:\d\d:\d\d$/);
    assert.equal(await page.title(), 'UNKNOWN · conference · baton');
    assert.equal(await page.locator('#leader').innerText(), 'Unknown');
    assert.equal(await page.locator('#quorum').innerText(), '–');
  };
  await waitForText(page, '#verdict-text', /^OK/);

  const { pid } = await cluster.status(node);
  node.process.kill('SIGSTOP'); // or the supervisor would replace the frozen worker
  process.kill(pid, 'SIGSTOP');
  try {
    await expectUnknown();
  } finally {
    process.kill(pid, 'SIGCONT');
    node.process.kill('SIGCONT');
  }
  await expectOK();

  await cluster.kill(node);
  await expectUnknown();
  await page.locator('#query').fill('1');
  await page.keyboard.press('Enter');
  await waitForText(page, '#found-title', /^Unavailable$/);
});

test('the data of a deleted chain disappears', options, async (t) => {
  const state = await mkdtempDisposable(path.join(tmpdir(), 'baton-page-'));
  const env = { ...process.env, XDG_STATE_HOME: state.path };
  const port = await findBasePort(1);
  const url = `http://127.0.0.1:${port + 2}`;
  let stop;
  const start = async () => {
    const dev = spawn(baton, ['dev', '--base-port', String(port)], { env, stdio: 'ignore' });
    const closed = once(dev, 'close');
    stop = () => {
      dev.kill('SIGINT');
      return closed;
    };
    await until('dev is ready', () => run(baton, ['status'], { env }));
  };
  t.after(async () => {
    await stop();
    await state.remove();
  });
  const pay = (amount, asset = 'native') => {
    const message = JSON.stringify({ type: 'transfer', to: receiver, asset, amount });
    return run(baton, ['tx', 'send', '--key', 'alice', '--message', message], { env });
  };

  await start();
  let page;
  // The page must notice the new chain whether that is shorter or longer than the deleted chain.
  for (const [oldAmounts, newAmounts] of [[['701', '702', '703'], ['1']], [['704'], ['2', '3', '4']]]) {
    for (const amount of oldAmounts) await pay(amount);
    await page?.close();
    page = await openPage(t, `${url}/#account/${receiver}`);
    await waitForText(page, '#link-text', /^Live$/);
    await assert.rejects(pay('1', 'missing'), /unknown asset/);
    await waitForText(page, '#rejected', /missing/);
    await waitForText(page, '#txs', /70\d native/);
    await waitForText(page, '#found-body', /Balance, native\s+\d{3,}/);

    await page.route('**/v1/events*', (route) => route.abort());
    await stop();
    await start();
    for (const amount of newAmounts) await pay(amount);
    await page.unroute('**/v1/events*');
    await waitForText(page, '#txs', new RegExp(`\\s${newAmounts.at(-1)} native`));
    await waitForText(page, '#found-body', /Balance, native\s+\d$/m);
    await waitForText(page, '#rejected', /^\s*none\s*$/);
    assert.doesNotMatch(await page.locator('#txs').innerText(), /70\d native/);
  }
});

test("a replica's page stays connected while the processors are down", options, async (t) => {
  const cluster = await startCluster(t, 1);
  const page = await openPage(t, cluster.replicas[0].url);
  await waitForText(page, '#verdict-text', /^OK/);

  await cluster.kill(cluster.nodes[0]);
  await waitForText(page, '#verdict-text', /^CUT OFF/);
  let reconnections = 0;
  page.on('request', (request) => (reconnections += request.url().includes('/v1/events')));
  await waitForText(page, '#gap-note', /^without a leader now$/);
  await waitForText(page, '#gap', /^\d\d+ s$/); // more than twice the page's idle timeout
  assert.equal(reconnections, 0);
  assert.match(await page.title(), /^CUT OFF/);

  await cluster.start(cluster.nodes[0]);
  await waitForText(page, '#verdict-text', /^OK/);
  await waitForText(page, '#gap-note', /ago$/);
});

test('a revoked token leaves only the form', options, async (t) => {
  const cluster = await startCluster(t);
  const [node] = cluster.nodes;
  const token = await cluster.requireToken(node, 'read,monitor');
  const page = await openPage(t, node.url);
  await page.locator('#token').fill(token);
  await page.keyboard.press('Enter');
  await waitForText(page, '#verdict-text', /^OK/);

  await t.test("the footer's links use the token", async () => {
    await page.getByRole('link', { name: 'metrics' }).click();
    await waitForText(page, 'body', /baton_health/);
    await page.goto(`${node.url}/docs`);
    await page.getByRole('heading', { name: 'Paths' }).waitFor();
    const link = page.getByRole('link', { name: '/v1/openapi.json' });
    const [download] = await Promise.all([page.waitForEvent('download'), link.click()]);
    assert.equal(await download.failure(), null);
  });

  await page.goto(node.url);
  await waitForText(page, '#verdict-text', /^OK/);
  await cluster.requireToken(node, 'read,monitor');
  await waitForText(page, '#link-text', /^Needs a token$/);
  assert.ok(await page.locator('#token').isVisible());
  assert.doesNotMatch(await page.locator('body').innerText(), /OK|node1 leads|Retrying/);
  assert.match(await page.title(), /^UNKNOWN/);
});
