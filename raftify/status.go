package raftify

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// warnEvery is the time between two warnings about a lasting problem.
const warnEvery = 5 * time.Second

// Status is a node's view of the cluster. It may be outdated when it is read, so it gives no right to act: State
// can be "leader" on two nodes at once. Use [Node.IsLeader] or a [Leadership] for that.
type Status struct {
	ID         string   `json:"id"`
	State      string   `json:"state"`       // leader, follower, pre_candidate, candidate, or learner (has no vote)
	Leader     string   `json:"leader"`      // id of the current leader; "" if unknown
	Term       uint64   `json:"term"`        // begins at the clock, and grows with each election
	JobRunning bool     `json:"job_running"` // the job was called on this node and has not returned yet
	Members    []Member `json:"members"`     // sorted by id, this node included
}

// Member is a node of the cluster.
type Member struct {
	ID    string `json:"id"`
	Addr  string `json:"addr"`
	Voter bool   `json:"voter"`
	Alive bool   `json:"alive"` // an estimate, which may be several seconds old on followers
}

// Status returns this node's view of the cluster, with the current leader. It does not wait.
func (n *Node) Status() Status {
	d := n.driver.Status()
	s := Status{
		ID: string(n.driver.ID()), State: d.Role.String(), Leader: string(d.Leader), Term: uint64(d.Term),
		JobRunning: n.jobRunning.Load(),
	}
	if d.Cfg.Version.Ver == 0 {
		s.State = core.RoleLearner.String()
	}
	for _, m := range n.driver.Members() {
		s.Members = append(s.Members, Member{ID: string(m.ID), Addr: m.Addr, Voter: m.Voter, Alive: m.Alive})
	}
	return s
}

// IsLeader reports whether this node leads under a valid lease at the moment of the call. That is never true on two
// nodes at once, under the assumptions of the package's documentation. Call it directly before each effect, for example
// in a callback that has no job's context. It does not wait.
//
// The process may be paused after the call, so an effect that must never happen twice needs a token or the register.
// A node on which [Node.Run] is not running campaigns last, which delays a failover by seconds. So run a job all the
// same, if only one that waits for the end of its context.
func (n *Node) IsLeader() bool { return n.driver.Leading() }

// OnLeader calls f with the id of the current leader, and again after each change, until the node is closed. The id is
// "" while no leader is known. Use it to forward requests, and use [Node.Run] to act as the leader.
//
// OnLeader returns at once. The calls come from one goroutine. A slow f delays nothing else, and may skip ids.
func (n *Node) OnLeader(f func(id string)) {
	go func() {
		last := n.driver.Leader()
		f(string(last))
		for {
			changed := n.driver.Changed()
			if leader := n.driver.Leader(); leader != last {
				last = leader
				f(string(leader))
			}
			select {
			case <-changed:
			case <-n.driver.Stopped():
				return
			}
		}
	}()
}

// warnAtBootstrap logs each bootstrap. A node cannot tell the first start from the loss of all directories.
func (n *Node) warnAtBootstrap(e core.Event) {
	if e.Kind == core.EventBootstrapped {
		n.log.Warn("a new cluster begins, with an empty register and with tokens from the clock. "+
			"Unless this is the first start, all directories were lost, or their disks are not mounted",
			"id", n.driver.ID())
	}
}

// warnWithoutLeader logs why nothing happens. A wrong key or address has no other symptom.
func (n *Node) warnWithoutLeader() {
	for {
		select {
		case <-n.driver.Stopped():
			return
		case <-time.After(max(warnEvery, 10*n.electionTimeout)):
			n.driver.Post(n.explainNoLeader)
		}
	}
}

