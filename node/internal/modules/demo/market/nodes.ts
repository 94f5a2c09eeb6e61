// The part of the page that shows the three nodes, and provides the button that kills the leader.
import type { App, Client } from './generated/index.js';

const byId = (id: string) => document.getElementById(id)!;
const button = byId('kill') as HTMLButtonElement;
let killing = false;

export function showNodes(shop: Client<App>, urls: string[]) {
  urls.forEach((url, i) => void watch(url, byId('members').children[i] as HTMLElement));
  button.onclick = async () => {
    button.disabled = killing = true;
    byId('failover').textContent = 'Killing the leader…';
    byId('failover').textContent = await kill(shop).catch((e) => e.message);
    killing = false;
  };
}

async function kill(shop: Client<App>): Promise<string> {
  const answer = await fetch('kill', { method: 'POST' });
  if (!answer.ok) return answer.text();
  const { killed, height, ms } = await answer.json();
  const { proposer } = await shop.block(height);
  return `You killed ${killed}, and ${proposer} took over. The next payment was final ${ms} ms after the kill.`;
}

/** Keeps a card up to date with the status that its node reports. */
async function watch(url: string, card: HTMLElement) {
  card.querySelector('a')!.href = url;
  for (;;) {
    const status = await fetch(`${url}/v1/status`, { signal: AbortSignal.timeout(5000) })
      .then((answer) => (answer.ok ? answer.json() : null))
      .catch(() => null);
    card.dataset.kind = !status ? 'dead' : status.leader ? status.state : 'syncing';
    card.querySelector('.state')!.textContent = !status ? 'down' : status.leader ? status.state : 'electing';
    if (status) card.querySelector('.health')!.textContent = `Block ${status.height} · term ${status.term}`;
    button.disabled = killing || !!document.querySelector('.member[data-kind=dead]');
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}
