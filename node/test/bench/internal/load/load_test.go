package load

import "testing"

// Recipients that repeat would stay in the caches, and make a large state look cheap.
func TestAgedRecipientsAreUniform(t *testing.T) {
	const accounts, nonces, transfers = 50, 50, 40
	w := Window{Workload: Workload{AgedAccounts: accounts * nonces * transfers}}
	paid := map[int]bool{}
	for i := range w.AgedAccounts {
		paid[w.agedRecipient(i%accounts, uint64(i/accounts%nonces), i/accounts/nonces)] = true
	}
	if share := float64(len(paid)) / float64(w.AgedAccounts); share < 0.62 || share > 0.64 {
		t.Errorf("n transfers reached %.3f of n accounts, want 1 - 1/e", share)
	}
}

func TestParseShape(t *testing.T) {
	for text, want := range map[string]Shape{
		"512":     {Clients: 512, List: 1, Transfers: 1},
		"24x64":   {Clients: 24, List: 64, Transfers: 1},
		"48x1x64": {Clients: 48, List: 1, Transfers: 64},
	} {
		if got, err := ParseShape(text); err != nil || got != want || got.String() != text {
			t.Errorf("%q: %#v (%v), error %v", text, got, got, err)
		}
	}
	for _, text := range []string{"", "0", "1x", "1x0", "1x1x0", "1x1x65", "1x1x1x1", "64x64"} {
		if got, err := ParseShape(text); err == nil {
			t.Errorf("%q was accepted as %#v", text, got)
		}
	}
}
