package membership

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cluster/clustertest"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// fakeElection carries out membership changes immediately, after running the caller's checks.
type fakeElection struct {
	cfg   core.Configuration
	err   error    // returned by every change
	calls []string // the changes that were carried out
	// meanwhile, if set, is called before the checks, to simulate what happens while a change is queued.
	meanwhile func()
	moved     func(to core.NodeID)
	elected   func() // if set, the node has won the election, and each Status calls it
}

func (e *fakeElection) Status() core.Status {
	if e.elected == nil {
		return core.Status{Cfg: e.cfg}
	}
	e.elected()
	return core.Status{Cfg: e.cfg, Role: core.RoleLeader}
}

func (e *fakeElection) Members() []driver.Member {
	var out []driver.Member
	for _, m := range e.cfg.Members {
		out = append(out, driver.Member{ID: m.ID, Voter: m.Voter, Alive: m.ID != "node3"})
	}
	return out
}

func (e *fakeElection) change(call string, id core.NodeID, checks []driver.Check) error {
	if e.meanwhile != nil {
		e.meanwhile()
	}
	for _, check := range checks {
		if err := check(e.cfg); err != nil {
			return err
		}
	}
	if e.err == nil {
		e.calls = append(e.calls, call+" "+string(id))
	}
	return e.err
}

func (e *fakeElection) InviteMember(_ context.Context, id core.NodeID, _ string, checks ...driver.Check) error {
	return e.change("invite", id, checks)
}

func (e *fakeElection) RemoveMember(_ context.Context, id core.NodeID, checks ...driver.Check) error {
	return e.change("remove", id, checks)
}

func (e *fakeElection) LeaveMember(_ context.Context, id core.NodeID, checks ...driver.Check) error {
	return e.change("leave", id, checks)
}

func (e *fakeElection) PromoteMember(_ context.Context, id core.NodeID) error {
	return e.change("promote", id, nil)
}

func (e *fakeElection) Transfer(_ context.Context, to core.NodeID) error {
	err := e.change("transfer", to, nil)
	if err == nil && e.moved != nil {
		e.moved(to)
	}
	return err
}

// leadingPeer is a fake leader that records the requests forwarded to it.
type leadingPeer struct {
	peerapi.Service
	got []any
	err error
}

func (p *leadingPeer) ChangeMember(_ context.Context, req adminapi.MemberRequest) error {
	p.got = append(p.got, req)
	return p.err
}

func (p *leadingPeer) TransferLeadership(_ context.Context, to string) error {
	p.got = append(p.got, to)
	return p.err
}

// bases is a fake cluster status that gives the lowest stored block of node1, node2, and so on.
type bases []block.Height

func (b bases) Cluster() (c api.Cluster) {
	for i, base := range b {
		report := api.NodeReport{Height: 100, StoredHistory: api.StoredHistory{Base: base, RetainsFrom: 1}}
		c.Members = append(c.Members, api.ClusterMember{Alive: true, ID: fmt.Sprint("node", i+1), NodeReport: report})
	}
	return c
}

func (b bases) PollCluster(context.Context) api.Cluster { return b.Cluster() }

// newMembership returns the Manager of node1, which leads a cluster of n voters.
func newMembership(n int) (*Manager, *fakeElection, *replication.View, *clustertest.Link) {
	election, view, link := &fakeElection{cfg: clustertest.Configuration(n)}, &replication.View{Leader: "node1", Leading: true},
		&clustertest.Link{}
	peers := newPeerList(n, StoredPeers{}, &peerSetter{})
	return NewManager(ManagerConfig{
		ID: "node1", Election: election, Client: link.Client(), Peers: peers, View: clustertest.View(view),
		Reports: bases{},
	}), election, view, link
}

func wantStatus(t *testing.T, err error, status int, text string) {
	t.Helper()
	if refused, ok := errors.AsType[*api.Error](err); !ok || refused.Status != status ||
		!strings.Contains(refused.Message, text) {
		t.Errorf("error %v, want %d and %q", err, status, text)
	}
}

