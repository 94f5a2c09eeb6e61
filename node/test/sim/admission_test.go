package sim

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// In the scenarios in this file, an attacker has stolen machine c's original config and keys. Most of the scenarios
// are run through the keyScenarios table.

func TestOldNodeKeyAfterRecovery(t *testing.T) { mustHaveNoProblems(t, oldKeyAfterRecovery) }

func TestOldNodeKeyAfterRemove(t *testing.T) { mustHaveNoProblems(t, oldKeyAfterRemove) }

// replaceNodeKey replaces a follower's node key, like `member replace` without a host argument. It returns the
// follower's previous config, which contains the revoked key.
func (p *testCluster) replaceNodeKey(m *machine) (old processor.Config) {
	p.t.Helper()
	old = *m.config
	p.shutDown(m)
	key, i := newKey(2, 3, 9), slices.Index(p.machines, m)
	m.config.NodeKey = key
	m.config.Peers = slices.Clone(old.Peers)
	m.config.Peers[i].PublicKey = publicKey(key)
	ring, err := p.machines[(i+1)%len(p.machines)].ring()
	if err != nil {
		p.t.Fatal(err)
	}
	m.config.ProcessorKey, m.config.ProcessorKeyFrom = ring.Current()
	req := m.addRequest()
	req.Force = true
	p.await("the leader admits the new key", func() bool { return p.changeMember(req) == nil })
	m.start()
	p.await("the node is back", func() bool { return allReady([]*machine{m}) })
	return old
}

// restoreFiles wipes both of a machine's directories and gives it the given config and keys.
func (p *testCluster) restoreFiles(m *machine, files processor.Config) {
	lose(m)
	_ = errors.Join(m.disk.RemoveAll(metaDir), m.disk.MkdirAll(metaDir, 0)) // cannot fail
	*m.config = files
}

// joins starts m with its current config, and reports whether it joins the cluster and becomes ready within ten
// seconds.
func (p *testCluster) joins(m *machine) bool {
	m.start()
	return p.waitUntil(10*time.Second, func() bool { return allReady([]*machine{m}) })
}

type noCounter struct{}

func (noCounter) Inc() {}

// connect starts a bare peer link with the given config, using the address of machine at. That machine must be
// stopped.
func (p *testCluster) connect(files processor.Config, at *machine, h peer.Handler) (_ *peer.Link, end func()) {
	p.t.Helper()
	host := p.net.NewHost(at.id, at.addr)
	files.Machine.Net = host
	link, err := peer.New(files.PeerLink(), h, zerolog.Nop())
	if err != nil {
		p.t.Fatal(err)
	}
	link.Start()
	return link, func() {
		_ = link.Close()
		host.Kill(false)
	}
}

// getsKey reports whether a peer that connects with the given config can obtain the latest processor key by requesting
// it from machine from.
func (p *testCluster) getsKey(files processor.Config, at, from *machine) bool {
	p.t.Helper()
	link, end := p.connect(files, at, peer.NoopHandler{})
	defer end()
	return p.waitUntil(3*time.Second, func() bool {
		ring, err := from.ring()
		if err != nil {
			p.t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(p.t.Context(), time.Second)
		defer cancel()
		latest := block.KeyOf(ring.Keys()[0])
		key, _ := peerapi.NewClient(link, nil, noCounter{}).FetchKey(ctx, from.id, latest)
		return len(key) == ed25519.PrivateKeySize
	})
}

func oldKeyAfterRecovery(p *testCluster, a, b, c *machine) {
	stolen := p.replaceNodeKey(c)
	present := *c.config
	lose(b, c)
	p.recoverAlone(a)
	p.restoreFiles(c, stolen)
	if p.joins(c) || p.joins(b) {
		p.reportProblem("K9: a node has joined that the recovery has not named")
		return
	}
	if err := p.changeMember(adminapi.MemberRequest{Op: adminapi.MemberAdd, ID: c.id}); err == nil {
		p.reportProblem("K9: %s is added without a key", c.id)
	}
	p.restoreFiles(c, present)
	p.add(c)
	if !p.joins(c) {
		p.reportProblem("%s does not join with its present key", c.id)
	}
}

// respondWithRevokedKey checks that a recovery does not invite a node that responds with a revoked node key, even if
// the survivor that knows of the revocation has lost its data directory.
func respondWithRevokedKey(p *testCluster, a, b, c *machine) {
	stolen := p.replaceNodeKey(c)
	present := *c.config
	file := p.export(a, false)
	p.shutDown(a)
	a.removeDataDir()
	lose(b)
	p.restoreFiles(c, stolen)
	p.answering(a)
	if !p.refuses("K9", c, options([]*machine{b}, file), "replaced its node key") {
		return
	}
	p.answering(c)
	if f := p.form(a, options([]*machine{b}, file)); len(f.Invited) > 0 {
		p.reportProblem("K9: the recovery invites %+v", f.Invited)
		return
	}
	p.restoreFiles(c, present)
	p.add(c)
	c.start()
	p.await("the node joins with its present key", func() bool { return p.areVoters([]*machine{a, c}) })
}

// attackerVouchesForItself checks that a recovery does not invite an attacker who presents a forged configuration that
// lists the revoked key and claims to be newer than all others.
func attackerVouchesForItself(p *testCluster, a, b, c *machine) {
	stolen := p.replaceNodeKey(c)
	lose(b)
	p.restoreFiles(c, stolen)
	claim := membership.StoredPeers{Peers: []membership.StoredPeer{{ID: c.id, Key: block.KeyOf(stolen.NodeKey)}}}
	claim.Version.CTerm, claim.Version.Ver = 999, 999
	text, err := json.Marshal(claim)
	if err := errors.Join(err, blockstore.ReplaceFile(c.disk, c.peersFile(), string(text))); err != nil {
		p.t.Fatal(err)
	}
	p.answering(c)
	if f := p.form(a, options([]*machine{b})); len(f.Invited) > 0 {
		p.reportProblem("K9: the recovery invites %+v", f.Invited)
	}
}

// firstMemberMissedRevocation recovers on a, which has the same chain as b but missed the revocation of c's key. Only
// b knows of the revocation, and the recovery must still not invite c.
func firstMemberMissedRevocation(p *testCluster, a, b, c *machine) {
	p.shutDown(a)
	before := []*simulated.Backup{a.disk.Backup(dataDir), a.disk.Backup(metaDir)}
	p.answering(a)
	p.await("all vote", p.allHealthyVoters)
	stolen := p.replaceNodeKey(c)
	p.await("all vote", p.allHealthyVoters)
	lose(a)
	for _, backup := range before {
		a.disk.Restore(backup)
	}
	p.restoreFiles(c, stolen)
	p.answering(c)
	if f := p.form(a, options(nil)); len(f.Invited) != 1 || f.Invited[0].ID != b.id {
		p.reportProblem("K9: the recovery invites %+v", f.Invited)
	}
}

func oldKeyAfterRemove(p *testCluster, _, _, c *machine) {
	stolen := p.replaceNodeKey(c)
	present := *c.config
	p.retryMemberChange(adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: c.id}, func() bool { return !p.isMember(c) })
	err := p.changeMember(adminapi.MemberRequest{Op: adminapi.MemberAdd, ID: c.id})
	p.restoreFiles(c, stolen)
	if p.joins(c) || err == nil || !strings.Contains(err.Error(), "--key") {
		p.reportProblem("K8: the revoked key has joined, or the refusal is %v", err)
		return
	}
	p.restoreFiles(c, present)
	p.add(c)
	if !p.joins(c) {
		p.reportProblem("%s does not join with its present key", c.id)
	}
}

