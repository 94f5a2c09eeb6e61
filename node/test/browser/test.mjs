// Tests the status page of a real three-node cluster in Chromium. It checks what the page shows during normal
// operation, after the leader is killed and after a lost connection. It also checks a small screen, dark mode, keyboard
// navigation, and that HTML in transactions is displayed as text. Screenshots are written to page-shots/.
import assert from 'node:assert/strict';
import { mkdir } from 'node:fs/promises';
import { createServer, request } from 'node:http';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import axe from 'axe-core';
import { chromium } from 'playwright-core';
import { Cluster, until } from './cluster.mjs';

const top = path.resolve(path.dirname(fileURLToPath(import.meta.url)), '../../..');
const shots = path.join(top, 'page-shots');
const maliciousText = '<img src=x onerror="hacked=1"><script>hacked=1</script>\u202e'; // at most 64 bytes, the limit for the name of an asset
const receiver = 'ab'.repeat(32);
const timeoutMs = 60_000;

const browserErrors = []; // errors and warnings in the browser's console
let expected = []; // patterns of errors that a step causes on purpose
let passed = 0;

async function step(name, body) {
  const start = performance.now();
  try {
    await body();
  } catch (e) {
    e.message = `${name}: ${e.message}`;
    throw e;
  }
  passed++;
  console.log(`ok ${passed} ${name} (${Math.round(performance.now() - start)} ms)`);
}

// observe runs in the page before the page's own scripts. It records Content Security Policy violations and layout
// shifts.
function observe() {
  // As defined for Cumulative Layout Shift, shifts are added up in windows of at most five seconds. A window ends after
  // a second without a shift.
  window.seen = { violations: [], shift: 0, shifted: [], userInput: [] };
  const now = { sum: 0, first: -Infinity, last: -Infinity, sources: [] };
  document.addEventListener('securitypolicyviolation', (e) => window.seen.violations.push(`${e.violatedDirective} ${e.blockedURI}`));
  // Long advice pushes the sections below it down on purpose. Once that has happened, count only shifts within sections.
  let adviceHasGrown = false;
  addEventListener('DOMContentLoaded', () => {
    const heights = () => ['verdict', 'members'].map((id) => document.getElementById(id)?.offsetHeight).join();
    const changes = new MutationObserver(() => {
      adviceHasGrown ||= document.querySelector('#verdict-next:not(:empty), #verdict-notes li, .health.ill') && heights() !== initial;
    });
    const initial = heights();
    for (const node of document.querySelectorAll('#verdict, #members')) changes.observe(node, { childList: true, subtree: true });
  });
  new PerformanceObserver((list) => {
    for (const entry of list.getEntries()) {
      if (adviceHasGrown && entry.sources.some((s) => s.node?.matches?.('section, .columns'))) continue;
      if (entry.hadRecentInput || window.seen.userInput.some(([from, to]) => from <= entry.startTime && entry.startTime <= to)) continue;
      if (entry.startTime - now.last > 1000 || entry.startTime - now.first > 5000) Object.assign(now, { sum: 0, first: entry.startTime, sources: [] });
      now.last = entry.startTime;
      now.sum += entry.value;
      now.sources.push(...entry.sources.map((s) => s.node?.id || s.node?.className || s.node?.nodeName));
      if (now.sum > window.seen.shift) Object.assign(window.seen, { shift: now.sum, shifted: now.sources });
    }
  }).observe({ type: 'layout-shift', buffered: true });
}

function collectErrors(page) {
  page.on('console', (m) => {
    if (m.type() !== 'error' && m.type() !== 'warning') return;
    const text = `${m.text()} ${m.location().url}`;
    if (!expected.some((e) => e.test(text))) browserErrors.push(text);
  });
  page.on('pageerror', (e) => browserErrors.push(String(e)));
}

