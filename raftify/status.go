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

// warnInterval is the interval at which we repeat the warning about a persistent problem.
const warnInterval = 5 * time.Second

// Status is a snapshot of one node's view of the cluster. It may already be stale when you read it, and State can be
// "leader" on two nodes at the same time. To decide whether this node may act as the leader, use [Node.IsLeader] or a
// [Leadership] instead.
type Status struct {
	ID         string   `json:"id"`
	State      string   `json:"state"`       // leader, follower, pre_candidate, candidate, or learner (non-voter)
	Leader     string   `json:"leader"`      // id of the current leader; "" if unknown
	Term       uint64   `json:"term"`        // election term; seeded from the clock, grows with each election
	JobRunning bool     `json:"job_running"` // whether the job is currently running on this node
	Members    []Member `json:"members"`     // sorted by id, including this node
}

// Member is a node of the cluster.
type Member struct {
	ID    string `json:"id"`
	Addr  string `json:"addr"`
	Voter bool   `json:"voter"`
	Alive bool   `json:"alive"` // an estimate; on followers it may be several seconds out of date
}

// Status returns this node's view of the cluster, including the current leader. It does not block.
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

// IsLeader reports whether this node is the leader and holds a valid lease at the moment of the call. Under the
// assumptions in the package documentation, this is never true on two nodes at the same time. Call it immediately
// before each side effect, for example in a callback that has no access to the job's context. It does not block.
//
// The process can be paused right after the call, so a side effect that must never happen twice also needs a fencing
// token or the register. A node that is not executing [Node.Run] is the last to campaign, which delays failover by
// several seconds. So always run a job, even if all it does is wait for its context to be cancelled.
func (n *Node) IsLeader() bool { return n.driver.Leading() }

// OnLeader calls f with the id of the current leader, and again whenever the leader changes, until the node is closed.
// The id is "" while no leader is known. Use OnLeader to find out where to forward requests; to act as the leader, use
// [Node.Run].
//
// OnLeader returns immediately, and all calls to f are made from a single goroutine. A slow f does not block the node,
// but it may miss intermediate leaders.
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

// warnAtBootstrap logs a warning whenever a cluster is bootstrapped, because a node cannot distinguish a first start
// from the loss of all data directories.
func (n *Node) warnAtBootstrap(e core.Event) {
	if e.Kind == core.EventBootstrapped {
		n.log.Warn("bootstrapped a new cluster, with an empty register and fencing tokens based on the clock. "+
			"If this is not the first start, all data directories have been lost or are not mounted",
			"id", n.driver.ID())
	}
}

// warnWithoutLeader periodically logs why the cluster has no leader. Without these warnings, a wrong key or address
// would go unnoticed.
func (n *Node) warnWithoutLeader() {
	for {
		select {
		case <-n.driver.Stopped():
			return
		case <-time.After(max(warnInterval, 10*n.electionTimeout)):
			n.driver.Post(n.logNoLeader)
		}
	}
}

// logNoLeader logs the likely cause if no leader is known. It runs in the owner loop.
func (n *Node) logNoLeader(now core.Instant, c *core.Core) {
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
	intact := func(id core.NodeID) bool { return !slices.Contains(lost, string(id)) }
	switch voters := len(s.Cfg.Voters()); {
	case voters == 0 && n.clusterExists.Load():
		log.Warn("no leader: this node has an empty directory, and needs a leader to join the existing cluster; " +
			"check the logs of the nodes that still have their data")
	case voters == 0:
		log.Warn("no leader: bootstrapping requires all expected nodes, with the same peers and key")
	case !s.Cfg.HasQuorum(intact):
		log.Error("no leader can be elected any more: too many voters have lost their directories; "+
			`see "Lost directories" in raftify's README`, "lost_directories", lost)
	default:
		log.Warn("no leader: an election needs a majority of the voters", "lost_directories", lost)
	}
}

// notReadyReason returns the reason why the cluster cannot rely on this node's vote, or "" if the node is ready.
func (n *Node) notReadyReason() string {
	s := n.driver.Status()
	self, _ := s.DurableCfg.Member(n.driver.ID())
	switch {
	case n.isStopped():
		return "the node has stopped"
	case s.Leader == "":
		return "no leader is known"
	case s.Role == core.RoleLearner || !self.Voter || s.CheckingDir:
		return "this node cannot vote"
	}
	return ""
}

// ServeHTTP implements http.Handler with read-only status endpoints. It routes on the last element of the path, so you
// can mount it under any prefix, for example http.Handle("/raftify/", node).
//
//	status    the Status as JSON; also served for any path that ends in a slash
//	healthz   200 until the node has stopped, then 503
//	readyz    200 while the node is a voter and knows a leader, otherwise 503; wait for it in a rolling restart
//	leader    200 while this node is the leader, otherwise 503; intended for load balancers
//	metrics   the raftify_* metrics in the Prometheus text format
func (n *Node) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	switch _, name := path.Split(r.URL.Path); name {
	case "", "status":
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(n.Status()) // fails only if the client has disconnected
	case "healthz":
		writeProbeResponse(w, !n.isStopped(), "the node has stopped")
	case "readyz":
		problem := n.notReadyReason()
		writeProbeResponse(w, problem == "", problem)
	case "leader":
		writeProbeResponse(w, n.driver.Leading(), "this node is not the leader")
	case "metrics":
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		n.writeMetrics(w)
	default:
		http.Error(w, "the path must end in /status, /healthz, /readyz, /leader or /metrics", http.StatusNotFound)
	}
}

func (n *Node) isStopped() bool {
	select {
	case <-n.driver.Stopped():
		return true
	default:
		return false
	}
}

func writeProbeResponse(w http.ResponseWriter, ok bool, problem string) {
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
		voters += boolToInt(m.Voter)
		alive += boolToInt(m.Voter && m.Alive)
	}
	write("is_leader", "gauge", "Whether this node is the leader (1) or not (0).", boolToInt(n.driver.Leading()))
	write("has_leader", "gauge", "Whether this node knows of a leader (1) or not (0).", boolToInt(s.Leader != ""))
	write("term", "gauge", "Current election term.", s.Term)
	write("voters", "gauge", "Number of voting members.", voters)
	write("voters_alive", "gauge", "Number of voting members that appear to be alive.", alive)
	write("job_running", "gauge", "Whether the job is running on this node (1) or not (0).", boolToInt(s.JobRunning))
	write("job_starts_total", "counter", "Number of times the job was started on this node.", n.jobStarts.Load())
	write("job_failures_total", "counter", "Number of times the job failed while this node was the leader.",
		n.jobFailures.Load())
	write("refused_total", "counter",
		"Number of connections and messages rejected because of a wrong key or format.", n.driver.Stats().Malformed)
}

func boolToInt(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}
