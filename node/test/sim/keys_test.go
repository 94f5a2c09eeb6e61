package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// keyScenarios are scenarios about key rotation and revocation. See recoveries for the format.
var keyScenarios = []struct {
	name, rule, broken string
	play               func(p *testCluster, a, b, c *machine)
}{
	{"each height has its key", "K1-first-key", "I10:", eachHeightHasItsKey},
	{"a voter is off", "K4-no-wait", "K4:", voterIsOff},
	{"the old cluster goes on", "K5-same-key", "I10:", oldClusterContinues},
	{"an attacker forms a cluster", "K6-revoked", "K6:", attackerFormsCluster},
	{"an attacker halts a new node", "K6-relayed", "K6:", attackerHaltsNewNode},
	{"a node answers with a revoked key", "K9-any-key", "K9:", respondWithRevokedKey},
	{"an attacker vouches for himself", "K9-claim", "K9:", attackerVouchesForItself},
	{"the first member has missed a revocation", "K9-own-list", "K9:", firstMemberMissedRevocation},
	{"an attacker meets an empty node", "K8-contacts", "K8:", attackerMeetsEmptyNode},
	{"an attacker meets a node without a configuration", "K8-no-member", "K8:", attackerMeetsRestoredNode},
	{"an attacker meets a node that is behind", "K8-stale", "K8:", attackerMeetsStaleNode},
}

func TestKeyRotation(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, s := range keyScenarios {
		t.Run(s.name, func(t *testing.T) { mustHaveNoProblems(t, s.play) })
	}
}

func mustHaveNoProblems(t *testing.T, play func(p *testCluster, a, b, c *machine)) {
	t.Helper()
	if problems := problemsOf(t, play); problems != "" {
		t.Error(problems)
	}
}

func (p *testCluster) rotate(m *machine, byRoot, force bool) {
	p.t.Helper()
	if err := p.rotateAt(m, byRoot, force); err != nil {
		p.t.Fatal(err)
	}
}

// client returns a client of the given machines that initially trusts only the keys in the genesis file.
func (p *testCluster) client(on ...*machine) *client.Client {
	p.t.Helper()
	c, err := client.New(urls(on), client.Options{HTTP: p.http, Signers: p.genesis.Signers()})
	if err != nil {
		p.t.Fatal(err)
	}
	return c
}

// verifyAll verifies every block on the given machines, and returns the number of distinct keys that signed them.
func (p *testCluster) verifyAll(on ...*machine) int {
	p.t.Helper()
	signers := map[string]bool{}
	for _, m := range on {
		c := p.client(m)
		blocks, err := c.Blocks(p.t.Context(), 1, 1000)
		for _, b := range blocks {
			err = errors.Join(err, c.VerifyBlock(p.t.Context(), b))
			signers[b.Signer] = true
		}
		if err != nil {
			p.reportProblem("I10: %s: %v", m.id, err)
		}
	}
	return len(signers)
}

func eachHeightHasItsKey(p *testCluster, a, b, c *machine) {
	for i, m := range []*machine{a, b, c} {
		p.rotate(m, i == 1, false)
		p.pay(m, 1)
	}
	p.await("all have the blocks", p.settled())
	if n := p.verifyAll(a, b, c); n != 4 {
		p.reportProblem("%d keys have signed", n)
	}
}

func voterIsOff(p *testCluster, a, b, c *machine) {
	p.shutDown(c)
	err := p.rotateAt(b, false, false)
	if err == nil || !strings.Contains(err.Error(), c.id+":") || !strings.Contains(err.Error(), "--force") {
		p.reportProblem("K4: without %s: %v", c.id, err)
		return
	}
	thaw := a.freeze()
	if err := p.rotateAt(b, false, true); err == nil || !strings.Contains(err.Error(), "voters that are down") {
		p.reportProblem("K4: alone: %v", err)
	}
	thaw()
	p.await("a node leads", func() bool { return allReady([]*machine{a, b}) })
	p.rotate(b, false, true)
	p.pay(a, 2)
	c.start()
	p.await("the voter is back", p.settled())
	p.shutDown(a)
	p.restart(c)
	p.await("the voter has restarted", func() bool { return allReady([]*machine{b, c}) })
	p.pay(c, 1)
	p.verifyAll(c)
}

