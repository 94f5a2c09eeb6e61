// A connection to a SQLite database through the sqlite3 shell. node:sqlite is synchronous, so waiting for a lock would
// stall the proxies that run in the same process.
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';

export class Database {
  #shell;
  #lines;

  constructor(file) {
    this.#shell = spawn('sqlite3', ['-batch', '-bail', '-init', '/dev/null', '-cmd', '.timeout 60000', file], {
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    this.#lines = createInterface({ input: this.#shell.stdout })[Symbol.asyncIterator]();
  }

  // value runs statements that print exactly one line, and returns that line. Concurrent calls run in order.
  async value(sql) {
    this.#shell.stdin.write(`${sql};\n`);
    const { value, done } = await this.#lines.next();
    if (done) throw new Error(`sqlite3 has exited: ${sql}`);
    return value;
  }

  // run executes a statement, and returns the number of rows that it has changed.
  async run(sql) {
    return Number(await this.value(`${sql}; SELECT changes()`));
  }

  // select returns the given columns as an array of objects.
  async select(columns, from) {
    const fields = columns.map((name) => `'${name}', ${name}`).join();
    return JSON.parse(await this.value(`SELECT json_group_array(json_object(${fields})) FROM ${from}`));
  }

  close() {
    this.#shell.stdin.end();
  }
}
