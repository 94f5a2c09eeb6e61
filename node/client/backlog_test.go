package client_test

import (
	"fmt"
	"testing"

	"github.com/baton-ha/baton/node/client"
)

// backlog describes concurrent calls of one sender. Every nth call has the named property, or no call if n is 0.
type backlog struct {
	duplicate, overdraft, expired, settled, unkeyed int
	cannotPayFee                                    bool
}

func TestBacklogTakesLinearWork(t *testing.T) {
	sizes := []int{500, 5000}
	if testing.Short() {
		sizes = sizes[:1]
	}
	for name, b := range map[string]backlog{
		"valid":              {},
		"duplicates":         {duplicate: 10},
		"settled":            {settled: 1},
		"overdrafts":         {overdraft: 1},
		"no fee":             {cannotPayFee: true},
		"unkeyed overdrafts": {overdraft: 2, unkeyed: 1},
		"unkeyed, no fee":    {cannotPayFee: true, unkeyed: 1},
		"mixed":              {duplicate: 2, overdraft: 7, expired: 5, settled: 11, unkeyed: 3},
	} {
		for _, calls := range sizes {
			onLedger(t, fmt.Sprint(name, "/", calls), func(l *fakeLedger) { b.run(l, calls) })
		}
	}
}

func (b backlog) run(l *fakeLedger, calls int) {
	const maxPerCall, callsPerRequest = 5, 100
	t, signer := l.t, &device{}
	sender := l.newClient(t).NewSender(signer)
	every := func(n, i int) bool { return n > 0 && i%n == n-1 }
	l.balance = calls
	if b.cannotPayFee {
		l.fee = forever
	}
	send := func(i int) (client.Receipt, error) {
		if every(b.duplicate, i) {
			i--
		}
		s, message, valid := sender, payMessage(1), !b.cannotPayFee
		if every(b.overdraft, i) {
			message, valid = payMessage(calls+1), false
		}
		if every(b.expired, i) {
			s, valid = s.WithMaxHeight(1), false
		}
		var receipt client.Receipt
		var got client.Settlement
		var err error
		if every(b.unkeyed, i) {
			receipt, err = s.Send(t.Context(), message)
		} else {
			got, err = s.SendOnce(t.Context(), fmt.Sprint("order-", i), message)
		}
		if paid := err == nil && !got.Canceled; paid != valid {
			t.Errorf("order %d: got %+v, %v, want paid = %t", i, got, err, valid)
		}
		return receipt, err
	}
	if b.settled > 0 {
		concurrently(calls/b.settled, func(i int) (client.Receipt, error) { return send(i * b.settled) })
	}
	signer.calls, l.received, l.posts = 0, nil, 0
	concurrently(calls, send)
	t.Logf("%d signatures, %d submissions, %d requests", signer.calls, len(l.received), l.posts)
	if max(signer.calls, len(l.received)) > maxPerCall*calls {
		t.Errorf("want at most %d transactions per call", maxPerCall)
	}
	if b.overdraft == 0 && !b.cannotPayFee && l.posts > calls/callsPerRequest {
		t.Errorf("without rejections, want at least %d calls per request", callsPerRequest)
	}
}