// In oldClusterContinues, the operator recovers in the mistaken belief that the old machines are lost, and the two
// clusters never reach each other. A client that can reach both must reject the old cluster's blocks.
func oldClusterContinues(p *testCluster, a, _, c *machine) {
	p.isolate(c, true)
	p.recoverAlone(c)
	p.pay(c, 1)
	p.nonce--
	p.pay(a, 1)
	old, err := p.client(a).Block(p.t.Context(), 4)
	if err != nil {
		p.t.Fatal(err)
	}
	both := p.client(a, c)
	if err := both.VerifyBlock(p.t.Context(), old); !errors.Is(err, api.ErrBlockSignature) {
		p.reportProblem("I10: the block of the old cluster: %v", err)
	}
	if _, err := both.State(p.t.Context(), []byte("c/chain_id")); err == nil {
		p.reportProblem("I10: a client accepts the state of the old cluster")
	}
	// The operator decides to keep the old cluster, and records that decision with a root-key rotation.
	p.rotate(a, true, true)
	if _, err := both.Signers(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	if err := both.VerifyBlock(p.t.Context(), old); err != nil {
		p.reportProblem("after the decision: %v", err)
	}
}

// revokeWithout partitions machine cut, and then revokes the processor key with a root-key rotation. It returns once
// the other machines have recorded the revocation.
func (p *testCluster) revokeWithout(cut *machine, others ...*machine) {
	p.isolate(cut, true)
	p.rotate(others[0], true, true)
	for _, m := range others {
		p.await("the key is revoked", func() bool {
			ring, err := m.ring()
			return err == nil && ring.IsRevoked(block.KeyOf(cut.config.ProcessorKey))
		})
	}
}

// In attackerFormsCluster, an attacker with all of c's files forms a newer cluster after the processor key has been
// revoked. That must not halt the real cluster.
func attackerFormsCluster(p *testCluster, a, b, c *machine) {
	p.revokeWithout(c, a, b)
	p.recoverAlone(c)
	p.isolate(c, false)
	if p.waitUntil(10*time.Second, func() bool { return !allReady([]*machine{a, b}) }) {
		p.reportProblem("K6: a revoked key has halted the cluster")
	}
}

// In attackerHaltsNewNode, the attacker halts c, which has not learned of the revocation yet. When c then gets the new
// key and reconnects, it must not spread the halt to the other nodes.
func attackerHaltsNewNode(p *testCluster, a, b, c *machine) {
	stolen := keyring.FromKey(a.config.ProcessorKey)
	p.revokeWithout(c, a, b)
	p.forge(c, stolen, recovery.NodeStatus{})
	p.await("the node is halted", func() bool { return c.haltReason() != "" })
	ring, err := a.ring()
	if err != nil {
		p.t.Fatal(err)
	}
	c.config.ProcessorKey, c.config.ProcessorKeyFrom = ring.Current()
	p.restart(c)
	p.isolate(c, false)
	if p.waitUntil(10*time.Second, func() bool { return a.haltReason()+b.haltReason() != "" }) {
		p.reportProblem("K6: a revoked key has halted the cluster")
	}
}

// TestRecoveryOfBlocksWithoutTheirKey recovers from a survivor that has an unsigned block but has lost the key to sign
// it. The recovery must require force, and then drop the block.
func TestRecoveryOfBlocksWithoutTheirKey(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		p.rotate(a, false, false)
		p.await("all have the block", p.settled())
		p.loseLeaderAfterReceipt(a, b, c)
		p.removeRing(b)
		o := options([]*machine{a, c})
		if _, err := b.recoverStart(o); err == nil || !strings.Contains(err.Error(), "blocks 5 to 5 are not signed") {
			p.reportProblem("without force: %v", err)
		}
		o.Force.Tail = true
		if f := p.form(b, o); f.Tip.Height != 4 {
			p.t.Fatal(f)
		}
		p.rotate(b, true, false)
	})
}

// TestLeaderDiesInRotation cuts the leader's power at each step of a key rotation that another node has started.
func TestLeaderDiesInRotation(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	mustHaveNoProblems(t, func(p *testCluster, _, _, _ *machine) {
		const steps = 12
		for _, from := range p.machines {
			for _, to := range p.machines {
				p.net.Change(from.id, to.id, func(r *simulated.Route) { r.Delay = 2 * time.Millisecond })
			}
		}
		for step := range steps {
			leader := p.leader()
			other := p.machines[0]
			if other == leader {
				other = p.machines[1]
			}
			time.AfterFunc(time.Duration(step)*time.Millisecond+time.Microsecond, func() { leader.kill(true) })
			p.rotate(other, step%3 == 0, true)
			p.await("the leader is dead", func() bool { return leader.node() == nil })
			leader.start()
			p.await("all have the blocks", p.settled())
		}
		if n := p.verifyAll(p.machines...); n != steps+1 {
			p.reportProblem("%d keys have signed", n)
		}
	})
}

