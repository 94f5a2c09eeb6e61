// A PostgreSQL primary with a standby, behind an address that a failover moves.
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { globSync } from 'node:fs';
import { chmod, mkdtemp, rm } from 'node:fs/promises';
import net from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { findBasePort } from './cluster.mjs';

const nobody = process.getuid() === 0 ? { uid: 65534, gid: 65534 } : {}; // PostgreSQL refuses to run as root

// startPostgres runs both servers until the test ends.
export async function startPostgres(t) {
  const bin = globSync('/usr/lib/postgresql/*/bin').at(-1) ?? '';
  const dir = await mkdtemp(path.join(tmpdir(), 'baton-postgres-'));
  await chmod(dir, 0o777);
  const pg = (program, ...args) => promisify(execFile)(path.join(bin, program), args, { cwd: dir, ...nobody });
  const base = await findBasePort(3);
  const ports = { primary: base, standby: base + 10 };
  const login = (name) => ['-h', '127.0.0.1', '-p', `${ports[name]}`, '-U', 'baton'];
  const start = (name) => pg('pg_ctl', '-D', name, '-o', `-p ${ports[name]} -k ''`, '-l', `${name}.log`, '-w', 'start');
  t.after(async () => {
    await Promise.allSettled(Object.keys(ports).map((name) => pg('pg_ctl', '-D', name, '-m', 'immediate', 'stop')));
    await rm(dir, { recursive: true, force: true });
  });
  await pg('initdb', '-A', 'trust', '-U', 'baton', '-E', 'UTF8', '--no-locale', '--no-sync', 'primary');
  await start('primary');
  await pg('pg_basebackup', ...login('primary'), '-D', 'standby', '-R', '-N', '-c', 'fast');
  await start('standby');

  // Like a DNS name, the address sends new connections to the current primary, and leaves the others alone.
  let current = 'primary';
  const address = net.createServer((client) => {
    const server = net.connect(ports[current], '127.0.0.1');
    client.on('error', () => {}).on('close', () => server.destroy());
    server.on('error', () => {}).on('close', () => client.destroy());
    client.pipe(server).pipe(client);
  });
  await once(address.listen(0, '127.0.0.1'), 'listening');
  t.after(() => address.close());
  const query = async (name, sql) => (await pg('psql', ...login(name), '-Atc', sql, 'postgres')).stdout.trim();
  return {
    url: `postgres://baton@127.0.0.1:${address.address().port}/postgres?sslmode=disable`,
    query: (sql) => query(current, sql),
    // failOver promotes the standby, and moves the indexers' writing sessions there. Their reading sessions stay with
    // the former primary, as they do whenever the two pools expire at different times.
    async failOver() {
      await pg('pg_ctl', '-D', 'standby', '-w', 'promote');
      current = 'standby';
      await query('primary', "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'indexer%'");
    },
  };
}
