package protocol

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

const (
	// firstRival is the first account that belongs to a rivalClient. Normal clients own the accounts below it.
	firstRival = 4
	// aheadWait is how long a leader waits for a missing nonce before it rejects a transaction. copyTimeout is how
	// long a node waits for the leader to respond to forwarded transactions.
	aheadWait   = 30 * ms
	copyTimeout = 50 * ms
	// submissionTimeout is the time after which a client learns that the outcome is unknown.
	submissionTimeout = 200 * ms
)

// rivalClient is a client that provokes rejections. It owns one account and signs competing transactions, many with a
// nonce that is too high or already used. It submits each transaction to a single node, and sometimes resubmits it
// after a rejection.
type rivalClient struct {
	s       *sim
	account uint8
	next    uint64 // the expected next nonce
	tries   uint64
	open    map[ledgerTx]uint64 // serial number of the latest unanswered submission
	serial  uint64
}

func (r *rivalClient) loop() {
	s := r.s
	if !s.set.quiet {
		r.tries++
		r.submit(s.nodes[s.rng.IntN(len(s.nodes))],
			ledgerTx{account: r.account, nonce: r.next + s.rng.Uint64N(3), try: r.tries})
	}
	s.After(10*ms+s.rng.Between(0, 40*ms), r.loop)
}

// submit submits a transaction to n, and resubmits it if n restarts before responding.
func (r *rivalClient) submit(n *node, p ledgerTx) {
	s := r.s
	gen := n.gen
	r.serial++
	serial := r.serial
	r.open[p] = serial
	s.chk.Submitted(p.tx())
	n.Input(func(core.Instant) {
		n.submissions.submitted = append(n.submissions.submitted,
			&submission{ledgerTx: p, rivalClient: r, since: s.Now()})
	})
	s.After(400*ms, func() {
		if n.Up() && n.gen != gen && r.open[p] == serial {
			s.reached("submitted again after a restart")
			r.submit(n, p)
		}
	})
}

// onResponse is called when the client learns whether transaction p was executed or rejected.
func (r *rivalClient) onResponse(p ledgerTx, executed bool) {
	s := r.s
	delete(r.open, p)
	if executed {
		r.next = max(r.next, p.nonce+1)
		s.reached("executed")
		return
	}
	s.reached("rejected")
	s.chk.Rejected(p.tx())
	if s.rng.IntN(4) == 0 {
		s.reached("submitted again after a rejection")
		r.submit(s.nodes[s.rng.IntN(len(s.nodes))], p)
	}
}

// onTimeout is called when n cannot determine the outcome of transaction p in time. The client sometimes resubmits p to
// n.
func (r *rivalClient) onTimeout(n *node, p ledgerTx) {
	delete(r.open, p)
	if r.s.rng.IntN(2) == 0 {
		r.s.reached("submitted again without an answer")
		r.submit(n, p)
	}
}

// submissions holds a node's state for the transactions of rival clients, which may be rejected.
type submissions struct {
	// Transactions submitted to this node.
	sender    submit.Sequencer
	submitted []*submission

	// Transactions that were forwarded to this node as leader. leads is the term in which it leads, or 0.
	leads   core.Term
	pool    []*pooledTx
	unsent  []rejection
	windows map[core.NodeID]*submit.DedupWindow
}

// submission is a transaction that a client submitted to this node.
type submission struct {
	ledgerTx
	rivalClient *rivalClient
	since       time.Duration
	sent        time.Duration
	term        core.Term // term of the latest attempt sent to a leader
	number      uint64
	open        bool // the latest attempt is in flight: not answered or abandoned
	// decidedOn is the block whose state the leader used to reject the latest attempt, or nil.
	decidedOn *replication.Ref
}

// pooledTx is a transaction in the leader's pool, along with the forwarding attempts that delivered it.
type pooledTx struct {
	ledgerTx
	since  time.Duration
	copies []txCopy
}

type txCopy struct {
	origin *node
	number uint64
}

type rejection struct {
	ledgerTx
	txCopy
	at replication.Ref
}

func (n *node) startSubmissions() {
	if !n.s.opt.Rejections {
		return
	}
	st := n.Core().Status()
	n.submissions = submissions{
		sender: submit.NewSequencer(st.Inc, st.Boot), windows: map[core.NodeID]*submit.DedupWindow{},
	}
	n.runSubmissions(n.gen)
}

func (n *node) runSubmissions(gen int) {
	if gen != n.gen {
		return
	}
	n.Input(func(now core.Instant) {
		n.leadership()
		n.rejectInvalid()
		n.completeSubmissions()
		n.sendCopies()
		n.tryBuild(now)
	})
	n.s.After(5*ms+n.s.rng.Between(0, 10*ms), func() { n.runSubmissions(gen) })
}

// proposable returns the transactions of the pool in nonce order.
func (s *submissions) proposable() []ledgerTx {
	var out []ledgerTx
	for _, x := range s.pool {
		out = append(out, x.ledgerTx)
	}
	slices.SortStableFunc(out, func(a, b ledgerTx) int { return int(a.nonce) - int(b.nonce) })
	return out
}

// leadership clears the pool when the node starts or stops leading a term.
func (n *node) leadership() {
	term := core.Term(0)
	if n.ch.Leading() {
		term = n.Status.Term
	}
	if d := &n.submissions; term != d.leads {
		d.leads = term
		d.pool = nil
		d.unsent = nil
	}
}

