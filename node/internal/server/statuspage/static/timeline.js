// Renders the leader history, as recorded by the node that serves this page.
import { byId, clock, day, el, getJSON, length, number, put, table } from './dom.js';

const rows = 6;
const letterPixels = 9; // maximum width of one character in a bar's label
let data = null; // {earlier, spans, at}: at is performance.now() when the response arrived
let ids = []; // ids of the lanes
let lanes = [];
let gapPool = null;
let unknown = null; // elements for the time before the node started
let fetching = null;
let again = false;
let periodChosen = false; // the user selected the period

const show = table(byId('changes'), rows, [{}, {}, { class: 'num' }, { class: 'num' }, { class: 'num' }, {}]);

// refresh fetches the history. Calls made while a request is in flight are merged into one follow-up request.
export async function refresh() {
  if (fetching) {
    again = true;
    return fetching;
  }
  fetching = getJSON('/v1/leaders')
    .then((leaders) => {
      data = { earlier: [], ...leaders, at: performance.now() };
      render();
      // The reason for a new election arrives only with the leader's next report, so fetch again shortly.
      const now = leaders.spans.at(-1);
      if (now?.leader && !now.reason && now.us < 5e6) setTimeout(refresh, 500);
    })
    .catch(() => {}) // the event stream detects that the node is gone
    .finally(() => {
      fetching = null;
      if (again) {
        again = false;
        refresh();
      }
    });
  return fetching;
}

// setMembers creates a lane for each member and for each former leader.
export function setMembers(members) {
  const led = data ? [...data.earlier, ...data.spans].map((s) => s.leader).filter(Boolean) : [];
  const now = [...new Set([...members, ...led])].sort();
  if (now.length === ids.length && now.every((id, i) => id === ids[i])) return;
  ids = now;
  const over = el('div', { class: 'over' });
  gapPool = pool(over, 'gap');
  unknown = pool(over, 'before');
  lanes = ids.map((id) => {
    const track = el('div', { class: 'track' });
    const node = el('div', { class: 'lane' }, el('span', { class: 'name' }, id), track);
    return { id, node, segments: pool(track, 'span'), elections: pool(track, 'elected') };
  });
  byId('lanes').replaceChildren(...lanes.map((l) => l.node), over);
  render();
}

// pool returns a pool of reusable elements under parent. Its place method shows one element for each mark.
function pool(parent, className) {
  const nodes = [];
  return {
    place(marks) {
      while (nodes.length < marks.length) {
        nodes.push(el('div', { class: className }));
        parent.append(nodes.at(-1));
      }
      nodes.forEach((node, i) => {
        const mark = marks[i];
        node.hidden = !mark;
        if (!mark) return;
        node.style.setProperty('--left', mark.left); // a transform moves the element without a new layout
        node.style.width = `${mark.width}%`;
        node.classList.toggle('now', Boolean(mark.now));
        put(node, mark.label ?? '');
      });
    },
  };
}

// spans returns the history with begin and end as ages in ms.
function spans() {
  let end = 0;
  const out = [];
  for (let i = data.spans.length - 1; i >= 0; i--) {
    const s = data.spans[i];
    const ms = s.us / 1000 + (i === data.spans.length - 1 ? performance.now() - data.at : 0);
    out.unshift({ ...s, ms, end, begin: end + ms });
    end += ms;
  }
  return out;
}

export function render() {
  if (!data || document.hidden || document.body.classList.contains('stale')) return;
  const all = spans();
  const since = all.length > 0 ? all[0].begin : 0;
  const earlier = data.earlier.map((s) => ({ ...s, begin: since + all[0].from - s.from }));
  const oldest = earlier[0]?.begin ?? since;
  if (!periodChosen) fit(oldest);
  const chosen = byId('windows').querySelector('input:checked').value;
  const span = chosen === 'all' ? Math.max(oldest, 10_000) : Number(chosen) * 1000;
  const at = (age) => 100 * (1 - Math.min(age, span) / span);
  const seen = all.filter((s) => s.end < span);
  const trackPixels = byId('lanes').lastElementChild?.clientWidth;
  for (const lane of lanes) {
    lane.segments.place(seen.filter((s) => s.leader === lane.id).map((s) => {
      const left = at(s.begin);
      const width = at(s.end) - left;
      const label = `term ${number(s.term)}`;
      return { left, width, now: s.end === 0, label: width / 100 * trackPixels > label.length * letterPixels ? label : '' };
    }));
    lane.elections.place(earlier.filter((s) => s.leader === lane.id && s.begin <= span)
      .map((s) => ({ left: at(s.begin), width: 0 })));
  }
  const first = data.dropped === 0 ? all[0] : null; // the span before the first known leader is startup, not a gap
  gapPool?.place(seen.filter((s) => s.leader === '' && (s !== first || s.end === 0))
    .map((s) => ({ left: at(s.begin), width: at(s.end) - at(s.begin) })));
  unknown?.place(data.dropped === 0 && since < span ? [{ left: 0, width: at(since), label: '' }] : []);
  put(byId('axis-from'), `${length(span)} ago`);
  put(byId('axis-mid'), `${length(span / 2)} ago`);

  show(changes(all));
  const now = all.at(-1);
  put(byId('since'), now ? (now.leader ? `for ${length(now.ms)}` : `nobody for ${length(now.ms)}`) : '–');
  const gap = all.findLast((s, i) => s.leader === '' && i > 0);
  put(byId('gap'), gap ? length(gap.ms) : 'none');
  put(byId('gap-note'), gap ? (gap.end === 0 ? 'without a leader now' : `without a leader, ${length(gap.end)} ago`) : `without a leader in ${length(since)}`);
  byId('gap').classList.toggle('ill', gap?.end === 0);
}

// changes returns the rows of the table, newest first.
function changes(all) {
  const row = (s, gap, led) => [
    `${day(s.from)} ${clock(s.from, true)}`, s.leader || 'nobody', s.term ? number(s.term) : '–', gap, led, s.reason,
  ];
  const out = data.earlier.slice(-rows).map((s) => row(s, '–', '–')).reverse();
  all.forEach((s, i) => {
    if (s.leader === '' && i !== all.length - 1) return;
    const before = all[i - 1];
    let gap = 'none';
    if (s.leader === '' || !before) gap = '–';
    else if (before.leader === '') gap = i === 1 && data.dropped === 0 ? 'start' : length(before.ms);
    out.unshift(row(s, gap, s.leader ? length(s.ms) : '–'));
  });
  return out;
}

// fit selects the shortest period of up to an hour that shows the whole history.
function fit(since) {
  const all = [...byId('windows').querySelectorAll('input')];
  const input = all.find((i) => Number(i.value) * 1000 >= since) ?? all[2];
  input.checked = true;
}

byId('windows').addEventListener('change', () => {
  periodChosen = true;
  render();
});
setInterval(render, 1000);
