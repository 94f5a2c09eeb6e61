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

/**
 * Encodes a value as JSON without whitespace. A field that is undefined counts as absent. Unlike JSON.stringify, it
 * never alters or drops anything else. It throws a RangeError for a number that may have been rounded, an invalid date
 * or an unpaired surrogate, and a TypeError for a type that JSON lacks, such as a Map.
 */
export function stringify(value: any): string {
  if (value instanceof RawJSON) return value.text;
  if (value instanceof Date && Number.isNaN(value.getTime())) throw new RangeError('a date is invalid');
  if (typeof value === 'object' && typeof value?.toJSON === 'function' && !ArrayBuffer.isView(value))
    value = value.toJSON();
  if (typeof value === 'bigint') return String(value);
  if (typeof value === 'number' && !(Math.abs(value) <= Number.MAX_SAFE_INTEGER)) {
    throw new RangeError(`${value} cannot be represented exactly as a number: use a bigint`);
  }
  if (typeof value === 'string' && /\p{Cs}/u.test(value))
    throw new RangeError('a string contains an unpaired surrogate, which UTF-8 cannot represent');
  if (value === null || ['string', 'number', 'boolean'].includes(typeof value)) return JSON.stringify(value);
  if (Array.isArray(value)) return `[${Array.from(value, stringify)}]`; // unlike map, this visits holes
  return `{${fieldsOf(value).map(([name, field]) => `${stringify(name)}:${stringify(field)}`)}}`;
}

/** Returns an object's fields, except those that are undefined. Throws a TypeError if its data is stored elsewhere. */
export function fieldsOf(value: object): [string, unknown][] {
  const type = Object.prototype.toString.call(value).slice('[object '.length, -1);
  if (type !== 'Object') throw new TypeError(`a value of type ${type} cannot be encoded as JSON`);
  // The last prototype is Object.prototype, possibly of another realm.
  for (let p = Object.getPrototypeOf(value); p && Object.getPrototypeOf(p); p = Object.getPrototypeOf(p)) {
    for (const [name, inherited] of Object.entries(Object.getOwnPropertyDescriptors(p))) {
      if (typeof inherited.value !== 'function' && !Object.hasOwn(value, name))
        throw new TypeError(`the inherited field ${name} cannot be encoded as JSON: use a plain object`);
    }
  }
  return Object.entries(value).filter(([, field]) => field !== undefined);
}

/** Throws a TypeError if an argument has an unknown field. A misspelled limit must not be left out of a signature. */
export function checkFields(argument: object, known: string[]): void {
  for (const name of Object.keys(argument))
    if (!known.includes(name)) throw new TypeError(`unknown field ${name}: valid fields are ${known.join(', ')}`);
}
