// Tracks the keys that sign blocks, following rules K1 to K3 in internals/keys.md.
import { type Bytes, digest, join, uint, unhex } from './bytes.js';
import { check } from './errors.js';
import { isSafeKey, verify } from './keys.js';
import type { Int, KeySignature, Trust } from './types.js';

/** Replaces the processor key, starting at height `from`. */
export interface Rotation {
  public_key: string;
  serial: Int;
  signatures: KeySignature[];
  from: number;
  founded: Int;
  acceptance: string;
}

const maxRotations = 4096;
const reservedForRoot = 256;

export const encodeSignatures = (list: KeySignature[]): Bytes =>
  join([uint(1, list.length), ...list.flatMap((s) => [unhex(s.public_key, 32), unhex(s.signature, 64)])]);

const withoutAcceptance = (r: Rotation): Bytes =>
  join([
    uint(1, 1),
    unhex(r.public_key, 32),
    uint(8, r.serial),
    uint(8, r.from),
    uint(8, r.founded),
    encodeSignatures(r.signatures),
  ]);

/** An immutable, verified list of processor keys. */
export class Signers {
  #lastCheck?: { height: number; hash: string; signature: string; valid: Promise<boolean> };

  constructor(
    readonly trust: Trust,
    readonly rotations: Rotation[] = [],
  ) {}

  /** The latest rotation. If there is none, it is a placeholder with the genesis key and zeros in all other fields. */
  get latest(): Rotation {
    return (
      this.rotations.at(-1) ?? {
        public_key: this.trust.processor,
        serial: 0,
        signatures: [],
        from: 0,
        founded: 0,
        acceptance: '0'.repeat(128),
      }
    );
  }

  /** Returns the key that signs the block at `height`. */
  at(height: number): string {
    return this.rotations.findLast((r) => r.from <= height)?.public_key ?? this.trust.processor;
  }

  /**
   * Reports whether the block with this height and hash is signed by its key. The witnesses of a read usually return
   * the same block, so consecutive calls with the same arguments share one check.
   */
  signed(height: number, hash: string, signature: string): Promise<boolean> {
    const last = this.#lastCheck;
    if (last?.hash === hash && last.height === height && last.signature === signature) return last.valid;
    const valid = verify(this.at(height), join(['baton/block/v1\n', unhex(hash)]), signature);
    this.#lastCheck = { height, hash, signature, valid };
    return valid;
  }

  /**
   * Verifies the rotations that a node has offered, and returns the newer of the two lists. That is the list that
   * extends the other or, if they diverge, the list with the later root-key grant.
   */
  async merge(offered: Rotation[]): Promise<Signers> {
    let common = 0;
    while (common < this.rotations.length && this.rotations[common].acceptance === offered[common]?.acceptance)
      common++;
    if (common === offered.length) return this;
    let other = new Signers(this.trust, this.rotations.slice(0, common));
    for (const r of offered.slice(common)) other = await other.#append(r);
    if (common === this.rotations.length || other.latest.serial > this.latest.serial) return other;
    check(other.latest.serial < this.latest.serial, 'found conflicting lists of processor keys: a key may have leaked');
    return this;
  }

  async #append(r: Rotation): Promise<Signers> {
    const { latest, trust } = this;
    const own = withoutAcceptance(r);
    const step = BigInt(r.serial) - BigInt(latest.serial);
    const by = step === 0n ? { quorum: 1, public_keys: [latest.public_key] } : trust.root;
    const used = [trust.processor, ...trust.root.public_keys, ...this.rotations.map((x) => x.public_key)];
    const granters = new Set(r.signatures.map((s) => s.public_key));
    check(this.rotations.length < maxRotations - (step === 0n ? reservedForRoot : 0), 'too many rotations');
    check(!used.includes(r.public_key) && isSafeKey(r.public_key), 'a rotation uses a reused or unsafe key');
    check(step >= 0n && step <= 2n ** 40n && r.from > latest.from, 'a rotation does not follow the previous rotation');
    check(
      by.quorum > 0 && granters.size >= by.quorum && granters.size === r.signatures.length,
      'a rotation lacks signatures',
    );
    const genesis = unhex(trust.genesis);
    const grant = join(['baton/grant/v1\n', genesis, unhex(r.public_key), uint(8, r.serial)]);
    for (const s of r.signatures) {
      check(
        by.public_keys.includes(s.public_key) && (await verify(s.public_key, grant, s.signature)),
        'a rotation has an invalid grant',
      );
    }
    const previous = unhex(digest([withoutAcceptance(latest), unhex(latest.acceptance)]));
    const accepted = join(['baton/rotation/v1\n', genesis, previous, own]);
    check(await verify(r.public_key, accepted, r.acceptance), 'the new key has not accepted its rotation');
    return new Signers(trust, [...this.rotations, r]);
  }
}
