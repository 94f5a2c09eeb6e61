package load

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/client"
)

// TestOutcomeOfRejectedPayment checks which rejections the history records as final, so that the payment must not
// appear in the chain. The only exception is a leader's veto of a payment that was submitted more than once.
func TestOutcomeOfRejectedPayment(t *testing.T) {
	direct := []string{"http://vetoing"}
	hedged := []string{"http://silent", "http://vetoing"}
	for name, c := range map[string]struct {
		urls          []string
		op            Op
		duplicate     bool
		deterministic bool
		want          Outcome
		violations    int
	}{
		"single submission": {urls: direct, want: Rejected},
		"hedged":            {urls: hedged, want: Unknown},
		"duplicated":        {urls: direct, duplicate: true, want: Unknown},
		"retried":           {urls: direct, op: Op{Tries: 1}, want: Unknown},
		"sent early":        {urls: direct, op: Op{Call: time.Second}, want: Unknown},
		"unaffordable":      {urls: hedged, op: Op{Amount: maxAmount + 1}, want: Rejected},
		"deterministic app": {urls: hedged, deterministic: true, want: Rejected, violations: 1},
		"another reason":    {urls: []string{"http://silent", "http://other"}, want: Rejected, violations: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := New(Config{Groups: 1, Members: 2, Nondeterministic: !c.deterministic})
			l.UseHTTP(&http.Client{Transport: faultyNodes{}})
			l.urls = c.urls
			l.StartedAt = time.Now().Add(-time.Minute)
			cl, err := l.client(0)
			if err != nil {
				t.Fatal(err)
			}
			c.op.Amount = max(c.op.Amount, 1)
			l.pay(t.Context(), cl, client.Chain{ID: "test"}, &c.op, c.duplicate)
			if got := l.Ops()[0].Outcome; got != c.want {
				t.Errorf("%s: outcome %d, want %d", name, got, c.want)
			}
			if got := l.Violations(); len(got) != c.violations {
				t.Errorf("%s: violations %q, want %d", name, got, c.violations)
			}
		})
	}
}
