// Helpers that run, type-check and bundle programs.
import { execFile } from 'node:child_process';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { build } from 'esbuild';

export const top = path.resolve(path.dirname(fileURLToPath(import.meta.url)), '../../..');
export const shopProgram = path.join(top, 'bin/testshop');
export const clientDir = path.join(top, 'node/client/typescript');

// run runs a program and returns its output. If the program fails, the error includes the output.
export const run = (program, args, options) =>
  promisify(execFile)(program, args, options).then(
    ({ stdout }) => stdout,
    (e) => Promise.reject(new Error(`${e.message}${e.stdout}`)),
  );

export const typeCheck = (directory) => run(path.join(clientDir, 'node_modules/.bin/tsc'), ['-p', directory]);

// bundle bundles a module and all its imports into one small file.
export async function bundle(file) {
  const { outputFiles } = await build({
    entryPoints: [file],
    bundle: true,
    minify: true,
    format: 'esm',
    target: 'es2022',
    write: false,
  });
  return outputFiles[0].text;
}
