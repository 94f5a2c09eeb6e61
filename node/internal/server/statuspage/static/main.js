// Entry point of the status page: routes events from the stream to the modules that render them.
import * as bridges from './bridges.js';
import * as chain from './chain.js';
import { forgetLease, showCluster } from './cluster.js';
import * as data from './data.js';
import * as search from './search.js';
import { Stream } from './stream.js';
import * as timeline from './timeline.js';

let known = ''; // leader and term from the latest cluster event

const stream = new Stream({
  open() {
    chain.forgetBlocks();
    chain.refresh();
    data.refresh();
    timeline.refresh();
  },
  lost: forgetLease,
  block(b) {
    chain.addBlock(b);
    data.refresh();
  },
  tx_failed: chain.addRejected,
  leader: timeline.refresh,
  member() {}, // the next cluster event shows the change
  cluster(c) {
    stream.setOtherNodes(c);
    showCluster(c);
    search.setHasLeader(Boolean(c.leader));
    timeline.setMembers(c.members.map((m) => m.id));
    if (known !== `${c.leader}/${c.term}`) {
      known = `${c.leader}/${c.term}`;
      timeline.refresh();
    }
  },
});

search.setUp();
data.setUp();
bridges.watch();
stream.connect();
