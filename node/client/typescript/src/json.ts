// JSON that preserves 64-bit integers. JSON.parse would round them, and JSON.stringify rejects a bigint.

const sources = new WeakMap<object, string>();

/**
 * Returns the source text of an object that `parseKeepingSource` has parsed. The events hash covers that exact text.
 */
export const sourceOf = (value: object): string | undefined => sources.get(value);

/** Parses JSON. An integer that is too large to be represented exactly as a number becomes a bigint. */
export const parse = (text: string): any =>
  /(^|[:,[])\s*-?\d{16}/.test(text) ? parseKeepingSource(text) : JSON.parse(text);

/** Returns a new pattern that matches the tokens of valid JSON one after another, except for commas and colons. */
export const tokenPattern = (): RegExp => /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{}]|[^\s,:[\]{}]+/g;

export function parseKeepingSource(text: string): any {
  JSON.parse(text); // validate first, so that the tokenizer can skip commas and colons
  const tokens = tokenPattern();
  const next = () => tokens.exec(text)![0];
  function read(token: string): unknown {
    if (token === '[') {
      const list = [];
      while ((token = next()) !== ']') list.push(read(token));
      return list;
    }
    if (token === '{') {
      const start = tokens.lastIndex - 1;
      const fields = [];
      while ((token = next()) !== '}') fields.push([JSON.parse(token), read(next())]);
      const object = Object.fromEntries(fields);
      sources.set(object, text.slice(start, tokens.lastIndex));
      return object;
    }
    return /^-?\d{16,80}$/.test(token) && !Number.isSafeInteger(Number(token)) ? BigInt(token) : JSON.parse(token);
  }
  return read(next());
}

/** JSON that `stringify` copies unchanged. */
export class RawJSON {
  constructor(readonly text: string) {}
}

/** Encodes a value as JSON without whitespace. Throws a RangeError for a number that may have been rounded. */
export function stringify(value: any): string {
  if (value instanceof RawJSON) return value.text;
  if (typeof value === 'bigint') return String(value);
  if (typeof value === 'number' && !(Math.abs(value) <= Number.MAX_SAFE_INTEGER)) {
    throw new RangeError(`${value} cannot be represented exactly as a number: use a bigint`);
  }
  if (value === null || typeof value !== 'object' || typeof value.toJSON === 'function')
    return JSON.stringify(value) ?? 'null';
  if (Array.isArray(value)) return `[${Array.from(value, stringify)}]`; // unlike map, this fills holes
  const fields = Object.entries(value).filter(([, field]) => field !== undefined);
  return `{${fields.map(([name, field]) => `${JSON.stringify(name)}:${stringify(field)}`)}}`;
}
