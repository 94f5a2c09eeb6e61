// Renders everything that claims to be true now: the verdict, the title, the leader, the number of live machines and
// the state of the connection. One function draws them all, so that none of them can outlive the connection.
import { isResponding } from './cluster.js';
import { byId, clock, el, put, putMessage } from './dom.js';

const linkTexts = { live: 'Live', lost: 'Reconnecting', paused: 'Paused', denied: 'Needs a token' };

let last = null; // the latest cluster event
let lastAt = Date.now(); // when that event arrived, or when the page was opened
let countdown = 0;

// showLive shows a cluster event that has just arrived.
export function showLive(cluster) {
  last = cluster;
  lastAt = Date.now();
  show('live');
}

// show draws the headline for a state of the connection. retryAt is the time of the next attempt, if there is one.
export function show(state, retryAt) {
  const current = state === 'live' ? last : null;
  const verdict = current?.verdict ?? {
    level: 'unknown', text: `UNKNOWN: no connection to ${last?.node ?? 'the node'} since ${clock(lastAt)}`,
  };
  const [heading] = /^[A-Z ]*[A-Z]/.exec(verdict.text) ?? [];
  const title = [heading, current?.leader && `${current.leader} leads`, last?.chain_id, 'baton'];
  put(document.querySelector('title'), title.filter(Boolean).join(' · '));
  document.body.classList.toggle('stale', !current);
  byId('link').dataset.state = state;
  put(byId('link-text'), linkTexts[state]);
  put(byId('leader'), current ? current.leader || 'Nobody' : 'Unknown');
  put(byId('seen-at'), !current && last ? ` at ${clock(lastAt)}` : '');
  if (!current) for (const id of ['gap', 'gap-note']) put(byId(id), '–'); // timeline.js draws them only while live
  showVerdict(verdict);
  showMachines(current);
  showBanner(retryAt);
}

function showVerdict({ level, text, next, notes }) {
  if (byId('verdict').dataset.level !== level) byId('verdict').dataset.level = level;
  putMessage(byId('verdict-text'), text);
  putMessage(byId('verdict-next'), next ? `Next: ${next}` : '');
  const list = byId('verdict-notes');
  const lines = notes ?? [];
  while (list.children.length > lines.length) list.lastChild.remove();
  lines.forEach((line, i) => putMessage(list.children[i] ?? list.appendChild(el('li')), line));
}

// showMachines counts the responding machines of cluster c, which is null if the cluster's state is unknown.
function showMachines(c) {
  if (!c) {
    put(byId('quorum'), '–').className = '';
    put(byId('quorum-note'), '–');
    return;
  }
  const voters = c.members.filter((m) => m.voter);
  const up = voters.filter(isResponding).length;
  // A machine that was demoted for being down still counts as missing. A machine that left on request does not.
  const machines = c.members.filter((m) => !m.held);
  const running = machines.filter(isResponding).length;
  put(byId('quorum'), `${running} of ${machines.length}`);
  put(byId('quorum-note'), machines.length === voters.length ? `${c.quorum} needed`
    : `${up} of ${voters.length} voters, ${c.quorum} needed`);
  byId('quorum').classList.toggle('ill', up < c.quorum);
  byId('quorum').classList.toggle('warn', up >= c.quorum && running < machines.length);
}

// showBanner counts down to the next attempt to connect, or hides the banner if no attempt is planned.
function showBanner(retryAt) {
  clearInterval(countdown);
  byId('lost').hidden = !retryAt;
  if (!retryAt) return;
  put(byId('lost-text'), `The connection to ${last?.node ?? 'the node'} is lost. The data may be out of date.`);
  const links = (last?.members ?? []).filter((m) => m.id !== last.node).flatMap(linkToNode);
  if (links.join() !== [...byId('lost-links').children].join()) byId('lost-links').replaceChildren(...links);
  byId('lost-others').hidden = links.length === 0;
  const count = () => {
    put(byId('lost-next'), `Retrying in ${Math.max(0, Math.ceil((retryAt - performance.now()) / 1000))} s.`);
  };
  count();
  countdown = setInterval(count, 250);
}

// linkToNode returns a list with a link to a member's page. The address is self-reported and therefore untrusted, so
// the list is empty for anything other than http or https.
function linkToNode({ id, api }) {
  const url = URL.parse(api);
  if (url?.protocol !== 'http:' && url?.protocol !== 'https:') return [];
  return [el('a', { href: `${url.origin}/`, rel: 'noreferrer' }, id)];
}
