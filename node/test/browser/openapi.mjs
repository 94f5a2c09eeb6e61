// Validates a node's OpenAPI document, and checks the document's examples and real responses against its schemas.
import assert from 'node:assert/strict';
import { mkdir, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { Validator } from '@seriousme/openapi-schema-validator';
import Ajv from 'ajv/dist/2020.js';
import { Client, signTransaction } from '../../client/typescript/dist/index.js';
import { run, top, typeCheck } from './tools.mjs';

// closed returns a copy of the document whose objects reject additional properties, so that an undocumented field is an
// error.
const closed = (document) =>
  JSON.parse(JSON.stringify(document), (name, value) =>
    name !== 'properties' && value?.type === 'object' && value.properties
      ? { ...value, additionalProperties: false }
      : value,
  );

// checkOpenAPI requires the key of an account that holds both money and gold.
export async function checkOpenAPI(node, key) {
  const client = new Client({ nodes: [node] });
  const sender = client.sender(key);
  const document = await (await fetch(`${node}/v1/openapi.json`)).json();
  const validator = new Validator();
  assert.deepEqual(await validator.validate(structuredClone(document)), { valid: true });
  assert.equal(validator.version, '3.1');

  const ajv = new Ajv({ strict: false, validateFormats: false }).addSchema(closed(document), 'api');
  const fits = (pointer, value) =>
    ajv.validate(`api#/${pointer.map((p) => encodeURIComponent(p.replaceAll('/', '~1'))).join('/')}`, value);
  const expect = (pointer, value) =>
    assert.ok(fits(pointer, value), `${pointer.join(' ')}: ${ajv.errorsText()}: ${JSON.stringify(value)}`);
  const named = (name) => ['components', 'schemas', name];
  const { schemas } = document.components;
  for (const [name, { examples }] of Object.entries(schemas)) expect(named(name), examples[0]);
  assert.ok(!fits(named('Message'), { type: 'buy', asset: 'gold', count: -1, limit: 1 }));

  const asked = new Set();
  async function ask(path, url, status, body) {
    const method = body ? 'post' : 'get';
    const answer = await fetch(node + url, { method, body: body && JSON.stringify(body) });
    const value = await answer.json();
    assert.equal(answer.status, status ?? answer.status, `${url}: ${JSON.stringify(value)}`);
    if (body && status !== 400)
      expect(['paths', path, method, 'requestBody', 'content', 'application/json', 'schema'], body);
    expect(
      [
        'paths',
        path,
        method,
        'responses',
        answer.ok ? `${answer.status}` : 'default',
        'content',
        'application/json',
        'schema',
      ],
      value,
    );
    asked.add(`${method} ${path}`);
    return value;
  }

  // The node must be able to parse each message's example. It may reject an example only because of the chain's state.
  const submit = '/v1/transactions';
  await ask(submit, `${submit}?dry_run=1`, 422, schemas.TxRequest.examples[0]);
  for (const { $ref } of schemas.Message.anyOf) {
    const [message] = schemas[$ref.split('/').pop()].examples;
    const code = await sender.dryRunAll([message]).then(
      () => 'rejected',
      (e) => e.code,
    );
    assert.equal(code, message.type === 'withdraw' ? 'malformed' : 'rejected', message.type); // there is no bridge
  }

  const messages = [
    { type: 'offer', asset: 'gold', count: 2, price: 1 },
    { type: 'buy', asset: 'gold', count: 1, limit: 1 },
  ];
  const { chain_id, genesis } = await client.trust();
  const { nonce } = await client.account(sender.account);
  const sign = (nonce) => signTransaction({ chain_id, genesis, nonce, messages, idempotency_key: 'openapi' }, key);
  const tx = await sign(nonce);
  expect(named('Payload'), JSON.parse(tx.payload));
  await ask(submit, `${submit}?dry_run=1`, 200, tx);
  await ask(submit, `${submit}?wait=accepted`, 202, tx);
  await ask(submit, submit, 200, [tx, { payload: '{}' }]);
  const receipt = await ask(submit, submit, 200, tx);
  assert.equal((await ask(submit, submit, 409, await sign(nonce + 1))).error.record.hash, receipt.hash);
  assert.ok(receipt.events.some((e) => e.type === 'sold'));
  for (const event of receipt.events) expect(named('Event'), event);

  const stream = (await fetch(`${node}/v1/events?from=${receipt.height}&app=1`)).body.pipeThrough(
    new TextDecoderStream(),
  );
  let text = '';
  for await (const piece of stream) if (/^data: .*\n/m.test((text += piece))) break;
  expect(named('StreamEvent'), JSON.parse(/^data: (.*)/m.exec(text)[1]));

  // Request every other path, using these parameter values. A chain without a bridge rejects some of the requests.
  const values = {
    hash: receipt.hash,
    pubkey: sender.account,
    key: '652f',
    proof: '1',
    asset: 'gold',
    path: 'offers?asset=gold',
  };
  const mayRefuse = /bridges\/{name}|^\/leader$/;
  for (const [path, { get }] of Object.entries(document.paths)) {
    if (!get?.responses[200].content['application/json'] || path === '/v1/maps/{name}') continue;
    const given = get.parameters.filter((p) => p.in === 'query' && (p.required || p.name === 'proof'));
    const query = new URLSearchParams(given.map((p) => [p.name, values[p.name] ?? '1']));
    const url = path.replace(/{(\w+)}/g, (_, name) => values[name] ?? '1') + (query.size ? `?${query}` : '');
    await ask(path, url, mayRefuse.test(path) ? undefined : 200);
  }
  await ask('/v1/accounts/{pubkey}', `/v1/accounts/${sender.account}?height=1`, 200);
  const lookup = '/v1/accounts/{pubkey}/idempotency-keys/{key}';
  assert.ok((await ask(lookup, `/v1/accounts/${sender.account}/idempotency-keys/openapi?proof=1`, 200)).record);
  for (const rest of ['lots?limit=1', 'lots?key=none&proof=1', 'ids?key=[]&proof=1'])
    await ask('/v1/maps/{name}', `/v1/maps/${rest}`, 200);
  assert.ok(asked.has('get /v1/app/offers') && asked.has('get /v1/search'));
}

// checkOpenAPITools runs the tools that users apply to the document: a linter, and a generator of TypeScript types.
export async function checkOpenAPITools(node, directory) {
  await mkdir(directory);
  const write = (name, text) => writeFile(path.join(directory, name), text);
  const tool = (name, ...args) =>
    run(path.join(top, 'node/test/browser/node_modules/.bin', name), args, {
      cwd: directory,
      env: { ...process.env, REDOCLY_TELEMETRY: 'off', REDOCLY_SUPPRESS_UPDATE_NOTICE: 'true' },
    });
  await write('openapi.json', await (await fetch(`${node}/v1/openapi.json`)).text());

  const { totals } = JSON.parse(await tool('redocly', 'lint', '--extends=recommended', '--format=json', 'openapi.json'));
  assert.equal(totals.errors, 0);

  await tool('openapi-typescript', 'openapi.json', '--output', 'api.ts');
  await write('tsconfig.json', '{"compilerOptions":{"strict":true,"module":"nodenext","noEmit":true}}');
  await write(
    'main.ts',
    `
    import type { operations } from './api.js';
    type Body<Response extends { content: { 'application/json': unknown } }> = Response['content']['application/json'];
    type Submit = operations['submit']['responses'];
    declare const stored: Body<operations['getReceipt']['responses'][200]>;
    declare const result: Body<Submit[200] | Submit[202]>; // the type that a generated client returns

    stored.block_hash satisfies string;
    if (Array.isArray(result)) for (const one of result) if ('index' in one) one.block_hash satisfies string;
    if ('index' in result) result.block_hash satisfies string;
    // @ts-expect-error: a dry run, a batch and an accepted transaction have no block
    result.block_hash satisfies string;`,
  );
  await typeCheck(directory);
}