func TestTwoRotationsAtOnce(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		var errs [2]error
		var wg sync.WaitGroup
		for i, m := range []*machine{b, c} {
			wg.Go(func() { errs[i] = p.rotateAt(m, false, false) })
		}
		wg.Wait()
		if (errs[0] == nil) == (errs[1] == nil) ||
			!strings.Contains(fmt.Sprint(errs), "another rotation completed first") {
			p.reportProblem("the results are %v", errs)
		}
		p.pay(a, 1)
	})
}

// TestRotationCausesNoPause checks that a key rotation costs only one block, so that a payment waits for at most that
// block and its own.
func TestRotationCausesNoPause(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, _ *machine) {
		for _, m := range p.machines {
			m.disk.SetFault(simulated.DiskFault{Slow: 2 * time.Millisecond})
		}
		longest := func(done func() bool) (most time.Duration) {
			for !done() {
				startedAt := time.Now()
				p.pay(b, 1)
				most = max(most, time.Since(startedAt))
			}
			return most
		}
		usual := longest(func() bool { return p.nonce > 20 })
		rotated := make(chan error, 1)
		go func() { rotated <- p.rotateAt(a, true, false) }()
		if during := longest(func() bool { return len(rotated) > 0 }); during > 3*usual || <-rotated != nil {
			p.reportProblem("a payment has taken %v, usually %v", during, usual)
		}
	})
}

func loseWithKeys(machines ...*machine) {
	lose(machines...)
	for _, m := range machines {
		ring := m.config.KeyRing()
		_ = m.disk.Remove(ring.Path()) // the file exists only after a rotation
	}
}

// In TestRecoveryWithoutTheKey, all machines are lost, along with the rotated processor key. Only an archive and
// backups of the original key remain, so the recovery needs the root key.
func TestRecoveryWithoutTheKey(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, withState := range []bool{false, true} {
		mustHaveNoProblems(t, func(p *testCluster, a, b, _ *machine) {
			p.rotate(a, false, false)
			p.pay(a, 2)
			file := p.export(a, withState)
			loseWithKeys(p.machines...)
			p.form(a, options(p.processorsExcept(a), file))
			p.await("the node says what to do", func() bool {
				return a.node() != nil && strings.Contains(a.node().Status().Health, "rotate-processor --request")
			})
			if err := p.rotateAt(a, false, false); err == nil || !strings.Contains(err.Error(), "use the root key") {
				p.reportProblem("without the root key: %v", err)
			}
			p.rotate(a, true, false)
			p.pay(a, 1)
			if !withState {
				b.config.Sync.Mode = settings.ModeBlock
			}
			p.add(b)
			b.start() // no node has the key that signed blocks 4 to 6
			p.await("the new node has all blocks", func() bool { return b.height() == 8 })
			if !withState {
				p.verifyAll(b)
			}
		})
	}
}

// TestStartWithoutTheKey checks that a node can restart when it has committed blocks but lacks the processor key for
// them.
func TestStartWithoutTheKey(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, _, c *machine) {
		p.rotate(a, false, false)
		p.await("all have the block", p.settled())
		p.shutDown(c)
		ring := c.config.KeyRing()
		store, err := blockstore.Open(blockstore.Options{Dir: dataDir, FS: c.disk})
		if err != nil {
			p.t.Fatal(err)
		}
		p.pay(a, 1)
		next, err := a.node().Final(p.t.Context(), 5)
		if err == nil {
			err = store.Write(blockstore.Batch{
				Append: []*block.Block{next.Block},
				Commit: &blockstore.Commit{Height: 5, Hash: next.Block.Hash(), CTerm: next.CTerm},
			})
		}
		if err := errors.Join(err, store.Close(), c.disk.Remove(ring.Path())); err != nil {
			p.t.Fatal(err)
		}
		c.start()
		p.await("the node is back", p.settled())
		p.verifyAll(c)
	})
}

