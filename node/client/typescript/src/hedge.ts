// Computes the hedging delay: how long to wait for a response before also sending the request to another node. The Go
// package node/client/hedge implements the same rule and explains it.

export const initialDelayMs = 250;
const minDelayMs = 40;
export const maxDelayMs = 3000;
/** How long a slow response takes precedence over faster ones. */
const peakWindowMs = 1000;
/** How long a slow response can keep the delay above the initial delay if no other response follows. */
const peakLifetimeMs = 10_000;

/** Estimates the hedging delay for one kind of request from its recent latencies. */
export class Estimator {
  #peakMs = initialDelayMs / 2;
  #peakAt = -Infinity;

  /** Returns how long to wait for a response before also trying another node. */
  delayMs(): number {
    const limitMs = performance.now() - this.#peakAt > peakLifetimeMs ? initialDelayMs : maxDelayMs;
    return Math.max(Math.min(2 * this.#peakMs, limitMs), minDelayMs);
  }

  /** Records the latency of a response that has just arrived. It may be an outage, so the request's delay caps it. */
  observe(elapsedMs: number, delayMs: number): void {
    const latencyMs = Math.min(elapsedMs, Math.max(delayMs, initialDelayMs));
    const now = performance.now();
    if (latencyMs >= this.#peakMs || now - this.#peakAt > peakWindowMs) [this.#peakMs, this.#peakAt] = [latencyMs, now];
  }
}
