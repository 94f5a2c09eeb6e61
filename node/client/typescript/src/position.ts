// Stream positions. A position is "HEIGHT-HASH", because a recovery can put a different block at the same height.
import { hasCode } from './errors.js';
import { withTimeout } from './http.js';
import type { Nodes } from './nodes.js';

export const isPosition = (text: unknown): text is string =>
  typeof text === 'string' && /^\d{1,15}-[0-9a-f]{64}$/.test(text);

export const heightOf = (position: string): number => parseInt(position, 10);

/**
 * Ends a stream whose position is not on the chain, because a recovery or a restore has discarded that block. Events
 * that the stream has delivered may be void, and the new chain may contain different events at their heights.
 */
export class ChainReplacedError extends Error {
  override name = 'ChainReplacedError';

  /**
   * `lostFrom` is the first height that is possibly lost: all blocks below it are still on the chain. It is undefined
   * if the nodes confirmed none of the positions that this stream has passed.
   */
  constructor(
    readonly position: string,
    readonly lostFrom: number | undefined,
    cause: unknown,
  ) {
    const lost = lostFrom ? `, and blocks from height ${lostFrom} on may be lost` : '';
    super(`the chain was replaced${lost}: block ${position} is not on the current chain`, { cause });
  }
}

const maxPositions = 1024;
const searchMs = 10_000;

/** Positions that a stream has passed. It keeps the first and at least the latest 512, and thins out the rest. */
export class PositionHistory {
  #positions: string[] = [];

  add(position: string): void {
    if (position === this.#positions.at(-1)) return;
    if (this.#positions.length === maxPositions)
      this.#positions = this.#positions.filter((_, i) => i % 2 === 0 || i >= maxPositions / 2);
    this.#positions.push(position);
  }

  /**
   * Returns the height after the latest position that all witnesses still have on their chain. A failed request counts
   * as a lost block, so the result may be too low, but never too high.
   */
  async lostFrom(nodes: Nodes, witnesses: string[], parent: AbortSignal | undefined): Promise<number | undefined> {
    const probe = (position: string, signal: AbortSignal) =>
      withTimeout(signal, searchMs, (signal) =>
        Promise.all(
          witnesses.map((node) => nodes.frames(`${node}/v1/events?after=${position}`, signal, () => Infinity).next()),
        ),
      ).then(
        () => 'kept',
        (e) => (hasCode(e, 'not_found') ? 'pruned' : 'lost'),
      );
    return withTimeout(parent, searchMs, async (signal) => {
      let lostFrom: number | undefined;
      for (let rest = this.#positions.slice(0, -1); rest.length > 0;) {
        const middle = rest.length >> 1;
        const result = await probe(rest[middle], signal);
        if (result === 'kept') lostFrom = heightOf(rest[middle]) + 1;
        rest = result === 'lost' ? rest.slice(0, middle) : rest.slice(middle + 1);
      }
      return lostFrom;
    });
  }
}
