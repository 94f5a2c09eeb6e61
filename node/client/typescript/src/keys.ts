// Ed25519 keys, using WebCrypto where possible. Older browsers lack Ed25519, and pages served without HTTPS have no
// WebCrypto at all. In those cases we fall back to @noble/ed25519.
import * as noble from '@noble/ed25519';
import { sha512 } from '@noble/hashes/sha2.js';
import { type Bytes, hex, join, unhex } from './bytes.js';
import { check } from './errors.js';

/** A key that signs transactions. */
export interface Signer {
  /** The public key, as 64 hex digits. It is also the ID of the key's own account. */
  readonly publicKey: string;
  /** Returns the signature of a message as 128 hex digits. */
  sign(message: Uint8Array<ArrayBuffer>): Promise<string>;
}

/** The contents of a key file written by the `key new` command. */
export interface KeyFile {
  type: string;
  public_key: string;
  private_key: string;
}

/**
 * A private key in a form that IndexedDB can store: a non-extractable WebCrypto key if possible, otherwise the seed.
 */
interface Secret {
  publicKey: string;
  key: CryptoKey | Bytes;
}

function fallback(): typeof noble {
  noble.hashes.sha512 ??= sha512;
  return noble;
}

async function secretOf(seed: Bytes): Promise<Secret> {
  const publicKey = hex(fallback().getPublicKey(seed));
  const pkcs8 = join([unhex('302e020100300506032b657004220420'), seed]); // RFC 8410
  try {
    return { publicKey, key: await crypto.subtle.importKey('pkcs8', pkcs8, 'Ed25519', false, ['sign']) };
  } catch {
    return { publicKey, key: seed };
  }
}

const newSecret = () => secretOf(crypto.getRandomValues(new Uint8Array(32)));

function signerOf({ publicKey, key }: Secret): Signer {
  return {
    publicKey,
    async sign(message) {
      if (key instanceof Uint8Array) return hex(fallback().sign(message, key));
      return hex(new Uint8Array(await crypto.subtle.sign('Ed25519', key, message)));
    },
  };
}

/** Returns a new key that exists only in memory. */
export const generateKey = async (): Promise<Signer> => signerOf(await newSecret());

/**
 * Loads a key from the contents of a key file, given as a string or as parsed JSON. Throws if the file is encrypted or
 * contains another type of key.
 */
export async function keyFromFile(file: string | KeyFile): Promise<Signer> {
  let fields: KeyFile | undefined;
  try {
    fields = typeof file === 'string' ? JSON.parse(file.trim()) : file; // trim also drops a byte-order mark
  } catch {
    // Discard the parser's error, because it would quote the secret key.
  }
  check(
    fields?.type === 'ed25519' && /^[0-9a-f]{64}$/i.test(fields.private_key),
    'not an unencrypted ed25519 key file',
  );
  const secret = await secretOf(unhex(fields.private_key.toLowerCase()));
  check(secret.publicKey === fields.public_key?.toLowerCase(), 'public_key does not belong to private_key');
  return signerOf(secret);
}

/**
 * Returns the named key that the browser stores for the page's origin, and creates it on first use. The key has no
 * backup, and is lost if the site's data is cleared. If the account is valuable, add a second key to it with add_key.
 */
export async function storedKey(name = 'default'): Promise<Signer> {
  // Without this, a browser that is short of space may evict the key. It may ask the user first, so do not wait.
  // Workers lack this method.
  void navigator.storage?.persist?.().catch(() => false);
  const fresh = await newSecret();
  const db = await new Promise<IDBDatabase>((resolve, reject) => {
    const open = indexedDB.open('baton');
    open.onupgradeneeded = () => open.result.createObjectStore('keys');
    open.onsuccess = () => resolve(open.result);
    open.onerror = () => reject(open.error);
  });
  return new Promise<Signer>((resolve, reject) => {
    // Read and write in a single transaction, so that two tabs get the same key.
    const tx = db.transaction('keys', 'readwrite', { durability: 'strict' });
    const stored = tx.objectStore('keys').get(name);
    stored.onsuccess = () => stored.result ?? tx.objectStore('keys').add(fresh, name);
    tx.oncomplete = () => resolve(signerOf(stored.result ?? fresh));
    tx.onabort = () => reject(tx.error);
  }).finally(() => db.close());
}

/**
 * Reports whether a signature is valid under ZIP-215. WebCrypto is tried first because it is faster, but it rejects
 * some valid signatures.
 */
export async function verify(publicKey: string, message: Bytes, signature: string): Promise<boolean> {
  const [key, sig] = [unhex(publicKey, 32), unhex(signature, 64)];
  try {
    const imported = await crypto.subtle.importKey('raw', key, 'Ed25519', false, ['verify']);
    if (await crypto.subtle.verify('Ed25519', imported, sig, message)) return true;
  } catch {
    // WebCrypto does not support Ed25519 here, so use the fallback.
  }
  return fallback().verify(sig, message, key, { zip215: true });
}

/**
 * Reports whether a public key is a valid curve point that is not of small order. Anyone could sign for a small-order
 * key.
 */
export function isSafeKey(publicKey: string): boolean {
  try {
    return !noble.Point.fromBytes(unhex(publicKey, 32), false).isSmallOrder();
  } catch {
    return false;
  }
}
