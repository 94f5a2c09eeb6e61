// Renders the chain's position, the leader's lease, and the state of every member.
import { byId, el, length, number, put, putMessage, short, size } from './dom.js';

const still = matchMedia('(prefers-reduced-motion: reduce)');

// ---- the lease

let lease = { left: 0, full: 0, at: 0, known: false, led: false };
let drawn = 0;
let last = 0;
let textAt = -1000;

// remaining returns the milliseconds left on the last reported lease, which may have been renewed since. The elapsed
// time is clamped to zero, because an animation frame's timestamp can be earlier than the report.
const remaining = (now) => Math.max(0, lease.left - Math.max(0, now - lease.at));

function draw(now) {
  const fill = byId('lease-fill');
  const target = lease.full > 0 ? Math.min(1, remaining(now) / lease.full) : 0;
  if (still.matches || !lease.led) {
    drawn = target > 0 ? 1 : 0;
  } else {
    // The lease is renewed many times a second. Smooth the bar, but let it drain if the renewals stop.
    drawn += (target - drawn) * (1 - Math.exp(-(now - last) / 140));
    if (drawn < 0.004) drawn = 0;
  }
  last = now;
  fill.style.transform = `scaleX(${drawn.toFixed(4)})`;
  const state = !lease.known ? 'unknown' : lease.full === 0 ? 'off' : target > 0 ? 'held' : 'none';
  if (byId('lease').dataset.state !== state) {
    byId('lease').dataset.state = state;
    textAt = 0;
  }
  if (now - textAt > 500) {
    textAt = now;
    put(byId('lease-left'), {
      unknown: '–', off: 'disabled', none: 'no lease',
      held: still.matches ? 'held' : `${number(Math.round(drawn * lease.full))} of ${number(lease.full)} ms left`,
    }[state]);
  }
  requestAnimationFrame(draw);
}
requestAnimationFrame(draw);

export function forgetLease() {
  lease = { ...lease, left: 0, known: false };
}

// ---- members

const words = {
  leader: 'leader', follower: 'follower', pre_candidate: 'pre-candidate', candidate: 'candidate', learner: 'learner', '': 'unknown',
};
const labels = {
  height: 'Height', lag: 'Behind', term: 'Term', rtt: 'Ping', addr: 'Address', version: 'Version', disk: 'Free disk',
};
const cards = new Map();
const reportTTLMs = 5000;

// isResponding matches health.IsResponding, so that the page's counts agree with the verdict.
export const isResponding = (m) => m.alive && !m.unreachable && m.report_age_ms >= 0 && m.report_age_ms <= reportTTLMs;

function card(id) {
  const parts = Object.fromEntries(Object.keys(labels).map((key) => [key, el('dd', { class: key })]));
  const name = el('h3', {}, id);
  const state = el('p', { class: 'state' });
  const health = el('p', { class: 'health' });
  const progress = el('progress', { max: 1, 'aria-label': `progress of ${id}` });
  const node = el('li', { class: 'member' }, el('div', { class: 'head' }, name, state), progress,
    el('dl', {}, ...Object.keys(labels).map((key) => el('div', {}, el('dt', {}, labels[key]), parts[key]))), health);
  return { node, state, health, progress, ...parts };
}

function showMember(m, cluster) {
  let c = cards.get(m.id);
  if (!c) cards.set(m.id, (c = card(m.id)));
  const known = m.report_age_ms >= 0;
  const leads = m.id === cluster.leader;
  const responding = isResponding(m);
  const kind = !responding ? 'dead' : leads ? 'leader' : m.syncing ? 'syncing' : m.voter ? 'voter' : 'learner';
  if (c.node.dataset.kind !== kind) c.node.dataset.kind = kind;
  put(c.addr, m.addr);
  put(c.version, m.version || '–');
  const has = (reason) => Boolean(m.problems?.some((p) => p.reason === reason));
  put(c.disk, m.free_bytes || has('disk_full') ? size(m.free_bytes ?? 0) : '–');
  c.disk.classList.toggle('warn', has('disk_low'));
  c.disk.classList.toggle('ill', has('disk_full'));
  let state = leads ? words.leader : words[m.state] ?? m.state;
  if (!responding) state = 'unreachable';
  else if (m.syncing) state = 'syncing';
  else if (leads) state = words.leader;
  else if (m.state === 'leader') state = 'taking over';
  else if (!m.voter && m.held) state = 'left';
  put(c.state, state);
  put(c.height, known ? number(m.height) : '–');
  put(c.lag, responding && cluster.leader ? (m.lag > 0 ? `${number(m.lag)} blocks` : 'caught up') : '–');
  put(c.term, known ? number(m.term) : '–');
  put(c.rtt, m.id === cluster.node ? 'self' : m.rtt_us > 0 && m.alive ? length(m.rtt_us / 1000).replace('<1 ms', `${(m.rtt_us / 1000).toFixed(1)} ms`) : '–');
  const total = m.height + m.lag;
  const done = known && total > 0 ? m.height / total : 0;
  if (Math.abs(c.progress.value - done) > 0.0005 || c.progress.value === 0) c.progress.value = done;
  putMessage(c.health, !known ? 'No report since this node started'
    : !responding ? `Last report ${length(m.report_age_ms)} ago`
    : m.health !== 'ok' ? m.health
    : !m.ready ? (m.syncing ? `${number(Math.floor(done * 1000) / 10)} % of the blocks` : 'Not ready')
    : `Up for ${length(m.uptime_ms)}`);
  c.health.classList.toggle('ill', known && (!responding || m.health !== 'ok' || !m.ready));
  return c.node;
}

function same(list, nodes) {
  return list.children.length === nodes.length && nodes.every((n, i) => list.children[i] === n);
}

// showCluster updates the page from a cluster event.
export function showCluster(c) {
  const leader = c.members.find((m) => m.id === c.leader);
  put(byId('chain'), `${c.chain_id} · ${c.chain_version}`);
  put(byId('node'), c.node);
  put(byId('server'), c.node);
  byId('main').dataset.led = String(Boolean(c.leader));
  put(byId('term'), number(c.term));
  put(byId('height'), number(c.height));
  put(byId('tip'), short(c.tip_hash));
  byId('tip').title = c.tip_hash;

  // The leader's report is report_age_ms old, so subtract that from the lease.
  const left = leader ? Math.max(0, leader.lease_ms - Math.max(0, leader.report_age_ms)) : 0;
  lease = { left, full: c.lease_full_ms, at: performance.now(), known: true, led: Boolean(leader) };

  const nodes = c.members.map((m) => showMember(m, c));
  const list = byId('members');
  if (!same(list, nodes)) list.replaceChildren(...nodes);
  const admissions = [];
  if (c.invited?.length) admissions.push(`Invited: ${c.invited.join(', ')}.`);
  if (c.removed?.length) admissions.push(`Removed: ${c.removed.join(', ')}.`);
  byId('admissions').hidden = admissions.length === 0;
  put(byId('admissions'), admissions.join(' '));
}
