package raftifytest

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

var errRefused = errors.New("this request is always refused")

// A register of the simulation is a position in a history and the newest requests:
//
//	8 bytes   number of requests that were applied
//	8         hash of all of them
//	8 each    the newest ones, at most keptRequests
const keptRequests = 4

// changeRegister applies a request of 8 bytes. It refuses every seventh one.
func changeRegister(value, request []byte) ([]byte, error) {
	if binary.BigEndian.Uint64(request)%7 == 0 {
		return nil, errRefused
	}
	n, hash, newest := parseRegister(value)
	for b := newest; len(b) > 0; b = b[8:] {
		if slices.Equal(b[:8], request) {
			return value, nil
		}
	}
	next := binary.BigEndian.AppendUint64(nil, n+1)
	next = binary.BigEndian.AppendUint64(next, (hash^binary.BigEndian.Uint64(request))*0x9e3779b97f4a7c15+n)
	return append(append(next, request...), newest[:min(len(newest), 8*(keptRequests-1))]...), nil
}

func parseRegister(value []byte) (n, hash uint64, newest []byte) {
	if len(value) < 16 {
		return 0, 0, nil
	}
	return binary.BigEndian.Uint64(value), binary.BigEndian.Uint64(value[8:]), value[16:]
}

// ReadRegister makes a node read the register, and repeats the request a few times as a driver does. It returns the
// number of the request.
func (c *Cluster) ReadRegister(id core.NodeID) uint64 { return c.requestRegister(id, true) }

// ChangeRegister makes a node change the register. It returns the number of the request.
func (c *Cluster) ChangeRegister(id core.NodeID) uint64 { return c.requestRegister(id, false) }

func (c *Cluster) requestRegister(id core.NodeID, read bool) uint64 {
	c.registerRequests++
	seq := c.registerRequests
	body := binary.BigEndian.AppendUint64(nil, seq)
	if read {
		body = nil
	}
	c.Checker.RegisterAsked(seq)
	c.Count["register request"]++
	for i := range 5 {
		c.After(time.Duration(i)*c.timing.Heartbeat, func() {
			c.Do(id, func(k *core.Core, now core.Instant) { _ = k.RequestRegister(now, seq, body) })
		})
	}
	return seq
}

// registerChecker checks the answers to requests for the register (I19).
type registerChecker struct {
	decided  map[uint64]uint64 // number of applied requests -> hash
	newest   uint64            // the largest number in an answer
	asked    map[uint64]uint64 // request -> newest when it was made
	answered map[uint64]bool
}

// RegisterAsked is called before request seq is made.
func (c *Checker) RegisterAsked(seq uint64) {
	r := &c.register
	if r.asked == nil {
		r.decided = map[uint64]uint64{}
		r.asked = map[uint64]uint64{}
		r.answered = map[uint64]bool{}
	}
	r.asked[seq] = r.newest
}

// RegisterAnswered checks an answer (I19): no decided value may get lost or change, and the answer must be as new as
// the request.
func (c *Checker) RegisterAnswered(id core.NodeID, a core.RegisterAnswer) {
	r := &c.register
	n, hash, _ := parseRegister(a.Value)
	if was, ok := r.decided[n]; ok && was != hash {
		c.Fail("I19", "%s answers request %d with another value %d of the register than was decided", id, a.Seq, n)
	}
	if n < r.asked[a.Seq] {
		c.Fail("I19", "%s answers request %d with value %d of the register, but %d was decided before the request",
			id, a.Seq, n, r.asked[a.Seq])
	}
	r.decided[n] = hash
	r.newest = max(r.newest, n)
	r.answered[a.Seq] = true
}

// settleRegister requires that a leader of a healed majority answers a request (I14).
func (c *Cluster) settleRegister() error {
	seq := c.ChangeRegister(c.Holder())
	if !c.RunUntil(10*c.timing.MinElection, func() bool { return c.Checker.register.answered[seq] }) && c.Err() == nil {
		c.Checker.Fail("I14", "no answer to a request for the register in a healed majority")
	}
	return c.Err()
}
