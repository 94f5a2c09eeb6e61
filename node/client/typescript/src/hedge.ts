// Computes the hedging delay: how long to wait for a response before also sending the request to another node. The Go
// package node/internal/hedge implements the same rules and explains them.

export const initialMs = 250;
const leastMs = 40;
export const longestMs = 3000;
/** For uniform requests, the cap is this or `spread` times the current latency, whichever is greater. */
const longestWhenFastMs = 1000;
/** Each sample is the highest latency in one period, so a leader change produces only one slow sample. */
const periodMs = 100;
const samples = 128;
/** The number of highest samples to ignore, so that one failover does not slow down the next. */
const outliers = 3;
/** Above initialMs, the delay is capped at `spread` times the highest median of any `stretch` consecutive samples. */
const stretch = 2 * outliers + 1;
const spread = 4;

/** Estimates the hedging delay for one kind of request from its recent latencies. */
export class Estimator {
  readonly #recent: number[] = [];
  #periodEnd = -Infinity;
  #delayMs = initialMs;
  readonly #uniform: boolean;

  /** Requests are uniform if they all take a node about the same effort, as single payments do. */
  constructor(requests: 'uniform' | 'varied') {
    this.#uniform = requests === 'uniform';
  }

  /** Returns how long to wait for a response before also trying another node. */
  delayMs(): number {
    return this.#delayMs;
  }

  /** Records the latency of a response that has just arrived. */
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
    const ignored = Math.min(outliers, Math.floor(highestFirst.length / 4)); // ignore fewer while samples are scarce
    const n = Math.min(stretch, this.#recent.length);
    const sustained = highestMedian(this.#recent, n);
    const current = highestMedian(this.#recent.slice(-n), n);
    let most = Math.min(Math.max(spread * sustained, initialMs), longestMs);
    if (this.#uniform) most = Math.min(most, Math.max(spread * current, longestWhenFastMs));
    this.#delayMs = Math.max(Math.min(2 * highestFirst[ignored], most), leastMs);
  }
}

/** Returns the highest median of any n consecutive values. If n is even, the lower middle value is the median. */
function highestMedian(values: number[], n: number): number {
  let highest = 0;
  for (let i = 0; i + n <= values.length; i++) {
    const sorted = values.slice(i, i + n).sort((a, b) => a - b);
    highest = Math.max(highest, sorted[Math.floor((n - 1) / 2)]);
  }
  return highest;
}
