// A cluster of real baton processes on loopback, with all files in a temporary directory.
import { spawn, execFile } from 'node:child_process';
import { mkdtemp, open, readFile, rm, writeFile } from 'node:fs/promises';
import net from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';

const run = promisify(execFile);

// until polls ok until it returns a truthy value, and returns that value. Exceptions count as false.
export async function until(what, ok, limitMs = 60_000) {
  const deadline = Date.now() + limitMs;
  let why = '';
  for (;;) {
    try {
      const result = await ok();
      if (result) return result;
      why = '';
    } catch (e) {
      why = `: ${e.message}`;
    }
    if (Date.now() > deadline) throw new Error(`timeout after ${limitMs} ms while waiting until ${what}${why}`);
    await new Promise((resolve) => setTimeout(resolve, 25));
  }
}

const isFree = (port) => new Promise((resolve) => {
  const server = net.createServer();
  server.once('error', () => resolve(false));
  server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
});

// findBasePort returns a base port such that all nodes' ports are free and below the ephemeral port range.
export async function findBasePort(nodes) {
  for (let i = 0; i < 200; i++) {
    const base = 12_000 + 100 * Math.floor(Math.random() * 190);
    const ports = Array.from({ length: nodes }, (_, n) => [0, 2, 3].map((p) => base + 10 * n + p)).flat();
    if ((await Promise.all(ports.map(isFree))).every(Boolean)) return base;
  }
  throw new Error('no free ports');
}

export class Cluster {
  constructor(binary, dir, nodes, key) {
    Object.assign(this, { binary, dir, nodes, key, replicas: [] });
  }

  // create writes the files of a cluster. Each balance, AMOUNT or AMOUNT:ASSET, belongs to the account of `key`.
  static create(binary, size, ...balances) {
    return Cluster.createWithReplicas(binary, size, 0, ...balances);
  }

  static async createWithReplicas(binary, size, replicaCount, ...balances) {
    const dir = await mkdtemp(path.join(tmpdir(), 'baton-page-'));
    const keyFile = path.join(dir, 'user.json');
    await run(binary, ['key', 'new', '--out', keyFile]);
    const publicKey = JSON.parse(await readFile(keyFile, 'utf8')).public_key;
    const base = await findBasePort(size + replicaCount + 1);
    await run(binary, ['init', '--nodes', String(size), '--out', path.join(dir, 'cluster'), '--base-port', String(base),
      '--replicas', String(replicaCount), '--indexers', '1', '--chain-id', 'conference',
      ...balances.flatMap((balance) => ['--fund', `${publicKey}=${balance}`])]);
    const describe = (id, position) => ({
      id, config: path.join(dir, 'cluster', id, 'config.json'), log: path.join(dir, `${id}.log`),
      url: `http://127.0.0.1:${base + 10 * position + 2}`, process: null,
    });
    const nodes = Array.from({ length: size }, (_, i) => describe(`node${i + 1}`, i));
    const replicas = Array.from({ length: replicaCount }, (_, i) => describe(`replica${i + 1}`, size + i));
    const indexer = {
      config: path.join(dir, 'cluster', 'indexer1', 'config.json'), log: path.join(dir, 'indexer1.log'),
    };
    return Object.assign(new Cluster(binary, dir, nodes, { file: keyFile, publicKey }), { replicas, indexer });
  }

  node(id) {
    return this.nodes.find((n) => n.id === id);
  }

  // requireToken replaces a running node's tokens with a single new token, and returns it. If scopes is omitted, the
  // node stops requiring tokens.
  async requireToken(node, scopes) {
    const file = path.join(this.dir, 'tokens');
    const made = scopes && await run(this.binary, ['token', 'issue', '--name', 'test', '--scopes', scopes, '--json']);
    const { token, line } = made ? JSON.parse(made.stdout) : {};
    const config = JSON.parse(await readFile(node.config, 'utf8'));
    config.api.auth = made ? file : '';
    await writeFile(file, line ?? '');
    await writeFile(node.config, JSON.stringify(config));
    await run(this.binary, ['reload', '--config', node.config]);
    return token;
  }

