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

const recheckMs = 2000;
let last = null; // the latest cluster event

// reloadIfReplaced reloads the page unless the node still has the latest block from before the connection was lost.
// A restart of `baton dev`, a restore or a recovery may have replaced the chain, which outdates every panel.
async function reloadIfReplaced({ height, tip_hash }) {
  try {
    if ((await getJSON(`/v1/blocks/${height}`)).hash !== tip_hash) location.reload();
  } catch (e) {
    if (e.status === 404) location.reload();
    else if (e.status !== 401 && e.status !== 403) setTimeout(reloadIfReplaced, recheckMs, { height, tip_hash });
  }
}

const stream = new Stream({
  open(c) {
    if (last && last.tip_hash !== c.tip_hash) reloadIfReplaced(last);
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