const text = (page, id) => page.evaluate((i) => document.getElementById(i).textContent.trim(), id);
const rows = (page, id) => page.evaluate((i) => [...document.querySelectorAll(`#${i} tr:not(.empty)`)]
  .map((row) => [...row.children].map((cell) => cell.textContent.trim())), id);
const waitForText = (page, id, want) => until(`#${id} shows ${want}`, async () => {
  const is = await text(page, id);
  if (want instanceof RegExp ? want.test(is) : is === want) return true;
  throw new Error(`the text is ${JSON.stringify(is)}`);
}, timeoutMs);

// userInput performs a user action, and ignores layout shifts while it runs. The browser itself ignores shifts only for
// the first half second, which is too short on a busy machine.
async function userInput(page, body) {
  const i = await page.evaluate(() => window.seen.userInput.push([performance.now(), Infinity]) - 1);
  const result = await body();
  await page.evaluate((i) => new Promise((done) => {
    requestAnimationFrame(() => requestAnimationFrame(() => {
      window.seen.userInput[i][1] = performance.now();
      done();
    }));
  }), i);
  return result;
}

const search = (page, what, title) => userInput(page, async () => {
  await page.locator('#query').fill(what);
  await page.keyboard.press('Enter');
  await until(`${what} is found`, async () => await page.locator('#found').isVisible() && (await text(page, 'found-title')) === title, timeoutMs);
  return text(page, 'found-body');
});

const closeFound = (page) => userInput(page, () => page.locator('#found-close').click());
const resize = (page, width, height) => userInput(page, () => page.setViewportSize({ width, height }));

async function checkPage(page, name) {
  const seen = await page.evaluate(() => window.seen);
  assert.deepEqual(seen.violations, [], `${name}: the page violated the content policy`);
  assert.ok(seen.shift < 0.02, `${name}: the layout shifted by ${seen.shift}: ${seen.shifted}`);
  assert.deepEqual(browserErrors, [], `${name}: the browser reported errors`);
  assert.equal(await page.evaluate(() => window.hacked), undefined, 'a script in a payload was executed');
}

// checkAccessibility runs axe, which also checks the contrast.
async function checkAccessibility(page, name) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => window.axe.run(document, {
    runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice'],
  }));
  assert.deepEqual(violations.map((v) => `${v.id}: ${v.nodes.map((n) => n.target.join(' ')).join(', ')}: ${v.nodes[0].failureSummary}`), [], name);
}

// waitForColours waits until the elements that match selector have the colours of these CSS variables, in any order.
const waitForColours = (page, selector, ...want) => until(`${selector} has the colours ${want}`, async () => {
  const got = await page.locator(selector).evaluateAll((nodes) => nodes.map((node) => {
    const style = getComputedStyle(node);
    const hex = style.color.match(/\d+/g).map((n) => Number(n).toString(16).padStart(2, '0')).join('');
    return ['ink', 'accent', 'past', 'warn', 'ill'].find((name) => style.getPropertyValue(`--${name}`) === `#${hex}`);
  }));
  assert.deepEqual(got.sort(), want.sort());
  return true;
}, timeoutMs);

const shot = (page, name, fullPage = true) => page.screenshot({ path: path.join(shots, `${name}.png`), fullPage });