// attackerMeetsEmptyNode lets the attacker form its own cluster and invite b, which has lost its data directory but
// still has its processor keys. Node b must not join.
func attackerMeetsEmptyNode(p *testCluster, a, b, c *machine) {
	file := p.export(a, false)
	stolen := p.replaceNodeKey(c)
	p.rotate(a, true, false)
	p.shutDown(b)
	b.removeDataDir()
	p.shutDown(a)
	p.restoreFiles(c, stolen)
	p.recoverAlone(c, file)
	p.add(b)
	b.start()
	if p.waitUntil(10*time.Second, func() bool { return b.node() != nil && b.node().Status().ConfigVersion > 0 }) {
		p.reportProblem("K8: %s has joined the cluster of the attacker", b.id)
	}
	b.kill(false)
}

// attackerMeetsRestoredNode starts b with only a backed-up config, to which the operator has added the current
// processor key. That config still lists the revoked node key, but b must not give the processor key to its holder.
func attackerMeetsRestoredNode(p *testCluster, a, b, c *machine) {
	stolen := p.replaceNodeKey(c)
	p.rotate(a, true, false)
	ring, err := a.ring()
	if err != nil {
		p.t.Fatal(err)
	}
	lose(a, c)
	backup := *b.config
	backup.ProcessorKey, backup.ProcessorKeyFrom = ring.Current()
	p.restoreFiles(b, backup)
	b.start()
	if p.getsKey(stolen, c, b) {
		p.reportProblem("K8: a node without a configuration has given the processor key away")
	}
}

// eavesdropper is a peer handler that records all requests, and responds like a follower whose configuration is newer
// than any real one.
type eavesdropper struct {
	peer.NoopHandler
	requests chan []byte
}

func (e eavesdropper) HandleRequest(_ context.Context, _ string, _ byte, payload []byte) ([]byte, error) {
	e.requests <- payload
	return json.Marshal(api.NodeReport{State: api.StateFollower, ConfigTerm: 1 << 40, ConfigVersion: 1 << 40})
}

// attackerMeetsStaleNode starts a processor key rotation on b, which is partitioned and has missed the revocation of
// c's node key. Node b must not send the new processor key to the attacker.
func attackerMeetsStaleNode(p *testCluster, a, b, c *machine) {
	stolen := *c.config
	p.isolate(b, true)
	// Ignore the error, because c is disconnected before it can acknowledge the change.
	_ = p.changeMember(adminapi.MemberRequest{
		Op: adminapi.MemberAdd, ID: c.id, Key: block.KeyOf(newKey(2, 3, 9)).String(), Addr: c.addRequest().Addr,
		Force: true,
	})
	lose(c)
	p.cut(b, c, false)
	p.cut(a, c, true)
	attacker := eavesdropper{requests: make(chan []byte, 1<<12)}
	_, end := p.connect(stolen, c, attacker)
	defer end()
	p.await("the node polls the attacker", func() bool { return len(attacker.requests) > 0 })
	_ = p.rotateAt(b, true, true)
	ring, err := b.ring()
	if err != nil {
		p.t.Fatal(err)
	}
	for len(attacker.requests) > 0 {
		if bytes.Contains(<-attacker.requests, ring.Keys()[0].Seed()) {
			p.reportProblem("K8: %s has sent the new processor key to a revoked node key", b.id)
			return
		}
	}
}
