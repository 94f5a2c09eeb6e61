//go:build linux

package testnet

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
)

// contester stands in for the nodes of all machines. They disagree: each asks for a vote for a random block, at the
// same HRS.
type contester struct {
	chain string
	hrs   atomic.Int64 // two for each height: prevote and precommit
}

// ask is the node of one machine, for as long as the connection to its signer lasts.
func (c *contester) ask(_ context.Context, link net.Conn) {
	s, err := newRemoteSigner(link)
	for err == nil || errors.Is(err, errNotSigned) {
		p, hash := c.hrs.Load(), slices.Repeat([]byte{byte(1 + rand.IntN(3))}, 32)
		_, err = s.vote(c.chain, cmtproto.Vote{
			Type: cmtproto.PrevoteType + cmtproto.SignedMsgType(p%2), Height: 1 + p/2, Timestamp: time.Now(),
			BlockID: cmtproto.BlockID{Hash: hash, PartSetHeader: cmtproto.PartSetHeader{Total: 1, Hash: hash}},
		})
		<-time.After(5 * time.Millisecond)
	}
}

// contest asks for different votes at every HRS, and returns a function that waits until the next HRS values have a
// signature.
func contest(t *testing.T, n *testnet) (signed func(count int64)) {
	t.Helper()
	c := &contester{chain: n.witness.chain}
	for _, m := range n.machines {
		serve(t, m.ip+":26659", c.ask)
		m.signer.start(t)
	}
	n.roles(t)
	n.importNew(t)
	return func(count int64) {
		t.Helper()
		for end := c.hrs.Load() + count; c.hrs.Load() < end; c.hrs.Add(1) {
			p := c.hrs.Load()
			at := hrs{1 + p/2, 0, 2 + p%2}
			until(t, "a signature at the next HRS", func() bool {
				return slices.ContainsFunc(n.witness.all(), func(s signature) bool { return s.hrs == at })
			})
		}
	}
}

// TestContestedHRS: at every HRS the three machines are asked for different votes, while signers are killed,
// stopped and cut off. Only one vote may leave at each HRS.
func TestContestedHRS(t *testing.T) {
	t.Parallel()
	n := newTestnet(t, "kvstore", build(t, signer))
	signed := contest(t, n)
	signed(5)
	for range 4 {
		leader, standby := n.roles(t)
		leader.signer.end(syscall.SIGKILL)
		signed(5)
		leader.signer.start(t)
		signed(5)
		standby[rand.IntN(2)].signer.end(syscall.SIGKILL)
		signed(5)
		for _, m := range standby {
			m.signer.start(t)
		}
		leader, _ = n.roles(t)
		leader.signer.signal(syscall.SIGSTOP)
		signed(5)
		leader.signer.signal(syscall.SIGCONT)
		signed(5)
		leader, _ = n.roles(t)
		connect := n.network.cutOff(leader.ip)
		signed(5)
		n.replaced(t, leader)
		connect()
		signed(5)
	}
	all := n.witness.all()
	if err := judge(all); err != nil {
		t.Error(err)
	}
	refused := 0
	for _, m := range n.machines {
		refused += n.witness.refused(m.id)
	}
	t.Logf("%d signatures, %d refused requests", len(all), refused)
	if refused == 0 {
		t.Error("no HRS was contested")
	}
}

// TestJudge_Mutation switches M1 off: each machine decides alone what it signs. The judge must find a double sign.
func TestJudge_Mutation(t *testing.T) {
	t.Parallel()
	n := newTestnet(t, "kvstore", build(t, faultySigner), "BATON_VALIDATOR_FAULT=M1")
	for _, m := range n.machines {
		// A watch would see the others' signatures, and might close the chain before any two of them differ.
		m.edit(t, func(_, chain map[string]any) { chain["rpc"] = []string{} })
		m.signer.start(t)
	}
	n.roles(t)
	n.importNew(t)
	for _, s := range n.others {
		s.start(t)
	}
	for _, m := range n.machines {
		m.node.start(t)
	}
	until(t, "the judge finds a double sign", func() bool { return errors.Is(judge(n.witness.all()), errTwoMessages) })
	t.Log(judge(n.witness.all()))
}

// TestContestedHRS_Mutation: without M1 the machines sign different votes at once.
func TestContestedHRS_Mutation(t *testing.T) {
	t.Parallel()
	n := newTestnet(t, "kvstore", build(t, faultySigner), "BATON_VALIDATOR_FAULT=M1")
	contest(t, n)(10)
	if err := judge(n.witness.all()); !errors.Is(err, errTwoMessages) {
		t.Errorf("the judge finds %v", err)
	}
}
