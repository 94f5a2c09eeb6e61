// Runs the test vectors that are shared with the Go client, both with and without WebCrypto.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { describe, test } from 'node:test';
import { secp256k1 } from '@noble/curves/secp256k1.js';
import { keccak_256 } from '@noble/hashes/sha3.js';
import { Client, keyFromFile, signTransaction, transactionHash, walletSigner } from '../dist/index.js';
import { digest as digestOf, hex, uint, unhex } from '../dist/bytes.js';
import { decodeRecord, messagesDigest, recordKey } from '../dist/idempotency.js';
import { RawJSON, parse, parseKeepingSource, sourceOf, stringify } from '../dist/json.js';
import { accountKey, checkAccount, decodeAccount, eventsHash, verifyBlock, verifyProof, walk } from '../dist/proofs.js';
import { Signers } from '../dist/signers.js';

const vectors = JSON.parse(readFileSync(new URL('../../testdata/vectors.json', import.meta.url)));
const { trust } = vectors;
const succeeds = (promise) =>
  promise.then(
    () => true,
    () => false,
  );

// wallet returns a fake Ethereum wallet that signs with the given key.
function wallet({ private_key, public_key }) {
  return {
    async request({ method, params }) {
      if (method === 'eth_requestAccounts') return [`0x${public_key.slice(24).toUpperCase()}`];
      assert.deepEqual([method, params[1]], ['personal_sign', `0x${public_key.slice(24)}`]);
      const message = Buffer.from(params[0].slice(2), 'hex');
      const digest = keccak_256(
        Buffer.concat([Buffer.from(`\x19Ethereum Signed Message:\n${message.length}`), message]),
      );
      const [parity, ...rs] = secp256k1.sign(digest, Buffer.from(private_key, 'hex'), {
        prehash: false,
        format: 'recovered',
      });
      return `0x${Buffer.from([...rs, 27 + parity]).toString('hex')}`;
    },
  };
}

for (const webCrypto of [true, false]) {
  describe(webCrypto ? 'with WebCrypto' : 'without WebCrypto', () => {
    const run = (name, body) =>
      test(name, (t) => {
        if (!webCrypto) t.mock.method(crypto.subtle, 'importKey', () => Promise.reject(new Error('no such algorithm')));
        return body();
      });

    run('transactions', async () => {
      for (const { name, keys: files, request, hash, ...draft } of vectors.transactions) {
        const keys = await Promise.all(
          files.map((k) => (k.type === 'ed25519' ? keyFromFile(k) : walletSigner(wallet(k)))),
        );
        const tx = await signTransaction({ ...trust, ...draft, messages: draft.messages.map(parse) }, ...keys);
        assert.deepEqual(tx, request, name);
        assert.equal(transactionHash(tx), hash, name);
      }
    });

    run('accounts', async () => {
      for (const { name, valid, response } of vectors.accounts) {
        const verify = async ({ public_key: id, proof }) => {
          const signers = await new Signers(trust).merge(proof.rotations ?? []);
          checkAccount(response, decodeAccount(id, await verifyProof(accountKey(id), proof, signers)));
        };
        assert.equal(await succeeds(verify(response)), valid, name);
      }
    });

    // The client reads only the proof, so an invalid response must fail or prove something other than it claims.
    run('key lookups', async () => {
      for (const { name, valid, account, idempotency_key, response } of vectors.key_lookups) {
        const verify = async ({ proof, record }) => {
          const { value } = await verifyProof(recordKey(account, idempotency_key), proof, new Signers(trust));
          assert.deepEqual([value && decodeRecord(value), hex(value ?? new Uint8Array())], [record, proof.value]);
        };
        assert.equal(await succeeds(verify(response)), valid, name);
      }
    });

    run('blocks', async () => {
      for (const { name, valid, response } of vectors.blocks) {
        assert.equal(await succeeds(verifyBlock(response, new Signers(trust))), valid, name);
      }
    });

    run('rotations', async () => {
      for (const { name, known, offered, latest } of vectors.rotations) {
        const before = await new Signers(trust).merge(known);
        assert.equal(
          await before.merge(offered).then(
            (s) => s.latest.public_key,
            () => '',
          ),
          latest,
          name,
        );
      }
    });
  });
}

test('a header with a layout asks for a newer client', async () => {
  const signers = new Signers(trust);
  const block = vectors.blocks.find((v) => v.valid && v.response.height > 0).response;
  await assert.rejects(verifyBlock({ ...block, layout: 3 }, signers), /upgrade the client/);
  const transactions = block.transactions.map((tx) => ({ ...tx, hash: block.hash }));
  await assert.rejects(verifyBlock({ ...block, layout: 3, transactions }, signers), /upgrade the client/);

  const { public_key: id, proof } = vectors.accounts.find((v) => v.valid).response;
  const header = { ...proof.header, layout: 3 };
  await assert.rejects(verifyProof(accountKey(id), { ...proof, header }, signers), /upgrade the client/);
});

test('proofs for the same block share one signature check, and no other proof does', async (t) => {
  const checks = t.mock.method(crypto.subtle, 'verify');
  const signers = new Signers(trust);
  const { public_key: id, proof } = vectors.accounts.find((v) => v.valid && v.response.proof.header.height).response;
  const verify = (change) => verifyProof(accountKey(id), { ...proof, ...change }, signers);
  await Promise.all([verify(), verify()]);
  assert.equal(checks.mock.callCount(), 1);
  for (const change of [
    { signature: vectors.transactions[0].request.signature },
    { signature: [proof.signature] },
    { header: { ...proof.header, term: proof.header.term + 1 } },
  ]) {
    await assert.rejects(verify(change));
    await verify();
  }
});

