// A proxy in front of a real node that can falsify responses, stay silent and break connections.
import { createServer } from 'node:http';

export class Proxy {
  // answer(request, forward) returns { status, text } for non-streaming requests. forward() returns the node's
  // response.
  answer = (_request, forward) => forward();
  // frame(text) returns the text to send in place of a stream entry. Returning null breaks the connection in mid-entry.
  frame = (text) => text;
  // A stream ends after this many events.
  eventsPerStream = Infinity;
  requests = [];

  static async start(node) {
    const proxy = new Proxy();
    proxy.server = createServer((request, response) =>
      proxy.#serve(node, request, response).catch(() => response.destroy()),
    );
    await new Promise((resolve) => proxy.server.listen(0, '127.0.0.1', resolve));
    proxy.url = `http://127.0.0.1:${proxy.server.address().port}`;
    return proxy;
  }

  // edit modifies successful responses for paths that start with prefix. change receives the parsed JSON, and may
  // return a replacement.
  edit(prefix, change) {
    this.answer = async ({ url }, forward) => {
      const answer = await forward();
      if (!url.startsWith(prefix) || answer.status !== 200) return answer;
      const value = JSON.parse(answer.text);
      return { ...answer, text: JSON.stringify((await change(value)) ?? value) };
    };
  }

  async #serve(node, request, response) {
    const { url, method } = request;
    const body = method === 'POST' ? Buffer.concat(await request.toArray()).toString() : undefined;
    this.requests.push({ url, body });
    const headers = { 'Access-Control-Allow-Origin': '*', 'Access-Control-Expose-Headers': '*' };
    const gone = new AbortController();
    response.on('close', () => gone.abort());
    const send = () => fetch(node + url, { method, body, signal: gone.signal });
    if (url.startsWith('/v1/events')) return this.#stream(await send(), response, headers);
    const { status, text, height, retryAfter } = await this.answer({ url, body }, async () => {
      const real = await send();
      return { status: real.status, text: await real.text(), height: real.headers.get('Baton-Height') };
    });
    if (retryAfter) response.setHeader('Retry-After', retryAfter);
    response.writeHead(status, { ...headers, ...(height && { 'Baton-Height': height }) }).end(text);
  }

  async #stream(real, response, headers) {
    response.writeHead(real.status, headers).flushHeaders();
    let rest = '';
    let events = 0;
    for await (const piece of real.body.pipeThrough(new TextDecoderStream())) {
      const frames = (rest + piece).split(/(?<=\n\n)/);
      rest = frames.at(-1).endsWith('\n\n') ? '' : frames.pop();
      for (const frame of frames) {
        const changed = frame.includes('event: app') ? this.frame(frame) : frame;
        if (changed === null) return response.write(frame.slice(0, -20), () => response.destroy());
        response.write(changed);
        if (frame.includes('event: app') && ++events === this.eventsPerStream) return response.end();
      }
    }
    response.end(rest);
  }

  close() {
    this.server.closeAllConnections();
    this.server.close();
  }
}
