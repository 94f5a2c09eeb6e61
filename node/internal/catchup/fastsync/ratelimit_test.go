package fastsync

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/internal/catchup/pace"
	"github.com/baton-ha/baton/node/internal/catchup/pace/pacetest"
)

// firstByte records the time at which the server starts to send a response.
type firstByte struct {
	*httptest.ResponseRecorder
	at time.Time
}

func (f *firstByte) Header() http.Header {
	f.at = time.Now() // the server sets the last header after reading all the data
	return f.ResponseRecorder.Header()
}

// TestReadsAreThrottled verifies that a server reads state from disk at its configured rate, but never slower than
// minReadRate. It runs in virtual time.
func TestReadsAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newChainFixture(t, 1)
		root := w.add(accounts(2000, 1, 0), 0).Header.StateRoot
		for rate, want := range map[int64]int64{0: 0, 1 << 20: minReadRate, 2 * minReadRate: 2 * minReadRate} {
			for _, r := range []*http.Request{
				httptest.NewRequestWithContext(t.Context(), http.MethodGet,
					fmt.Sprintf("%s%v?root=%v", pathState, root, root), http.NoBody),
				httptest.NewRequestWithContext(t.Context(), http.MethodPost,
					fmt.Sprintf("%s?root=%v", pathNodes, root), strings.NewReader(strings.Repeat("\n", 400))),
			} {
				s := w.server(0)
				s.SetRate(rate)
				started, resp := time.Now(), &firstByte{ResponseRecorder: httptest.NewRecorder()}
				s.ServeHTTP(resp, r)
				read, size := int64(resp.at.Sub(started).Seconds()*float64(want)), int64(resp.Body.Len())
				if resp.Code != http.StatusOK || rate == 0 && resp.at != started ||
					rate > 0 && (read < size-2*readSlice || read > size) {
					t.Errorf("rate %d, %s: status %d, %d bytes in %v", rate, r.Method, resp.Code, size,
						resp.at.Sub(started))
				}
			}
		}
	})
}

// On a starved machine, long reads wait for the server's share of the CPU. A replica that asks for the latest block,
// and a member that repairs its blocks, do not.
func TestReadsArePacedWhileStarved(t *testing.T) {
	const blocks, timerDelay = 1000, 100 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		w := newChainFixture(t, 1)
		root := w.add(accounts(2000, 1, 0), 0).Header.StateRoot
		for range blocks {
			w.add(nil)
		}
		all := fmt.Sprintf("?from=1&to=%d", blocks)
		for _, test := range []struct {
			method, target, body string
			paced                bool
		}{
			{http.MethodGet, fmt.Sprintf("%s%v?root=%v", pathState, root, root), "", true},
			{http.MethodPost, fmt.Sprintf("%s?root=%v", pathNodes, root), strings.Repeat("\n", 400), true},
			{http.MethodGet, pathBlocks + all, "", true},
			{http.MethodGet, pathHeaders + all, "", true},
			{http.MethodGet, pathBlocks + "?from=1&to=2", "", false},
			{http.MethodGet, pathRepair + all, "", false},
		} {
			s, cpu := w.server(0), &pacetest.CPU{SliceTime: timerDelay}
			cpu.SetDelay(timerDelay)
			s.pacer = pace.New(cpu)
			s.pacer.Begin(t.Context())()
			time.Sleep(2 * timerDelay) // the pacer notices the late timer
			started, resp := time.Now(), httptest.NewRecorder()
			s.http.Handler.ServeHTTP(resp,
				httptest.NewRequestWithContext(t.Context(), test.method, test.target, strings.NewReader(test.body)))
			if waited := time.Since(started); resp.Code != http.StatusOK || waited > 0 != test.paced {
				t.Errorf("%s: status %d after %v, want a wait: %t", test.target, resp.Code, waited, test.paced)
			}
		}
	})
}
