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
/** Above initialMs, the delay is at most spread times the highest median of any stretch of consecutive samples. */
const stretch = 2 * outliers + 1;
const spread = 4;

/** The recent latencies of one kind of request. */
export class Estimator {
  readonly #recent: number[] = [];
  #periodEnd = -Infinity;
  #delayMs = initialMs;

  /** Returns how long to wait for an answer before another node is asked too. */
  delayMs(): number {
    return this.#delayMs;
  }

  /** Records the latency of an answer that has just arrived. */
  observe(latencyMs: number): void {
    const now = performance.now();
    const newest = this.#recent.length - 1;
    if (now >= this.#periodEnd) {
      this.#periodEnd = now + periodMs;
      this.#recent.push(latencyMs);
      if (this.#recent.length > samples) this.#recent.shift();
    } else if (latencyMs > this.#recent[newest]) {
      this.#recent[newest] = latencyMs;
    } else {
      return;
    }
    const highestFirst = [...this.#recent].sort((a, b) => b - a);
    const ignored = Math.min(outliers, Math.floor(highestFirst.length / 4)); // a few samples have no outliers yet
    const sustained = highestMedian(this.#recent, Math.min(stretch, this.#recent.length));
    const most = Math.min(Math.max(spread * sustained, initialMs), longestMs);
    this.#delayMs = Math.max(Math.min(2 * highestFirst[ignored], most), leastMs);
  }
}

/** Returns the highest median of any n consecutive values. Of two middle values the lower one counts. */
function highestMedian(values: number[], n: number): number {
  let highest = 0;
  for (let i = 0; i + n <= values.length; i++) {
    const sorted = values.slice(i, i + n).sort((a, b) => a - b);
    highest = Math.max(highest, sorted[Math.floor((n - 1) / 2)]);
  }
  return highest;
}
