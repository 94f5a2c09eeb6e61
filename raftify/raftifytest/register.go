package raftifytest

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

var errRefused = errors.New("this request is always refused")

// keptRequests is the number of recent requests that the simulated register remembers in order to detect duplicates.
// The register's value summarizes every request that has been applied to it:
//
//	8 bytes   number of requests applied
//	8         running hash of all those requests
//	8 each    the latest requests, at most keptRequests
const keptRequests = 4

// changeRegister applies an 8-byte request to the simulated register. It rejects every seventh request, to exercise
// the error path.
func changeRegister(value, request []byte) ([]byte, error) {
	if binary.BigEndian.Uint64(request)%7 == 0 {
		return nil, errRefused
	}
	n, hash, latest := parseRegister(value)
	for b := latest; len(b) > 0; b = b[8:] {
		if slices.Equal(b[:8], request) {
			return value, nil
		}
	}
	next := binary.BigEndian.AppendUint64(nil, n+1)
	next = binary.BigEndian.AppendUint64(next, (hash^binary.BigEndian.Uint64(request))*0x9e3779b97f4a7c15+n)
	return append(append(next, request...), latest[:min(len(latest), 8*(keptRequests-1))]...), nil
}

func parseRegister(value []byte) (n, hash uint64, latest []byte) {
	if len(value) < 16 {
		return 0, 0, nil
	}
	return binary.BigEndian.Uint64(value), binary.BigEndian.Uint64(value[8:]), value[16:]
}

// ReadRegister makes a node read the register, resending the request a few times as the real driver does. It returns
// the request's sequence number.
func (c *Cluster) ReadRegister(id core.NodeID) uint64 { return c.requestRegister(id, true) }

// ChangeRegister makes a node update the register, and returns the request's sequence number.
func (c *Cluster) ChangeRegister(id core.NodeID) uint64 { return c.requestRegister(id, false) }

func (c *Cluster) requestRegister(id core.NodeID, read bool) uint64 {
	c.registerRequests++
	seq := c.registerRequests
	body := binary.BigEndian.AppendUint64(nil, seq)
	if read {
		body = nil
	}
	c.Checker.onRegisterRequest(seq)
	c.Count["register request"]++
	for i := range 5 {
		c.After(time.Duration(i)*c.timing.Heartbeat, func() {
			c.Do(id, func(k *core.Core, now core.Instant) { _ = k.RequestRegister(now, seq, body) })
		})
	}
	return seq
}

// registerChecker checks that the responses to register requests are linearizable (I19).
type registerChecker struct {
	decided   map[uint64]uint64 // number of applied requests -> hash
	latest    uint64            // the highest count of applied requests in any response so far
	requested map[uint64]uint64 // request -> the value of latest when the request was made
	answered  map[uint64]bool
}

// onRegisterRequest records that register request seq is about to be made.
func (c *Checker) onRegisterRequest(seq uint64) {
	r := &c.register
	if r.requested == nil {
		r.decided = map[uint64]uint64{}
		r.requested = map[uint64]uint64{}
		r.answered = map[uint64]bool{}
	}
	r.requested[seq] = r.latest
}

// onRegisterResult checks the response to a register request. A decided value must never be lost or changed, and the
// response must include every update that was decided before the request was made (I19).
func (c *Checker) onRegisterResult(id core.NodeID, a core.RegisterResult) {
	r := &c.register
	n, hash, _ := parseRegister(a.Value)
	if was, ok := r.decided[n]; ok && was != hash {
		c.Fail("I19", "%s responds to request %d with a register version %d that differs from the decided one",
			id, a.Seq, n)
	}
	if n < r.requested[a.Seq] {
		c.Fail("I19", "%s responds to request %d with register version %d, but %d was decided before the request",
			id, a.Seq, n, r.requested[a.Seq])
	}
	r.decided[n] = hash
	r.latest = max(r.latest, n)
	r.answered[a.Seq] = true
}

// settleRegister checks that the leader responds to a register request once a majority has been healed (I14).
func (c *Cluster) settleRegister() error {
	seq := c.ChangeRegister(c.LeaseHolder())
	if !c.RunUntil(10*c.timing.MinElection, func() bool { return c.Checker.register.answered[seq] }) && c.Err() == nil {
		c.Checker.Fail("I14", "no response to a register request although a majority is healthy")
	}
	return c.Err()
}
