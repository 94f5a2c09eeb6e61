// Tests the TypeScript client with an Ethereum wallet, in a page that is served from a different origin than the nodes.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import path from 'node:path';
import { test } from 'node:test';
import { chromium } from 'playwright-core';
import { until } from './cluster.mjs';
import { bundle, clientDir, top } from './tools.mjs';
import { newWallet } from './wallet.mjs';

// servePage serves an empty page and the client library, and returns their origin.
async function servePage(t) {
  const library = await bundle(path.join(clientDir, 'dist/index.js'));
  const server = createServer(({ url }, response) => {
    const [type, body] =
      url === '/baton.js' ? ['text/javascript', library] : ['text/html', '<!doctype html><title>test</title>'];
    response.writeHead(200, { 'Content-Type': type }).end(body);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

// startChains starts an Ethereum chain and a cluster with a bridge to it, and returns their description.
async function startChains(t, origin) {
  const args = [path.join(top, 'bin/baton'), origin];
  const child = spawn(path.join(top, 'bin/wallettest'), args, { stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = once(child, 'exit');
  t.after(() => child.kill('SIGINT') && ended);
  let printed = '';
  child.stdout.on('data', (text) => (printed += text));
  const chains = await until('the chains have started', () => JSON.parse(printed));
  for (const url of chains.nodes) await until(`${url} is ready`, async () => (await fetch(`${url}/readyz`)).ok);
  return chains;
}

test('a wallet deposits, pays and withdraws, and the status page shows it', { timeout: 180_000 }, async (t) => {
  const origin = await servePage(t);
  const { dir, nodes, bridge: config, rpc, key } = await startChains(t, origin);
  const wallet = newWallet(rpc, key.private_key);

  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ['--no-sandbox'] });
  t.after(() => browser.close());
  const context = await browser.newContext({ viewport: { width: 900, height: 900 } });
  context.setDefaultTimeout(60_000);
  const errors = [];
  context.on('weberror', (e) => errors.push(e.error()));
  const tab = await context.newPage();
  await tab.exposeFunction('askWallet', (call) => wallet.request(call));
  await tab.addInitScript('window.ethereum = { request: (call) => askWallet(call) }');
  await tab.goto(origin);
  await tab.evaluate(
    async ({ nodes, config }) => {
      const { accountOf, Bridge, Client, walletSigner } = await import('/baton.js');
      const client = new Client({ nodes, trust: await new Client({ nodes }).trust() });
      const bridge = new Bridge(client, await walletSigner(window.ethereum), config, { pollMs: 300 });
      const asset = 'ETH';
      async function last(steps) {
        let step;
        for await (step of steps);
        return step;
      }
      window.user = {
        balance: async () => (await client.account(bridge.sender.account)).balances[asset] ?? '0', // with a proof
        deposit: async (amount) => last(bridge.followDeposit(await bridge.deposit({ asset, amount }))),
        pay: (to, amount) => bridge.sender.tx.transfer({ to: accountOf(to), asset, amount }),
        withdraw: async (amount) => last(bridge.followWithdrawal(await bridge.withdraw({ asset, amount }))),
      };
    },
    { nodes, config },
  );
  const user = (action, ...args) => tab.evaluate(([action, args]) => window.user[action](...args), [action, args]);
  const hasBalance = (wei) => until(`the account has ${wei} wei`, async () => (await user('balance')) === wei);

  await hasBalance('0');
  assert.equal((await user('deposit', '1000')).state, 'credited');
  await hasBalance('1000');
  await assert.rejects(user('pay', '0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee', '300'), /invalid checksum/);
  const payee = '0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed';
  await user('pay', payee, '300');
  await hasBalance('700');
  const held = async () => BigInt(await wallet.request({ method: 'eth_getBalance', params: [wallet.address] }));
  const before = await held();
  const withdrawal = await user('withdraw', '400');
  assert.equal(withdrawal.state, 'paid');
  assert.match(withdrawal.external_tx, /^0x[0-9a-f]{64}$/);
  await hasBalance('300');
  assert.equal((await held()) - before, 400n);

  const listener = JSON.parse(await readFile(path.join(dir, 'listener1/config.json'), 'utf8'));
  await tab.goto(`http://${listener.api.listen}/`);
  await tab.getByText('600 in accounts').waitFor();
  await tab.getByPlaceholder('number', { exact: true }).fill('1');
  await tab.getByRole('button', { name: 'Follow' }).click();
  await tab.getByText('paid in external block').waitFor();
  await tab.screenshot({ path: path.join(top, 'page-shots/bridge.png'), fullPage: true });
  await tab.locator('#query').fill(payee);
  await tab.keyboard.press('Enter');
  await tab.locator('#found .amount').getByText('300').waitFor();
  assert.deepEqual(errors, []);
});