// servePrefix starts a proxy that serves a node only under /baton/. change may modify each chunk of a response.
async function servePrefix(node, change) {
  const server = createServer((from, to) => {
    if (!from.url.startsWith('/baton/')) return to.writeHead(404).end();
    const forwarded = request(node.url + from.url.slice('/baton'.length), (answer) => {
      to.writeHead(answer.statusCode, answer.headers);
      answer.setEncoding('utf8').on('data', (piece) => to.write(change(piece))).on('end', () => to.end());
    });
    to.on('close', () => forwarded.destroy());
    return forwarded.on('error', () => to.destroy()).end();
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  return server.unref();
}

// addDemoted adds two unresponsive non-voters to the cluster events in a chunk of a stream.
const addDemoted = (piece) => piece.replaceAll(/^data: (.*"verdict".*)$/gm, (_, json) => {
  const event = JSON.parse(json);
  for (const id of ['node4', 'node5']) event.members.push({ ...event.members[0], id, voter: false, alive: false });
  return `data: ${JSON.stringify(event)}`;
});

async function main() {
  await mkdir(shots, { recursive: true });
  const cluster = await Cluster.create(path.join(top, 'bin', 'baton'), 3, 1_000_000);
  let browser;
  try {
    for (const node of [...cluster.nodes, cluster.indexer]) await cluster.start(node);
    const first = await cluster.leader();
    const here = cluster.nodes.find((n) => n.id !== first);
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM || '/usr/bin/chromium', args: ['--no-sandbox', '--disable-dev-shm-usage'] });
    const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, colorScheme: 'light' });
    await context.addInitScript(observe);
    const page = await context.newPage();
    collectErrors(page);
    let receipt;

    await step('the page shows the leader and the state of all nodes', async () => {
      await page.goto(`${here.url}/`);
      const leader = await cluster.leader();
      await waitForText(page, 'leader', leader);
      await waitForText(page, 'link-text', 'Live');
      await waitForText(page, 'lease-left', /^\d+ of \d+ ms left$/);
      await waitForText(page, 'quorum', '3 of 3');
      assert.deepEqual(await page.locator('.member h3').allTextContents(), ['node1', 'node2', 'node3']);
      assert.equal(await page.locator('.member[data-kind=leader]').count(), 1);
      assert.equal(await text(page, 'chain'), 'conference · 1');
      await waitForColours(page, '#quorum', 'ink');
      await waitForColours(page, '.member progress', 'accent', 'past', 'past');
      await waitForText(page, 'members', /(Address127\.0\.0\.1:\d+Version[^–]+?Free disk[\d\s.]+ [MGT]iB.*){3}/);
    });

    await step('the page works below a prefix, and counts machines that have lost their votes', async () => {
      const proxy = await servePrefix(here, (piece) => (piece.includes('event: cluster') ? addDemoted(piece) : piece));
      const below = await context.newPage();
      collectErrors(below);
      await below.goto(`http://127.0.0.1:${proxy.address().port}/baton/`);
      await waitForText(below, 'link-text', 'Live');
      await waitForText(below, 'quorum', '3 of 5');
      await waitForText(below, 'quorum-note', '3 of 3 voters, 2 needed');
      await waitForColours(below, '#quorum', 'warn');
      await below.getByRole('link', { name: 'API', exact: true }).click();
      await below.getByText('/v1/transactions').first().waitFor();
      assert.deepEqual(browserErrors, []);
      await below.close();
      proxy.close();
    });

    await step('new blocks and transactions appear without a reload', async () => {
      for (let i = 1; i <= 9; i++) receipt = await cluster.transfer(cluster.nodes[i % 3], receiver, i);
      await waitForText(page, 'height', String(receipt.height));
      await until('the newest block and transaction are in the first rows', async () =>
        (await rows(page, 'blocks'))[0][0] === String(receipt.height) && (await rows(page, 'txs'))[0][1].startsWith('9 native → ababababab'), timeoutMs);
      await until('all followers have caught up', async () =>
        (await page.locator('.member .lag').allTextContents()).every((t) => t === 'caught up'), timeoutMs);
      await checkPage(page, 'blocks');
      await shot(page, 'light');
    });

    await step('HTML in transactions appears as text', async () => {
      const refusal = await cluster.send(here, { type: 'transfer', to: receiver, asset: maliciousText, amount: '1' }).catch((e) => e);
      assert.match(String(refusal.stderr), /unknown asset/);
      await until('the rejection is shown', async () => (await rows(page, 'rejected'))[0]?.[1]?.includes('<img src=x'), timeoutMs);
      // Other applications may accept any payload. The test puts HTML into the node's responses.
      const bad = JSON.stringify({ messages: [{ type: maliciousText, to: maliciousText }], public_key: maliciousText });
      await page.route('**/v1/recent*', async (route) => {
        const answer = await route.fetch();
        const recent = await answer.json();
        for (const tx of recent.transactions) tx.payload = bad;
        for (const b of recent.blocks) b.proposer = maliciousText;
        await route.fulfill({ response: answer, json: recent });
      });
      await page.route('**/v1/blocks/*', async (route) => {
        const answer = await route.fetch();
        const block = await answer.json();
        for (const tx of block.transactions) tx.payload = bad;
        block.proposer = maliciousText;
        await route.fulfill({ response: answer, json: block });
      });
      receipt = await cluster.transfer(here, receiver, 10);
      await until('the payload is shown', async () => (await rows(page, 'txs'))[0][1].startsWith('<img src=x'), timeoutMs);
      await until('the proposer is shown', async () => (await rows(page, 'blocks'))[0][3].startsWith('<img src=x'), timeoutMs);
      assert.match((await rows(page, 'txs'))[0][1], /^[^\u202e]*\\u202e"$/, 'the character that reverses text is shown as its code');
      assert.match(await search(page, receipt.hash, 'Transaction'), /<script>hacked=1<\/script>/);
      assert.match(await search(page, String(receipt.height), `Block ${receipt.height}`), /<img src=x/);
      assert.equal(await page.locator('main img, main script, svg script').count(), 0);
      await page.unroute('**/v1/recent*');
      await page.unroute('**/v1/blocks/*');
      await checkPage(page, 'payload with HTML');
      // Even if the page had a bug, the Content Security Policy would prevent it from creating HTML from a string.
      assert.match(await page.evaluate(() => {
        try {
          document.createElement('p').innerHTML = '<b>x</b>';
          return 'the HTML was created';
        } catch (e) {
          return e.name;
        }
      }), /TypeError/);
      await page.evaluate(() => {
        window.seen.violations = [];
      });
      browserErrors.length = 0;
    });

    await step('search by height, hash and key, with the keyboard and with links', async () => {
      assert.match(await search(page, '1', 'Block 1'), /State root[0-9a-f]{64}/);
      assert.match(await search(page, receipt.hash, 'Transaction'), /"amount": "10"/);
      await shot(page, 'found');
      assert.equal(await page.evaluate(() => location.hash), `#find/${receipt.hash}`);
      assert.equal(await page.evaluate(() => document.activeElement.id), 'found-title');
      await userInput(page, async () => {
        await page.goBack();
        await until('back at block 1', async () => (await text(page, 'found-title')) === 'Block 1', timeoutMs);
      });
      expected = [/status of 404.*\/v1\/(transactions|blocks)\//];
      assert.match(await search(page, cluster.key.publicKey, 'Account'), /Next nonce10.*Balance, native999945/s);
      assert.match(await search(page, '99999', 'Nothing found'), /block 99999 is not final yet/);
      await page.locator('#query').fill('what?');
      await page.keyboard.press('Enter');
      assert.equal(await page.locator('#query').evaluate((i) => i.validity.customError), true);
      await page.locator('#query').fill('');
      await closeFound(page);
      assert.equal(await page.locator('#found').isVisible(), false);
      await userInput(page, async () => {
        await page.locator('#blocks a').first().focus();
        await page.keyboard.press('Enter');
        await until('the row opens its block', async () => (await text(page, 'found-title')) === `Block ${receipt.height}`, timeoutMs);
      });
      await checkAccessibility(page, 'found');
      await closeFound(page);
    });

    await step('an account has its history, and an asset its owners, from the indexer', async () => {
      await search(page, cluster.key.publicKey, 'Account');
      const history = () => page.locator('.indexed tbody tr').allTextContents();
      assert.equal((await history()).length, 10);
      assert.match((await history())[0], /transfer-10 native$/);
      await checkAccessibility(page, 'history');
      await shot(page, 'history');
      await userInput(page, async () => {
        await page.locator('#found-body a', { hasText: 'native' }).click();
        await waitForText(page, 'found-title', 'Asset');
      });
      assert.match(await text(page, 'found-body'), new RegExp(`Supply1000000.*${cluster.key.publicKey}999945`, 's'));
      assert.match(await search(page, receipt.hash.slice(0, 40), 'Search'), new RegExp(`transaction${receipt.hash}`));
      await search(page, receipt.block_hash, `Block ${receipt.height}`);
      assert.match(await search(page, 'no-such-asset', 'Nothing found'), /No asset, key or hash has this prefix/);
      await closeFound(page);
    });

    await step('light and dark mode are accessible and differ', async () => {
      const paper = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
      await checkAccessibility(page, 'light');
      const light = await paper();
      await page.emulateMedia({ colorScheme: 'dark' });
      assert.notEqual(await paper(), light);
      await checkAccessibility(page, 'dark');
      await shot(page, 'dark');
    });

    await step('a screen of 360 px needs no horizontal scrolling', async () => {
      await resize(page, 360, 780);
      for (const colorScheme of ['dark', 'light']) {
        await page.emulateMedia({ colorScheme });
        const wide = await page.evaluate(() => [...document.querySelectorAll('body *')]
          .filter((n) => n.getBoundingClientRect().right > innerWidth + 0.5 && !n.closest('.skip, .unseen, .track, .over, .list, .cut, pre'))
          .map((n) => n.id || n.className || n.tagName));
        assert.deepEqual(wide, []);
        const cut = await page.locator('#changes td, #rejected td, .member dd, .figures dd, #blocks td:nth-child(2)')
          .evaluateAll((cells) => cells.filter((c) => c.scrollWidth > c.clientWidth).map((c) => c.textContent));
        assert.deepEqual(cut, [], 'text is cut off');
        assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), 'the page scrolls horizontally');
        await checkAccessibility(page, `phone, ${colorScheme}`);
        await shot(page, `phone-${colorScheme}`);
      }
      await resize(page, 1280, 900);
    });

    await step('the page respects the setting for reduced motion', async () => {
      await page.emulateMedia({ reducedMotion: 'reduce' });
      await waitForText(page, 'lease-left', 'held');
      assert.equal(await page.evaluate(() => document.getElementById('lease-fill').style.transform), 'scaleX(1)');
      await page.emulateMedia({ reducedMotion: 'no-preference' });
    });

    await step('after the leader is killed, the page shows the new leader, the gap and the former leaders', async () => {
      const old = await cluster.otherLeader(here); // a later step kills the node of this page
      const term = Number((await cluster.status(here)).term);
      await cluster.kill(cluster.node(old));
      await until('the new leader is shown', async () => (await text(page, 'leader')) === await cluster.leader(old), timeoutMs);
      await until('the killed node is shown as dead', async () => (await page.locator('.member[data-kind=dead] h3').allTextContents()).includes(old), timeoutMs);
      await waitForText(page, 'quorum', '2 of 3');
      await waitForColours(page, '#quorum', 'warn');
      await waitForColours(page, '.member progress', 'accent', 'past', 'ill');
      const list = await until('both leaders are in the timeline', async () => {
        const list = await rows(page, 'changes');
        return list[0]?.[1] !== old && list[0]?.[1] !== 'nobody' && list.some((r) => r[1] === old) && list;
      }, timeoutMs);
      assert.ok(Number(list[0][2]) > term, `term ${list[0][2]} after ${term}`);
      assert.match(list[0][3], /^(<1 ms|[\d.]+ (ms|s)|none)$/);
      assert.match(list[0][0], /^\d{4}-\d\d-\d\d \d\d:/);
      await until('the reason is shown', async () => (await rows(page, 'changes'))[0][5] !== '', timeoutMs);
      await waitForText(page, 'verdict-text', new RegExp(`^WARNING: 2 of 3 voters, no more may fail. Not responding: ${old} `));
      await waitForText(page, 'verdict-next', /^[^`]*baton [^`]*$/);
      assert.match(await page.locator('#verdict-next code').last().textContent(), /^baton /);
      assert.ok(await page.locator('.span:visible').count() >= 2, 'each leader has a bar');
      receipt = await cluster.transfer(here, receiver, 11);
      await until('the next block is shown', async () => {
        const [block] = await rows(page, 'blocks');
        return block[0] === String(receipt.height) && Number(block[4]) > term;
      }, timeoutMs);
      await checkPage(page, 'after the election');
      await shot(page, 'election');
    });

    await step('the page shows that there is no leader without a majority', async () => {
      const other = cluster.nodes.find((n) => n.process && n !== here);
      await cluster.kill(other);
      await waitForText(page, 'leader', 'Nobody');
      await waitForText(page, 'lease-left', 'no lease');
      await waitForText(page, 'quorum', '1 of 3');
      await waitForText(page, 'verdict-text', /^NO LEADER for .*: 1 of 3 voters responding, 2 needed/);
      await waitForText(page, 'verdict-next', /^Next: Check the network.*operating\/recover\.md/);
      await waitForColours(page, '#quorum', 'ill');
      await waitForColours(page, '.member progress', 'warn', 'ill', 'ill');
      const nextFrame = () => new Promise((done) => {
        requestAnimationFrame(() => done(document.getElementById('lease-fill').style.transform));
      });
      for (let i = 0; i < 20; i++) assert.equal(await page.evaluate(nextFrame), 'scaleX(0)');
      assert.deepEqual(await page.locator('.member .lag').allTextContents(), ['–', '–', '–']);
      await checkAccessibility(page, 'nobody leads');
      for (const width of [360, 800, 1280]) {
        await resize(page, width, 900);
        const clipped = await page.locator('#verdict, .member .health').evaluateAll((nodes) =>
          nodes.filter((n) => n.scrollHeight > n.clientHeight || n.scrollWidth > n.clientWidth).map((n) => n.textContent));
        assert.deepEqual(clipped, [], `advice is clipped at ${width} px`);
      }
      await shot(page, 'nobody');
      expected.push(/status of 503.*\/v1\/transactions\//);
      assert.match(await search(page, cluster.key.publicKey, 'Account'), /cannot currently check.*has no leader/s);
      await closeFound(page);
    });

    await step('the page shows all nodes again after their restart', async () => {
      for (const node of cluster.nodes.filter((n) => !n.process)) await cluster.start(node);
      await waitForText(page, 'leader', await cluster.leader());
      await waitForText(page, 'quorum', '3 of 3');
    });

    await step('after a lost connection the page links to other nodes and reconnects', async () => {
      expected.push(/net::ERR_(CONNECTION_REFUSED|CONNECTION_RESET|INCOMPLETE_CHUNKED_ENCODING|EMPTY_RESPONSE|ABORTED)/);
      expected.push(/status of 503.*\/v1\/blocks\//); // the page checks its latest block before the node has a leader
      await cluster.kill(here);
      await waitForText(page, 'link-text', 'Reconnecting');
      assert.match(await text(page, 'lost-text'), new RegExp(`connection to ${here.id} is lost`));
      assert.deepEqual((await page.locator('#lost-links a').evaluateAll((links) => links.map((a) => a.href))).sort(),
        cluster.nodes.filter((n) => n !== here).map((n) => `${n.url}/`).sort());
      await checkAccessibility(page, 'connection lost');
      await shot(page, 'lost', false);
      await page.emulateMedia({ colorScheme: 'dark' });
      await checkAccessibility(page, 'connection lost, dark');
      await shot(page, 'lost-dark', false);
      await page.emulateMedia({ colorScheme: 'light' });
      const other = cluster.nodes.find((n) => n !== here);
      receipt = await cluster.transfer(other, receiver, 12);
      await cluster.start(here);
      await waitForText(page, 'link-text', 'Live');
      assert.equal(await page.locator('#lost').isVisible(), false);
      await waitForText(page, 'height', String(receipt.height));
      await until('the missed block is in the list', async () => (await rows(page, 'blocks'))[0][0] === String(receipt.height), timeoutMs);
      await checkPage(page, 'at the end');
    });

    await step('the page asks for a token, and stops when that is revoked', async () => {
      const token = await cluster.requireToken(here, 'read,monitor');
      expected.push(/401/);
      await page.locator('#token').waitFor();
      await waitForText(page, 'link-text', 'Needs a token');
      await checkAccessibility(page, 'without a token');
      await page.locator('#token').fill(token);
      await page.keyboard.press('Enter');
      await waitForText(page, 'link-text', 'Live');
      assert.match(await search(page, receipt.hash, 'Transaction'), /"amount"/);
      await cluster.requireToken(here, 'read');
      await waitForText(page, 'link-text', 'Needs a token');
      await cluster.requireToken(here);
      await page.reload();
      await waitForText(page, 'link-text', 'Live');
    });

    await step('after a recovery the terms are whole, and the history has the earlier leaders', async () => {
      expected.push(/status of 503/);
      await cluster.recover(here);
      await cluster.leader();
      await until('both tables have the new term', async () =>
        (await rows(page, 'changes'))[0][2].length > 10 && (await rows(page, 'blocks'))[0][4].length > 10, timeoutMs);
      await page.locator('#windows input[value=all]').check();
      assert.ok(await page.locator('.elected:visible').count() > 0, 'no election from before the start is marked');
      assert.ok((await rows(page, 'changes')).some((row) => Number(row[2]) < 1000), 'no earlier leader is listed');
      for (const width of [360, 800, 1280]) {
        await resize(page, width, 900);
        const cut = await page.locator('#changes td:nth-child(3), #blocks td:nth-child(5), .member .term')
          .evaluateAll((cells) => cells.filter((c) => c.scrollWidth > c.clientWidth).map((c) => c.textContent));
        assert.deepEqual(cut, [], `terms are cut at ${width} px`);
      }
      await shot(page, 'recovered');
    });

    await step('the page works over HTTPS, and other nodes show the new address', async () => {
      const guarded = cluster.nodes.find((n) => n !== here);
      await cluster.kill(guarded);
      await cluster.enableTLS(guarded);
      await cluster.start(guarded);
      const secure = await browser.newContext({ viewport: { width: 1280, height: 900 }, ignoreHTTPSErrors: true });
      await secure.addInitScript(observe);
      const there = await secure.newPage();
      collectErrors(there);
      await until('the node answers', () => there.goto(`${guarded.url}/`), timeoutMs);
      await waitForText(there, 'leader', await cluster.leader(guarded.id));
      await waitForText(there, 'verdict-text', /^OK/);
      await there.reload(); // while the node starts, messages come and go, and move the rest of the page
      await waitForText(there, 'link-text', 'Live');
      receipt = await cluster.transfer(here, receiver, 13);
      await waitForText(there, 'height', String(receipt.height));
      assert.match(await search(there, receipt.hash, 'Transaction'), /"amount": "13"/);
      assert.equal(await there.evaluate(() => location.protocol + isSecureContext), 'https:true');
      await checkPage(there, 'over HTTPS');
      await secure.close();
      await until('other nodes show the new address', async () => {
        const seen = await (await fetch(`${here.url}/v1/cluster`)).json();
        return seen.members.some((m) => m.id === guarded.id && m.api === guarded.url);
      }, timeoutMs);
    });
  } finally {
    await browser?.close();
    await cluster.close();
  }
}

try {
  await main();
  console.log(`browser: ${passed} passed, 0 failed, 0 skipped`);
} catch (e) {
  console.error(e);
  if (browserErrors.length > 0) console.error('browser errors:', browserErrors);
  console.log(`browser: ${passed} passed, 1 failed, 0 skipped`);
  process.exitCode = 1;
}
