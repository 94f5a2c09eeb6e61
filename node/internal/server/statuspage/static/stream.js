// Reads the node's event stream, and reconnects when the connection is lost.
import { request } from './dom.js';

// Every node sends several cluster events per second, even during an outage. Only those events reset the timeout,
// because neither a heartbeat nor a block shows that the verdict is still true.
const idleTimeoutMs = 4000;
const hiddenTimeoutMs = 15000; // a hidden page closes its stream after this time
const retryDelaysMs = [500, 1000, 2000, 4000, 8000];

export class Stream {
  #source = null;
  #handlers;
  #failures = 0;
  #timer = 0; // the idle timeout while there is a source, and otherwise the next attempt
  #hide = 0;

  // handlers.events contains a function for each event type of interest. handlers.open(cluster) runs before the first
  // cluster event of each connection is dispatched. handlers.close(state, retryAt) runs whenever a connection ends,
  // with the state 'lost', 'paused' or 'denied'. Only a lost connection has a retryAt, in terms of performance.now().
  constructor(handlers) {
    this.#handlers = handlers;
    addEventListener('online', () => this.#source || this.connect());
    document.addEventListener('visibilitychange', () => {
      clearTimeout(this.#hide);
      if (document.hidden) this.#hide = setTimeout(() => this.#close('paused'), hiddenTimeoutMs);
      else if (!this.#source) this.connect();
    });
  }

  // connect opens a new stream. It does not resume with Last-Event-ID, because handlers.open fetches summaries
  // of the latest blocks instead.
  connect() {
    this.#source?.abort();
    const source = new AbortController();
    this.#source = source;
    this.#setTimer(() => this.#close('lost'), idleTimeoutMs);
    this.#read(source).catch((failure) => {
      if (this.#source === source) this.#close(failure.status === 401 || failure.status === 403 ? 'denied' : 'lost');
    });
  }

  // read dispatches events to the handlers, and throws when the stream ends. It uses fetch, because EventSource cannot
  // send a token.
  async #read(source) {
    const answer = await request('/v1/events?cluster=1', 'text/event-stream', source.signal);
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    let opened = false;
    for (let rest = ''; ;) {
      const { value, done } = await reader.read();
      if (done || this.#source !== source) throw new Error('the stream has ended');
      const entries = (rest + value).split('\n\n');
      rest = entries.pop();
      for (const entry of entries) {
        const [, type, data] = /^event: (\w+)\ndata: ([^\n]*)/m.exec(entry) ?? [];
        if (!Object.hasOwn(this.#handlers.events, type)) continue;
        const event = JSON.parse(data);
        if (type === 'cluster') {
          this.#failures = 0;
          this.#setTimer(() => this.#close('lost'), idleTimeoutMs);
          if (!opened) this.#handlers.open(event);
          opened = true;
        }
        this.#handlers.events[type](event);
      }
    }
  }

  #setTimer(action, ms) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(action, ms);
  }

  #close(state) {
    clearTimeout(this.#timer);
    this.#source?.abort();
    this.#source = null;
    if (state !== 'lost') {
      this.#handlers.close(state);
      return;
    }
    const delay = retryDelaysMs[Math.min(this.#failures++, retryDelaysMs.length - 1)];
    this.#setTimer(() => this.connect(), delay);
    this.#handlers.close(state, performance.now() + delay);
  }
}
