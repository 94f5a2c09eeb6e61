// Reads the node's event stream, and reconnects when the connection is lost.
import { byId, clean, el, put, request } from './dom.js';

const silence = 4000; // idle timeout in ms; a healthy stream delivers several events per second
const hiddenFor = 15000; // ms after which a hidden page closes its stream
const types = ['block', 'leader', 'tx_failed', 'member', 'cluster'];
const waits = [500, 1000, 2000, 4000, 8000];

export class Stream {
  #source = null;
  #handlers;
  #tries = 0;
  #watchdog = 0;
  #retry = 0;
  #tick = 0;
  #hide = 0;
  #node = 'the node';
  #others = [];

  // handlers: {open(), block(e), leader(e), tx_failed(e), member(e), cluster(e)}
  constructor(handlers) {
    this.#handlers = handlers;
    byId('lost-now').addEventListener('click', () => this.connect());
    addEventListener('online', () => this.#source || this.connect());
    document.addEventListener('visibilitychange', () => {
      clearTimeout(this.#hide);
      if (document.hidden) this.#hide = setTimeout(() => this.#pause('Paused'), hiddenFor);
      else if (!this.#source) this.connect();
    });
  }

  // connect opens a new stream. It does not resume with Last-Event-ID, because handlers.open fetches summaries
  // of the latest blocks instead.
  connect() {
    this.#end();
    const source = new AbortController();
    this.#source = source;
    this.#resetWatchdog();
    this.#read(source).catch((failure) => {
      if (this.#source !== source) return;
      if (failure.status === 401 || failure.status === 403) this.#pause('Needs a token');
      else this.#lost();
    });
  }

  // read dispatches events to the handlers, and throws when the stream ends. It uses fetch, because EventSource cannot
  // send a token.
  async #read(source) {
    const answer = await request('/v1/events?cluster=1', 'text/event-stream', source.signal);
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ''; ;) {
      const { value, done } = await reader.read();
      if (done || this.#source !== source) throw new Error('the stream has ended');
      const entries = (rest + value).split('\n\n');
      rest = entries.pop();
      for (const entry of entries) {
        const [, type, data] = /^event: (\w+)\ndata: ([^\n]*)/m.exec(entry) ?? [];
        if (!types.includes(type)) continue;
        this.#resetWatchdog();
        if (type === 'cluster' && this.#tries >= 0) this.#onLive();
        this.#handlers[type](JSON.parse(data));
      }
    }
  }

  // setOtherNodes stores the addresses of the other nodes' pages.
  setOtherNodes(cluster) {
    this.#node = cluster.node;
    this.#others = cluster.members.filter((m) => m.id !== cluster.node && m.api).map((m) => ({ id: m.id, api: m.api }));
  }

  #resetWatchdog() {
    clearTimeout(this.#watchdog);
    this.#watchdog = setTimeout(() => this.#lost(), silence);
  }

  // onLive runs when the first cluster event arrives. It marks the page as live again.
  #onLive() {
    this.#tries = -1;
    byId('lost').hidden = true;
    document.body.classList.remove('stale');
    byId('link').dataset.state = 'live';
    put(byId('link-text'), 'Live');
    this.#handlers.open();
  }

  #lost() {
    this.#end();
    this.#tries = Math.max(this.#tries, 0);
    const wait = waits[Math.min(this.#tries, waits.length - 1)];
    this.#tries++;
    const due = performance.now() + wait;
    this.#retry = setTimeout(() => this.connect(), wait);
    document.body.classList.add('stale');
    byId('link').dataset.state = 'lost';
    put(byId('link-text'), 'Reconnecting');
    put(byId('lost-text'), `The connection to ${this.#node} is lost. The data may be out of date.`);
    this.#showOtherNodes();
    byId('lost').hidden = false;
    const count = () => put(byId('lost-next'), `Retrying in ${Math.max(0, Math.ceil((due - performance.now()) / 1000))} s.`);
    count();
    this.#tick = setInterval(count, 250);
    this.#handlers.lost();
  }

  // showOtherNodes shows links to the pages of the other nodes. The addresses are self-reported and therefore
  // untrusted, so anything other than http or https is dropped.
  #showOtherNodes() {
    const links = [];
    for (const { id, api } of this.#others) {
      let url;
      try {
        url = new URL(api);
      } catch {
        continue;
      }
      if (url.protocol !== 'http:' && url.protocol !== 'https:') continue;
      links.push(el('a', { href: url.origin + '/', rel: 'noreferrer', title: clean(url.origin) }, id), ' ');
    }
    byId('lost-links').replaceChildren(...links);
    byId('lost-others').hidden = links.length === 0;
  }

  #pause(text) {
    this.#end();
    this.#tries = 0;
    byId('link').dataset.state = 'connecting';
    put(byId('link-text'), text);
    document.body.classList.add('stale');
  }

  #end() {
    clearTimeout(this.#watchdog);
    clearTimeout(this.#retry);
    clearInterval(this.#tick);
    if (this.#source) this.#source.abort();
    this.#source = null;
  }
}