// explainNoLeader runs in the owner loop.
func (n *Node) explainNoLeader(now core.Instant, c *core.Core) {
	s := c.Status()
	if s.Leader != "" {
		return
	}
	var silent, lost []string
	for _, m := range n.driver.Members() {
		if !m.Alive {
			silent = append(silent, string(m.ID)+"@"+m.Addr)
		} else if slices.Contains(c.LostVoters(now), m.ID) {
			lost = append(lost, string(m.ID))
		}
	}
	log := n.log.With("id", n.driver.ID(), "unreachable", silent)
	switch voters := len(s.Cfg.Voters()); {
	case voters == 0 && n.clusterExists.Load():
		log.Warn("no leader: this node has a new directory, and only a leader can admit it to the existing cluster. " +
			"See the logs of the nodes that have kept their directories. If there are none, restart this node")
	case voters == 0:
		log.Warn("no leader: the first start needs all expected nodes, with the same peers and the same key")
	case voters-len(lost) < s.Cfg.Majority():
		log.Error("no leader can be elected any more: too many voters have lost their directories. "+
			"If a disk is only not mounted, restart its node with it. Otherwise stop all nodes, empty all "+
			"directories, and start the nodes again: the register is lost then", "lost_directories", lost)
	default:
		log.Warn("no leader: an election needs a majority of the voters", "lost_directories", lost)
	}
}

// notReady returns why the cluster cannot count on this node's vote, or "".
func (n *Node) notReady() string {
	s := n.driver.Status()
	self, _ := s.DurableCfg.Member(n.driver.ID())
	switch {
	case n.stopped():
		return "the node has stopped"
	case s.Leader == "":
		return "no leader is known"
	case s.Role == core.RoleLearner || !self.Voter || s.CheckingDir:
		return "this node has no vote"
	}
	return ""
}

// ServeHTTP makes the node an http.Handler that only reads. It uses the last element of the path, so it works under any
// prefix: http.Handle("/raftify/", node).
//
//	status    the Status as JSON; also for a path that ends in a slash
//	healthz   200 until the node has stopped, then 503
//	readyz    200 while the node is a voter and hears a leader, otherwise 503; a rolling restart waits for it
//	leader    200 while this node leads, otherwise 503; for load balancers
//	metrics   metrics in the text format of Prometheus, named raftify_*
func (n *Node) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	switch _, name := path.Split(r.URL.Path); name {
	case "", "status":
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(n.Status()) // fails only if the client has gone
	case "healthz":
		answerProbe(w, !n.stopped(), "the node has stopped")
	case "readyz":
		problem := n.notReady()
		answerProbe(w, problem == "", problem)
	case "leader":
		answerProbe(w, n.driver.Leading(), "this node does not lead")
	case "metrics":
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		n.writeMetrics(w)
	default:
		http.Error(w, "the paths end in /status, /healthz, /readyz, /leader or /metrics", http.StatusNotFound)
	}
}

func (n *Node) stopped() bool {
	select {
	case <-n.driver.Stopped():
		return true
	default:
		return false
	}
}

func answerProbe(w http.ResponseWriter, ok bool, problem string) {
	if !ok {
		http.Error(w, problem, http.StatusServiceUnavailable)
		return
	}
	_, _ = io.WriteString(w, "ok\n")
}

func (n *Node) writeMetrics(w io.Writer) {
	write := func(name, kind, help string, value uint64) {
		_, _ = fmt.Fprintf(w, "# HELP %[1]s %[2]s\n# TYPE %[1]s %[3]s\n%[1]s %[4]d\n",
			"raftify_"+name, help, kind, value)
	}
	s := n.Status()
	var voters, alive uint64
	for _, m := range s.Members {
		voters += oneIf(m.Voter)
		alive += oneIf(m.Voter && m.Alive)
	}
	write("is_leader", "gauge", "1 while this node leads.", oneIf(n.driver.Leading()))
	write("has_leader", "gauge", "1 while this node knows a leader.", oneIf(s.Leader != ""))
	write("term", "gauge", "The term, which grows with each election.", s.Term)
	write("voters", "gauge", "Members with a vote.", voters)
	write("voters_alive", "gauge", "Voters that seem to be alive.", alive)
	write("job_running", "gauge", "1 while the job runs on this node.", oneIf(s.JobRunning))
	write("job_starts_total", "counter", "Calls of the job.", n.jobStarts.Load())
	write("job_failures_total", "counter", "Errors of the job during its leadership.", n.jobFailures.Load())
	write("refused_packets_total", "counter", "Packets with a wrong key or format.", n.driver.Stats().Malformed)
}

func oneIf(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}