// sendCopies forwards to the leader, in one message, all submitted transactions that it may not have.
func (n *node) sendCopies() {
	s := n.s
	d := &n.submissions
	leader := s.byID[n.Status.Leader]
	term := n.Status.Term
	gen := n.gen
	if leader == nil || leader == n && d.leads == 0 {
		return
	}
	var batch []*submission
	for _, o := range d.submitted {
		if o.term != term { // a rejection by an earlier leader is void
			o.number = 0
			o.decidedOn = nil
		}
		if !o.open && o.decidedOn == nil && (o.term != term || s.Now()-o.sent > copyTimeout) {
			batch = append(batch, o)
		}
	}
	if len(batch) == 0 {
		return
	}
	m := d.sender.Next(term)
	var copies []ledgerTx
	for _, o := range batch {
		o.term = term
		o.number = m.Number
		o.open = true
		o.sent = s.Now()
		copies = append(copies, o.ledgerTx)
	}
	done := func(core.Instant) {
		d.sender.Done(m.Number)
		for _, o := range batch {
			if o.number == m.Number {
				o.open = false
			}
		}
	}
	if leader == n {
		n.receiveCopies(n, m, copies)
		done(core.Instant{})
		return
	}
	s.send(&packet{from: n, to: leader, name: "Copies", fn: func(core.Instant) {
		leader.receiveCopies(n, m, copies)
		s.send(&packet{from: leader, to: n, name: "Forwarded transactions taken", fn: func(now core.Instant) {
			if gen == n.gen {
				done(now)
			}
		}})
	}})
	n.After(copyTimeout, done)
}

// receiveCopies adds transactions forwarded by origin to the leader's pool.
func (n *node) receiveCopies(origin *node, m peerapi.ForwardStamp, copies []ledgerTx) {
	s := n.s
	d := &n.submissions
	n.leadership()
	if d.leads == 0 || m.Term != d.leads {
		s.reached("forwarded transactions for another term")
		return
	}
	if member, ok := n.Status.Cfg.Member(origin.ID); !ok || member.Inc != m.Inc {
		return
	}
	if origin != n {
		w := d.windows[origin.ID]
		if w == nil {
			w = &submit.DedupWindow{}
			d.windows[origin.ID] = w
		}
		if !w.Admit(m) && !s.opt.ruleOff(driverAnyMessage) {
			s.reached("forwarded transactions of an abandoned message")
			return
		}
	}
	for _, p := range copies {
		i := slices.IndexFunc(d.pool, func(x *pooledTx) bool { return x.ledgerTx == p })
		if i < 0 {
			i = len(d.pool)
			d.pool = append(d.pool, &pooledTx{ledgerTx: p, since: s.Now()})
		}
		x := d.pool[i]
		x.copies = append(slices.DeleteFunc(x.copies, func(c txCopy) bool {
			return c.origin == origin
		}), txCopy{origin, m.Number})
	}
}

// rejectInvalid rejects transactions that are invalid after the leader's tip or have waited too long for an earlier
// nonce. It sends the rejections once a majority has acknowledged the takeover.
func (n *node) rejectInvalid() {
	s := n.s
	d := &n.submissions
	if d.leads == 0 || n.building {
		return
	}
	tip := n.ch.Tip()
	st := s.led.after[tip.Hash]
	d.pool = slices.DeleteFunc(d.pool, func(x *pooledTx) bool {
		next := st.next[x.account]
		if x.nonce == next || x.nonce > next && s.Now()-x.since < aheadWait {
			return false
		}
		for _, c := range x.copies {
			d.unsent = append(d.unsent, rejection{x.ledgerTx, c, tip})
		}
		return true
	})
	if !n.ch.TakeoverAcked() {
		return
	}
	for _, r := range d.unsent {
		if r.origin == n {
			n.receiveRejection(r)
			continue
		}
		s.send(&packet{from: n, to: r.origin, name: "Rejection", fn: func(core.Instant) {
			r.origin.receiveRejection(r)
		}})
	}
	d.unsent = nil
}

// receiveRejection notes the leader's rejection. It becomes final when the block that it refers to is committed.
func (n *node) receiveRejection(r rejection) {
	for _, o := range n.submissions.submitted {
		if o.ledgerTx == r.ledgerTx && (o.number == r.number || n.s.opt.ruleOff(driverAnyResponse)) {
			o.decidedOn = &r.at
		}
	}
}

// completeSubmissions responds to the clients whose transactions the committed chain has decided, and times out those
// that have waited too long.
func (n *node) completeSubmissions() {
	s := n.s
	commit := n.ch.Commit()
	submitted := n.submissions.submitted
	n.submissions.submitted = nil // clients may submit again during the loop
	submitted = slices.DeleteFunc(submitted, func(o *submission) bool {
		if h, ok := s.chk.applied[string(o.tx().Payload)]; ok && h <= commit.Height {
			o.rivalClient.onResponse(o.ledgerTx, true)
			return true
		}
		if at := o.decidedOn; at != nil && at.Height <= commit.Height {
			if have, ok := s.led.at(commit, at.Height); ok && have == *at {
				o.rivalClient.onResponse(o.ledgerTx, false)
				return true
			}
			o.decidedOn, o.term, o.number = nil, 0, 0 // the block was not committed
		}
		if s.Now()-o.since < submissionTimeout {
			return false
		}
		if o.open { // Abandon the attempt, because the client may resubmit the transaction immediately.
			n.submissions.sender.Done(o.number)
		}
		o.rivalClient.onTimeout(n, o.ledgerTx)
		return true
	})
	n.submissions.submitted = append(submitted, n.submissions.submitted...)
}
