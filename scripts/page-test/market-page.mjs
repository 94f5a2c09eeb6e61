// Builds the example market's web page. `node market-page.mjs` writes static/market.js, which is committed so that
// `make market` does not need Node.js. A test checks that the committed file is up to date.
import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { build } from 'esbuild';

const self = fileURLToPath(import.meta.url);
export const top = path.resolve(path.dirname(self), '../..');
export const shopProgram = path.join(top, 'bin/market'); // with arguments it is the program shop
export const clientDir = path.join(top, 'node/client/typescript');
export const marketDir = path.join(top, 'node/internal/modules/demo/market');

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

export async function marketPage() {
  await run(shopProgram, ['client', 'typescript', '--out', path.join(marketDir, 'generated')]);
  await typeCheck(marketDir);
  const code = await bundle(path.join(marketDir, 'market.ts'));
  return `// Code generated from market.ts by "make market-page". DO NOT EDIT.\n${code}`;
}

if (process.argv[1] === self) await writeFile(path.join(marketDir, 'static/market.js'), await marketPage());
