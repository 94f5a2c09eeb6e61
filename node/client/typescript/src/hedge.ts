// Decides when a request without an answer is also sent to another node. The Go package node/internal/hedge has the
// same rules, and their reasons.

const initialMs = 250;
const leastMs = 40;
export const longestMs = 3000;
/** A sample is the highest latency among the answers of one period, so a change of the leader is one sample. */
const periodMs = 100;
const samples = 128;
/** So many of the highest samples are ignored, so that a failover does not slow down the next one. */
const outliers = 3;
/** Above initialMs, the delay is at most spread times the median of the newest samples: outages do not raise it. */
const newestSamples = 2 * outliers + 1;
const spread = 8;

/** The recent latencies of one kind of request. */
export class Estimator {
  readonly #recent: number[] = [];
  #periodEnd = -Infinity;

  /** Returns how long to wait for an answer before another node is asked too: twice the highest usual latency. */
  delayMs(): number {
    if (this.#recent.length === 0) return initialMs;
    const highestFirst = [...this.#recent].sort((a, b) => b - a);
    const ignored = Math.min(outliers, Math.floor(highestFirst.length / 4)); // a few samples have no outliers yet
    const newest = this.#recent.slice(-newestSamples).sort((a, b) => a - b);
    const present = newest[Math.floor((newest.length - 1) / 2)];
    const most = Math.min(Math.max(spread * present, initialMs), longestMs);
    return Math.max(Math.min(2 * highestFirst[ignored], most), leastMs);
  }

  /** Records the latency of an answer that has just arrived. */
  observe(latencyMs: number): void {
    const now = performance.now();
    if (now < this.#periodEnd) {
      this.#recent.push(Math.max(this.#recent.pop()!, latencyMs));
      return;
    }
    this.#periodEnd = now + periodMs;
    this.#recent.push(latencyMs);
    if (this.#recent.length > samples) this.#recent.shift();
  }
}
