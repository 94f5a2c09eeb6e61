// Computes the hedging delay: how long to wait for a response before also sending the request to another node. The Go
// package node/internal/hedge implements the same rule and explains it.

export const initialMs = 250;
const leastMs = 40;
export const longestMs = 3000;
/** How long a slow response takes precedence over faster ones. */
const memoryMs = 1000;

/** Estimates the hedging delay for one kind of request from its recent latencies. */
export class Estimator {
  #peakMs = initialMs / 2;
  #peakAt = -Infinity;

  /** Returns how long to wait for a response before also trying another node. */
  delayMs(): number {
    return Math.max(Math.min(2 * this.#peakMs, longestMs), leastMs);
  }

  /** Records the latency of a response that has just arrived. */
  observe(latencyMs: number): void {
    const now = performance.now();
    if (latencyMs >= this.#peakMs || now - this.#peakAt > memoryMs) [this.#peakMs, this.#peakAt] = [latencyMs, now];
  }
}