test('Node.js and browsers compute the same digest', async (t) => {
  t.mock.method(process, 'getBuiltinModule', () => undefined);
  const browser = await import('../dist/bytes.js?browser');
  for (const parts of [[], ['é\ud800', Uint8Array.of(0, 255)], ['x'.repeat(1000)]])
    assert.equal(digestOf(parts), browser.digest(parts));
});

test('an integer must fit its field', () => {
  assert.equal(hex(uint(8, 2n ** 64n - 1n)), 'ff'.repeat(8));
  assert.equal(hex(uint(4, 258)), '00000102');
  for (const n of [2 ** 16, 2n ** 16n, -1, 1.5, '1']) assert.throws(() => uint(2, n), String(n));
});

test('tree proofs', () => {
  for (const { name, root, key, nodes, valid, present, value, shared } of vectors.tree_proofs) {
    const verify = () => walk(root, unhex(key), nodes);
    if (valid) assert.deepEqual(verify(), { value: present ? unhex(value) : undefined, shared }, name);
    else assert.throws(verify, /the proof/, name);
  }
});

test('events', () => {
  for (const { data, hash } of vectors.events) assert.equal(eventsHash(parseKeepingSource(data)), hash);
});

test('digests', () => {
  for (const { name, messages, digest } of vectors.digests)
    assert.equal(messagesDigest([new RawJSON(messages.trim().slice(1, -1))]), digest, name);
});

test('responses', async (t) => {
  const server = createServer((request, response) => {
    const [, status, code] = request.url.split('/');
    response.writeHead(Number(status)).end(JSON.stringify({ error: { code: code.slice(1), message: 'm' } }));
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.after(() => server.close());
  const node = (status, code) => `http://127.0.0.1:${server.address().port}/${status}/-${code}`;
  for (const { status, code, outcome } of vectors.responses) {
    if (code === 'key_used') continue; // it is final only with a proof, as sendonce.test.mjs shows
    const client = new Client({ nodes: [node(status, code), node(499, 'rejected')], witnesses: 1, hedgeMs: 60_000 });
    const e = await client.submit(vectors.transactions[0].request).catch((e) => e);
    assert.equal(
      e.status === status ? 'final' : e.earlierAttempt ? 'unknown' : 'no_effect',
      outcome,
      `${status} ${code}`,
    );
  }
});

test("a rejection carries the application's code", async (t) => {
  const error = { code: 'rejected', message: 'm', app_code: 'sold_out', retryable: true };
  const server = createServer((_, response) => response.writeHead(422).end(JSON.stringify({ error })));
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.after(() => server.close());
  const client = new Client({ nodes: [`http://127.0.0.1:${server.address().port}`], witnesses: 1 });
  await assert.rejects(client.submit(vectors.transactions[0].request), { appCode: 'sold_out', retryable: true });
});

test('a proof by a replaced key is refused, although it comes first and shows no rotation', async (t) => {
  const response = (name) => JSON.stringify(vectors.accounts.find((v) => v.name === name).response);
  const honest = response('a rotated key');
  t.mock.method(globalThis, 'fetch', async (url) => new Response(url.includes('thief') ? response('one asset') : honest));
  const liars = [];
  const nodes = ['http://thief', 'http://a', 'http://b'];
  const onInvalidResponse = (error) => liars.push(error.node);
  await new Client({ nodes, trust, onInvalidResponse }).account(JSON.parse(honest).public_key);
  assert.deepEqual(liars, ['http://thief']);
});

test('a value has one form', async () => {
  const { response } = vectors.blocks[0];
  for (const change of [
    { height: '1' },
    { time: `${response.time}` },
    { term: [3] },
    { state_root: response.state_root.toUpperCase() },
  ]) {
    assert.equal(
      await succeeds(verifyBlock({ ...response, ...change }, new Signers(trust))),
      false,
      JSON.stringify(change),
    );
  }
});

test('JSON keeps large integers', () => {
  const text =
    '{"a":[18446744073709551615,-9007199254740993,9007199254740991,1.5,null],' +
    '"__proto__":{"b":"]\\"1234567890123456789"}}';
  const value = parse(text);
  assert.deepEqual(value.a, [18446744073709551615n, -9007199254740993n, 9007199254740991, 1.5, null]);
  assert.equal(value.b, undefined);
  assert.equal(stringify(value), text);
  assert.equal(sourceOf(value), text);
  for (const inexact of [2 ** 53, NaN]) assert.throws(() => stringify({ price: inexact }), RangeError);
  assert.throws(() => stringify([1, , 2]), TypeError);
});

test('a key file is checked, and no error has its secret', async () => {
  const [file] = vectors.transactions[0].keys;
  await assert.rejects(keyFromFile({ ...file, public_key: trust.processor }), /does not belong/);
  await assert.rejects(keyFromFile(`x${file.private_key}`), { message: 'not an unencrypted ed25519 key file' });
});

test('a chain without root keys accepts no unsigned rotation', async () => {
  const { offered } = vectors.rotations.find((v) => v.name === 'no signatures');
  const rootless = new Signers({ ...trust, root: { quorum: 0, public_keys: [] } });
  await assert.rejects(rootless.merge(offered), /lacks signatures/);
});
