package cli

import (
	"net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// hostileMessage makes oops emit an event that contains a newline, two escape sequences and a right-to-left override.
const hostileMessage = `{"type":"do","what":"a\n\u001b[2J\u009b2J\u202e"}`

func TestTxPrintsEvents(t *testing.T) {
	c := apptest.NewCluster(t, 1, newOops("oops-1"), apptest.Options{Balances: apptest.Balances{"ann": {"native": 1}}})
	file := filepath.Join(t.TempDir(), "ann.json")
	if err := config.WriteKey(file, apptest.Key("ann")); err != nil {
		t.Fatal(err)
	}
	send := func(node, flags string) []string {
		return append(strings.Fields("tx send "+flags), "--api", node, "--key", file, "--message", hostileMessage)
	}
	for _, flags := range []string{"", "--dry-run", "--idempotency-key k"} {
		status, stdout, stderr := clitest.Run(t, batonProgram(), send(c.URL(0), flags)...)
		const want = `event    said {"what":"a\n\u001b[2J?2J?"}` + "\n"
		if _, events, _ := strings.Cut(stdout, "\n"); status != 0 || events != want {
			t.Errorf("flags %q: got status %d, %q, %s", flags, status, stdout, stderr)
		}

		_, stdout, _ = clitest.Run(t, batonProgram(), send(c.URL(0), flags+" --json")...)
		var result struct{ Events api.TxEvents }
		clitest.ReadJSON(t, stdout, &result)
		var said mistake
		if err := result.Events.Decode("said", &said); err != nil || said.What != "a\n\x1b[2J\u009b2J\u202e" {
			t.Errorf("flags %q with --json: got %q, %v", flags, said.What, err)
		}
	}

	// A repeated command must still succeed after the receipt has been pruned.
	target, err := url.Parse(c.URL(0))
	if err != nil {
		t.Fatal(err)
	}
	pruned := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/transactions/") {
			clitest.Reply(t, w, http.StatusNotFound, (&api.Error{Code: api.CodeNotFound}).Body())
			return
		}
		httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
	})
	var stdout, stderr strings.Builder
	status := batonProgram().Execute(t.Context(), send(pruned, "--idempotency-key k"), &stdout, &stderr)
	if status != 0 || !strings.HasPrefix(stdout.String(), "final: ") {
		t.Errorf("without the receipt: got status %d, %s%s", status, &stdout, &stderr)
	}
	clitest.MustContain(t, stderr.String(), "baton: warning: ", "events are unavailable")
}