  // start starts a node, using the node's command prefix if it has one (for example, to enter a network namespace).
  async start(node) {
    const log = await open(node.log, 'a');
    const [program, ...args] = [...(node.prefix ?? []), this.binary, 'run', '--config', node.config];
    node.process = spawn(program, args, { stdio: ['ignore', 'pipe', log.fd] });
    // After its supervisor is killed, the worker still writes files while it shuts down. It inherits this pipe, so
    // 'close' waits for the worker too.
    node.process.stdout.resume();
    node.ended = new Promise((resolve) => node.process.once('close', resolve));
    await log.close();
  }

  // enableTLS creates a self-signed certificate for the API of a stopped node. The node uses HTTPS after its next
  // start.
  async enableTLS(node) {
    const { stdout: root } = await run('go', ['env', 'GOROOT']);
    const tool = path.join(root.trim(), 'src/crypto/tls/generate_cert.go');
    await run('go', ['run', tool, '--host', '127.0.0.1', '--ecdsa-curve', 'P256'], { cwd: this.dir });
    await this.configure(node, { tls_cert: path.join(this.dir, 'cert.pem'), tls_key: path.join(this.dir, 'key.pem') });
    node.url = node.url.replace('http:', 'https:');
  }

  // configure sets keys in the "api" section of a stopped node's config.
  async configure(node, api) {
    const file = JSON.parse(await readFile(node.config, 'utf8'));
    Object.assign(file.api, api);
    await writeFile(node.config, JSON.stringify(file), { mode: 0o600 });
  }

  // kill sends SIGKILL to the supervisor, which makes the worker exit too.
  async kill(node) {
    node.process.kill('SIGKILL');
    await node.ended;
    node.process = null;
  }

  // run runs a command of the binary with a node's config, on that node's host, and returns its output.
  async run(node, ...command) {
    const [program, ...args] = [...(node.prefix ?? []), this.binary, ...command, '--config', node.config];
    return (await run(program, args)).stdout;
  }

  // recover forms a new cluster from one node after the others have lost their data, and returns the output of `recover
  // start`. The new cluster's terms have ten digits.
  async recover(first, ...flags) {
    await Promise.all(this.nodes.filter((node) => node.process).map((node) => this.kill(node)));
    for (const node of this.nodes.filter((n) => n !== first)) {
      await rm(path.join(path.dirname(node.config), 'data'), { recursive: true });
      await this.start(node);
      await until(`${node.id} answers`, () => this.status(node));
    }
    const report = await this.run(first, 'recover', 'start', '--chain-id', 'conference', ...flags);
    await this.start(first);
    return report;
  }

  async status(node) {
    const answer = await fetch(`${node.url}/v1/status`, { signal: AbortSignal.timeout(5000) });
    return answer.json();
  }

  // leader waits for a leader with a lease and returns its ID. It ignores the node `other`.
  leader(other = '') {
    return until('a node leads', async () => {
      for (const n of this.nodes.filter((x) => x.process && x.id !== other)) {
        const answer = await fetch(`${n.url}/leader`, { signal: AbortSignal.timeout(5000) }).catch(() => null);
        if (answer?.ok) return (await answer.json()).leader;
      }
      return '';
    });
  }

  // otherLeader waits until a node other than `node` is the leader, and returns its ID. If `node` is the leader, it
  // transfers leadership.
  async otherLeader(node) {
    return until(`another node than ${node.id} leads`, async () => {
      const leader = await this.leader();
      if (leader !== node.id) return leader;
      await run(this.binary, ['leader', 'transfer', '--config', node.config]);
      return '';
    });
  }

  async send(node, message) {
    const args = ['tx', 'send', '--json', '--api', node.url, '--key', this.key.file, '--message', JSON.stringify(message)];
    const { stdout } = await run(this.binary, args);
    return JSON.parse(stdout);
  }

  transfer(node, to, amount) {
    return this.send(node, { type: 'transfer', to, asset: 'native', amount: String(amount) });
  }

  async close() {
    const running = [...this.nodes, ...this.replicas, this.indexer].filter((n) => n?.process);
    for (const n of running) n.process.kill('SIGKILL');
    await Promise.all(running.map((n) => n.ended));
    await rm(this.dir, { recursive: true, force: true });
  }
}