func TestLeaderChangesMembers(t *testing.T) {
	for name, x := range map[string]struct {
		voters int
		req    adminapi.MemberRequest
		err    error // returned by the election
		want   string
		status int // HTTP status, if the request is refused
		text   string
	}{
		"add": {
			3,
			adminapi.MemberRequest{Op: adminapi.MemberAdd, ID: "node2"},
			nil, "invite node2",
			0, "",
		},
		"remove": {
			3,
			adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: "node3"},
			nil,
			"remove node3", 0, "",
		},
		"leave": {
			3,
			adminapi.MemberRequest{Op: adminapi.MemberLeave, ID: "node2"},
			nil,
			"leave node2", 0, "",
		},
		"promote": {
			3,
			adminapi.MemberRequest{Op: adminapi.MemberPromote, ID: "node2"},
			nil,
			"promote node2", 0, "",
		},
		"remove the second voter": {
			2,
			adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: "node2"},
			nil, "", 422,
			"only node1 would be left",
		},
		"remove the second voter, forced": {
			2,
			adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: "node2", Force: true},
			nil,
			"remove node2", 0, "",
		},
		"new key of a member that answers": {3, adminapi.MemberRequest{
			Op: adminapi.MemberAdd, ID: "node2", Key: hex.EncodeToString(clustertest.Key(9)), Addr: "10.0.0.2:7000",
		}, nil, "", 422, "is a live member"},
		"new key of a member that is down": {3, adminapi.MemberRequest{
			Op: adminapi.MemberAdd, ID: "node3", Key: hex.EncodeToString(clustertest.Key(9)), Addr: "10.0.0.3:7000",
		}, nil, "invite node3", 0, ""},
		"unknown operation": {3, adminapi.MemberRequest{Op: "swap", ID: "node2"}, nil, "", 400, "unknown operation"},
		"unknown member": {
			3,
			adminapi.MemberRequest{Op: adminapi.MemberPromote, ID: "node9"},
			core.ErrNotMember, "", 422,
			"the members are node1, node2, node3",
		},
		"already so": {
			3,
			adminapi.MemberRequest{Op: adminapi.MemberPromote, ID: "node2"},
			core.ErrNoChange, "", 0,
			"",
		},
		"leadership was lost": {
			3,
			adminapi.MemberRequest{Op: adminapi.MemberPromote, ID: "node2"},
			core.ErrNotLeader, "", 503,
			"",
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, election, _, _ := newMembership(x.voters)
			election.err = x.err
			err := m.ChangeMember(t.Context(), x.req)
			if x.status != 0 {
				wantStatus(t, err, x.status, x.text)
			} else if err != nil {
				t.Error(err)
			}
			if got := strings.Join(election.calls, ", "); got != x.want {
				t.Errorf("carried out: %q, want %q", got, x.want)
			}
		})
	}
}

// TestOldBlocksAreNotRemoved verifies that removing the only member that stores some old blocks requires force. This
// matters when all machines are replaced, because new machines start with only a snapshot.
func TestOldBlocksAreNotRemoved(t *testing.T) {
	m, election, _, _ := newMembership(3)
	m.cfg.Reports = bases{90, 1, 80}
	req := adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: "node2"}
	wantStatus(t, m.ChangeMember(t.Context(), req), 422, "only node2 stores blocks 1 to 79")
	req.Force = true
	if err := m.ChangeMember(t.Context(), req); err != nil || len(election.calls) != 1 {
		t.Errorf("forced: %v, %v", election.calls, err)
	}
}

// A responding member may be removed only once a quorum of the remaining voters stores its blocks. The override does
// not permit discarding the last copy.
func TestRemovalKeepsAQuorumOfCopies(t *testing.T) {
	m, election, _, _ := newMembership(4)
	req := adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: "node2"}
	m.cfg.Reports = bases{1, 1, 80, 90}
	wantStatus(t, m.ChangeMember(t.Context(), req), 422, "blocks 1 to 79 have 1 of 2 copies (only node1)")
	req.AllowFewerCopies = true
	if err := m.ChangeMember(t.Context(), req); err != nil || len(election.calls) != 1 {
		t.Errorf("with the override: %v, %v", election.calls, err)
	}
	m.cfg.Reports = bases{80, 1, 80, 90}
	wantStatus(t, m.ChangeMember(t.Context(), req), 422, "only node2 stores blocks 1 to 79")
	req.AllowFewerCopies = false
	m.cfg.Reports = bases{1, 1, 1, 90}
	if err := m.ChangeMember(t.Context(), req); err != nil {
		t.Errorf("with two of three copies left: %v", err)
	}
}

