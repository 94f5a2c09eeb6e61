// A browser opens at most six HTTP/1.1 connections to an address, for all tabs together. If event streams occupied them
// all, no payment could be sent. The streams of all tabs therefore share four connections, and take turns if there are
// more streams. Nothing is lost between two turns, because a stream resumes at its position.
import { type Frame, childSignal } from './http.js';

const connections = 4;
/** How long a stream keeps its connection while another stream is waiting, in milliseconds. */
const turnMs = 700;

/** Waits for a connection to `origin`, holds it until `signal` is aborted, and returns the name of its lock. */
function acquire(origin: string, signal: AbortSignal): Promise<string> {
  const waiting = childSignal(signal);
  const request = (name: string) =>
    new Promise<string>((resolve, reject) => {
      const hold = async () => {
        if (waiting.signal.aborted) return reject(signal.reason); // another lock was granted first
        waiting.end();
        resolve(name);
        await new Promise((release) => signal.addEventListener('abort', release));
      };
      navigator.locks.request(name, { signal: waiting.signal }, hold).catch(reject);
    });
  const names = Array.from({ length: connections }, (_, i) => `baton stream ${i} to ${origin}`);
  return Promise.any(names.map(request)).finally(waiting.end);
}

/** The turns of one event stream. */
export class Turns {
  #waitedMs = 0;
  #waitingSince: number | undefined;

  /** Returns the time on a clock that stands still while the stream waits for its turn, in milliseconds. */
  now(): number {
    return (this.#waitingSince ?? performance.now()) - this.#waitedMs;
  }

  /** Like `acquire`, but returns undefined if the page may not use locks, for example because cookies are blocked. */
  async #awaitTurn(origin: string, signal: AbortSignal): Promise<string | undefined> {
    const since = (this.#waitingSince = performance.now());
    try {
      return await acquire(origin, signal);
    } catch {
      signal.throwIfAborted();
      return undefined;
    } finally {
      this.#waitedMs += performance.now() - since;
      this.#waitingSince = undefined;
    }
  }

  /** Yields the frames of the stream at `url`, over as many connections from `open` as it takes. */
  async *frames(
    url: string,
    parent: AbortSignal,
    open: (url: string, signal: AbortSignal) => AsyncGenerator<Frame, never>,
  ): AsyncGenerator<Frame, never> {
    // Node.js has no such limit, and a page without TLS has no locks.
    if (!globalThis.isSecureContext) return yield* open(url, parent);
    for (const target = new URL(url, globalThis.location.href); ; ) {
      const { signal, end } = childSignal(parent);
      try {
        const lock = await this.#awaitTurn(target.origin, signal);
        if (lock === undefined) return yield* open(target.href, signal);
        const grantedAt = performance.now();
        let received = 0;
        const giveWay = async () => {
          // The first frame only repeats the position, so a turn that ended before the second would gain nothing.
          if (received < 2 || performance.now() - grantedAt < turnMs) return;
          if ((await navigator.locks.query()).pending?.some(({ name }) => name === lock)) end();
        };
        // The timer covers a subscriber that has stopped reading, and the heartbeats a hidden tab, whose timers are slow.
        const timer = setInterval(giveWay, turnMs);
        signal.addEventListener('abort', () => clearInterval(timer));
        for await (const frame of open(target.href, signal)) {
          received++;
          if (frame.id) {
            target.searchParams.delete('from');
            target.searchParams.set('after', frame.id);
          }
          if (frame.data === undefined) void giveWay();
          yield frame;
        }
      } catch (e) {
        if (parent.aborted || !signal.aborted) throw e;
      } finally {
        end();
      }
    }
  }
}
