// Entry point of the status page: routes events from the stream to the modules that render them.
import * as bridges from './bridges.js';
import * as chain from './chain.js';
import { forgetLease, showCluster } from './cluster.js';
import * as data from './data.js';
import { byId, getJSON } from './dom.js';
import * as headline from './headline.js';
import * as search from './search.js';
import { Stream } from './stream.js';
import * as timeline from './timeline.js';

let last = null; // the latest cluster event

// reloadIfReplaced reloads the page unless the node still has the latest block from before the connection was lost.
// A restart of `baton dev`, a restore or a recovery may have replaced the chain, which outdates every panel.
async function reloadIfReplaced(before, now) {
  let hash = now.height === before.height ? now.tip_hash : '';
  if (now.height > before.height) {
    hash = await getJSON(`/v1/blocks/${before.height}`).then((b) => b.hash, (e) => (e.status ? '' : null));
  }
  if (hash === null) setTimeout(reloadIfReplaced, 1000, before, now); // a reload would end on the browser's error page
  else if (hash !== before.tip_hash) location.reload();
}

const stream = new Stream({
  open(c) {
    if (last) reloadIfReplaced(last, c);
    byId('token')?.form.remove();
    chain.refresh();
    data.refresh();
    timeline.refresh();
  },
  close(state, retryAt) {
    headline.show(state, retryAt);
    forgetLease();
  },
  events: {
    block(b) {
      chain.addBlock(b);
      data.refresh();
    },
    tx_failed: chain.addRejected,
    leader: timeline.refresh,
    cluster(c) {
      headline.showLive(c);
      showCluster(c);
      search.setHasLeader(Boolean(c.leader));
      timeline.setMembers(c.members.map((m) => m.id));
      if (c.leader !== last?.leader || c.term !== last.term) timeline.refresh();
      last = c;
    },
  },
});

byId('lost-now').addEventListener('click', () => stream.connect());
search.setUp();
data.setUp();
bridges.watch();
stream.connect();