// Two members that are removed concurrently cannot rely on each other's copy of the old blocks.
func TestConcurrentRemovalsKeepOldBlocks(t *testing.T) {
	m, election, _, _ := newMembership(5)
	m.cfg.Reports = bases{80, 80, 80, 1, 1}
	election.meanwhile = func() { election.cfg.Members = election.cfg.Members[:4] }
	err := m.ChangeMember(t.Context(), adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: "node4"})
	wantStatus(t, err, 422, "only node4 stores blocks 1 to 79")
}

// removeWhileAnotherLeaves removes one of three voters while another voter leaves. Either change on its own would leave
// two voters.
func removeWhileAnotherLeaves(t *testing.T, prepare func(*Manager)) (*fakeElection, error) {
	t.Helper()
	m, election, _, _ := newMembership(3)
	prepare(m)
	election.meanwhile = func() { election.cfg.Members[2].Voter = false }
	return election, m.ChangeMember(t.Context(), adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: "node2"})
}

// TestMembersAreCheckedInTurn verifies that a request is checked against the configuration at the time when the change
// is carried out, not when it is queued (PROTOCOL R14).
func TestMembersAreCheckedInTurn(t *testing.T) {
	election, err := removeWhileAnotherLeaves(t, func(*Manager) {})
	wantStatus(t, err, 422, "only node1 would be left")
	if len(election.calls) > 0 {
		t.Errorf("carried out: %v", election.calls)
	}
}

// TestReplacementIsCheckedInTurn covers two operators who replace two of three voters at the same time. The second
// request must be refused, because it would lock out the majority.
func TestReplacementIsCheckedInTurn(t *testing.T) {
	m, election, _, link := newMembership(3)
	link.Set("node2", &leadingPeer{})
	req := adminapi.MemberRequest{
		Op: adminapi.MemberReplace, ID: "node3", Key: hex.EncodeToString(clustertest.Key(9)), Addr: "10.0.0.9:7000", Force: true,
	}
	if err := m.ChangeMember(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	election.meanwhile = func() { link.Set("node2", nil) }
	wantStatus(t, m.ChangeMember(t.Context(), req), 422, "the only available voters would be node1,")
	if len(election.calls) != 1 {
		t.Errorf("carried out: %v", election.calls)
	}
}

// TestLeaderRemovesItself verifies that a leader that is asked to remove itself first transfers leadership, and then
// forwards the request to the new leader.
func TestLeaderRemovesItself(t *testing.T) {
	m, election, view, link := newMembership(3)
	next := &leadingPeer{}
	link.Set("node2", next)
	election.moved = func(core.NodeID) { *view = replication.View{Leader: "node2"} }
	req := adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: "node1"}
	if err := m.ChangeMember(t.Context(), req); err != nil || !reflect.DeepEqual(next.got, []any{req}) {
		t.Errorf("%v, the new leader received %v", err, next.got)
	}
}

// TestChangeWaitsForTakeover verifies that a new leader holds a request until its takeover is complete. A request that
// is sent immediately after a leadership transfer arrives that early.
func TestChangeWaitsForTakeover(t *testing.T) {
	m, election, view, _ := newMembership(3)
	view.Leading = false
	election.elected = func() { m.cfg.View.Store(&replication.View{Leader: "node1", Leading: true}) }
	err := m.ChangeForPeer(t.Context(), adminapi.MemberRequest{Op: adminapi.MemberPromote, ID: "node3"})
	if err != nil || len(election.calls) != 1 {
		t.Errorf("%v, calls %v", err, election.calls)
	}
}