// TestImportKnowsTheKeys checks that importing an archive from the old cluster stops at the height where a known key
// rotation takes effect.
func TestImportKnowsTheKeys(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		p.isolate(c, true)
		p.recoverAlone(c)
		p.await("the new cluster has its key", func() bool { return c.height() == 4 })
		p.pay(a, 45)
		p.machines = []*machine{a, b}
		files := [][]byte{p.export(a, false), p.export(a, true)}
		p.machines = []*machine{a, b, c}
		for i, file := range files {
			store, err := blockstore.Open(blockstore.Options{Dir: fmt.Sprint("/import", i), FS: c.disk})
			if err != nil {
				p.t.Fatal(err)
			}
			im, err := archive.NewImporter(p.t.Context(), store, c.recoveryConfig(c.run).Executor, settings.Default())
			if err != nil {
				p.t.Fatal(err)
			}
			im.TrustRotations(c.node().Signers().Rotations)
			if err := im.Read(p.t.Context(), bytes.NewReader(file)); !errors.Is(err, archive.ErrRefused) ||
				im.Height() > 3 {
				p.reportProblem("imported up to block %d: %v", im.Height(), err)
			}
			if err := store.Close(); err != nil {
				p.t.Fatal(err)
			}
		}
	})
}

// TestKeysAreCheckedOnReceipt checks that even a lagging node immediately accepts a key that was just added to an
// account, and that it rejects transactions signed by unauthorized keys rather than queueing them.
func TestKeysAreCheckedOnReceipt(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, _ *machine) {
		owner, second := newKey(1, 2, 0), newKey(1, 2, 5)
		shared := client.AccountKeys{Account: publicKey(owner), Keys: []client.PrivateKey{second}}
		send := func(m *machine, key client.PrivateKey, nonce uint64, message string) error {
			tx, err := client.Build(client.Chain{ID: chainID}, key, nonce, 0, []byte(message))
			if err != nil {
				p.t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(p.t.Context(), 10*time.Second)
			defer cancel()
			_, err = p.client(m).Submit(ctx, tx)
			return err
		}
		add := fmt.Sprintf(`{"type":"add_key","public_key":"%x"}`, publicKey(second))
		startedAt := time.Now()
		err := send(b, shared, 9, add)
		if !client.IsCode(err, api.CodeBadSignature) || time.Since(startedAt) > time.Second {
			p.reportProblem("a stranger with a future nonce, after %v: %v", time.Since(startedAt), err)
		}
		p.net.Change(a.id, b.id, func(r *simulated.Route) { r.Delay = 50 * time.Millisecond })
		both := client.AccountKeys{Account: shared.Account, Keys: []client.PrivateKey{second, owner}}
		remove := fmt.Sprintf(`{"type":"remove_key","public_key":"%x","threshold":1}`, publicKey(owner))
		if err := errors.Join(
			send(a, owner, 3, add), send(b, shared, 4, `{"type":"set_threshold","threshold":2}`),
			send(b, both, 5, remove), send(a, owner, 3, add), // a resend still returns the original receipt
		); err != nil {
			p.reportProblem("%v", err)
		}
		if err := send(a, owner, 6, add); !client.IsCode(err, api.CodeBadSignature) {
			p.reportProblem("the removed key: %v", err)
		}
		p.await("all have the blocks", p.settled())
		p.verifyAll(p.machines...)
		account, err := p.client(b).ProvenAccount(p.t.Context(), shared.Account)
		if err != nil || account.Threshold != 1 || len(account.Keys) != 1 || account.Keys[0] != block.KeyOf(second) {
			p.reportProblem("the account is %+v: %v", account, err)
		}
	})
}

// TestOldNodeKeyIsRefused replaces every node's key in turn, and checks that the old key is refused. The cluster must
// keep working even though, in the end, no config file lists another node's current key.
func TestOldNodeKeyIsRefused(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	mustHaveNoProblems(t, func(p *testCluster, a, _, _ *machine) {
		for i, m := range p.machines {
			if p.leader() == m {
				p.restart(m)
				p.await("another node leads", p.settled())
			}
			key, cfg := newKey(2, 3, i), m.config
			err := p.leader().node().Admin.ChangeMember(p.t.Context(), adminapi.MemberRequest{
				Op: adminapi.MemberAdd, ID: m.id, Key: block.KeyOf(key).String(), Force: true,
				Addr: cfg.Peers[i].Addr,
			})
			p.restart(m)
			if err != nil || p.waitUntil(5*time.Second, func() bool { return allReady([]*machine{m}) }) {
				p.reportProblem("%s follows with its old key, or %v", m.id, err)
			}
			p.shutDown(m)
			cfg.NodeKey = key
			cfg.Peers = slices.Clone(cfg.Peers)
			cfg.Peers[i].PublicKey = publicKey(key)
			m.start()
			p.await("the node is back", p.settled())
		}
		lose(a)
		a.start()
		p.await("the node with an empty directory is back", p.settled())
		p.pay(a, 1)
	})
}