func TestRequestsGoToTheLeader(t *testing.T) {
	m, _, view, link := newMembership(3)
	*view = replication.View{}
	req := adminapi.MemberRequest{Op: adminapi.MemberPromote, ID: "node3"}
	wantStatus(t, m.ChangeMember(t.Context(), req), 503, "")
	wantStatus(t, m.TransferLeadership(t.Context(), ""), 503, "")
	*view = replication.View{Leader: "node2"}
	wantStatus(t, m.ChangeMember(t.Context(), req), 503, "request to the leader node2") // it is not connected
	leader := &leadingPeer{err: &api.Error{Status: 422, Code: api.CodeRejected, Message: "no"}}
	link.Set("node2", leader)
	wantStatus(t, m.ChangeMember(t.Context(), req), 422, "no")
	wantStatus(t, m.TransferLeadership(t.Context(), "node3"), 422, "no")
	if !reflect.DeepEqual(leader.got, []any{req, "node3"}) {
		t.Errorf("the leader received %v", leader.got)
	}
	if err := m.TransferLeadership(t.Context(), "node2"); err != nil {
		t.Errorf("node2 leads already: %v", err)
	}
	for _, err := range []error{m.ChangeForPeer(t.Context(), req), m.TransferForPeer(t.Context(), "")} {
		if err == nil || !strings.Contains(err.Error(), "node1 is not the leader") {
			t.Errorf("a request that was passed on twice: %v", err)
		}
	}
}

// The response to a transfer names the new leader, which a follower may learn of later than the old leader.
func TestForwardedTransferWaitsForNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _, view, link := newMembership(3)
		*view = replication.View{Leader: "node2", Term: 1}
		link.Set("node2", &leadingPeer{})
		done := make(chan error, 1)
		go func() { done <- m.TransferLeadership(t.Context(), "node3") }()
		synctest.Wait()
		m.cfg.View.Store(&replication.View{Term: 2}) // this node has voted
		synctest.Wait()
		if len(done) > 0 {
			t.Fatal("the transfer returned before this node knew the new leader")
		}
		m.cfg.View.Store(&replication.View{Leader: "node3", Term: 2})
		synctest.Wait()
		if len(done) == 0 {
			t.Error("the transfer still waits, although this node knows the new leader")
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestTransferErrors(t *testing.T) {
	for cause, status := range map[error]int{
		core.ErrNotVoter: 422, core.ErrUnfit: 422, core.ErrUnreachable: 503, core.ErrTransferring: 503,
		driver.ErrTransferFailed: 503,
	} {
		m, election, _, _ := newMembership(3)
		election.err = cause
		wantStatus(t, m.TransferLeadership(t.Context(), "node2"), status, "")
	}
}

func TestObservePublishesDifferences(t *testing.T) {
	m, election, _, _ := newMembership(3)
	var got []api.MemberEvent
	m.cfg.Events = clustertest.Publisher(func(e api.Event) { got = append(got, *e.Member) })
	m.ApplyConfiguration(election.cfg)
	got = nil
	next := clustertest.Configuration(4)
	next.Version.Ver = 2
	next.Members[0].Inc = core.Inc{2} // a new data directory
	next.Members[1].Voter = false
	next.Members = append(next.Members[:2], next.Members[3])
	m.ApplyConfiguration(next)
	m.ApplyConfiguration(next)
	want := []api.MemberEvent{
		{ID: "node1", Change: "removed", Alive: true, ConfigVersion: 2},
		{ID: "node3", Change: "removed", ConfigVersion: 2},
		{ID: "node1", Change: "added", Voter: true, Alive: true, ConfigVersion: 2},
		{ID: "node2", Change: "demoted", Alive: true, ConfigVersion: 2},
		{ID: "node4", Change: "added", Voter: true, ConfigVersion: 2},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("published %+v\nwant %+v", got, want)
	}
}

func TestAddedKeyIsChecked(t *testing.T) {
	m, election, _, _ := newMembership(3)
	add := func(id, addr string) error {
		return m.ChangeMember(t.Context(), adminapi.MemberRequest{
			Op: adminapi.MemberAdd, ID: id, Key: hex.EncodeToString(clustertest.Key(9)), Addr: addr, Force: true,
		})
	}
	const addr = "new:7000"
	if err := add("node3", addr); err != nil {
		t.Fatal(err)
	}
	wantStatus(t, add("node1", addr), 422, "is the leader")
	wantStatus(t, add("node3", ""), 422, "want host:port") // The configured address belongs to the old key.
	election.meanwhile = func() {
		election.cfg.Admissions = append(election.cfg.Admissions, admit("node4", core.AdmissionInvited, 9))
	}
	wantStatus(t, add("node3", addr), 422, "already belongs to node4")
}
