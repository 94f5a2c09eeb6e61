package rootcmd

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
)

// `tx cosign` must show every message in the payload. For example, a carriage return is valid white space in JSON, but
// printing it would make a terminal overwrite the preceding message with the transfer.
func TestCosignHidesNoMessage(t *testing.T) {
	const payload = `{"account":"ab","messages":[` + "\n" +
		`{"type":"\u0073et_threshold","threshold":1},` + "\r" +
		`{"type":"transfer","amount":"5","amount":"6","a\nb":[],"note":"\u001b[2J` + "\u202e" + `"}]}`
	const shown = `account                  "ab"
messages[0].type         "set_threshold"
messages[0].threshold    1
messages[1].type         "transfer"
messages[1].amount       "5"
messages[1].amount       "6"
messages[1]."a\nb"       []
messages[1].note         "\x1b[2J\u202e"
`
	const asked = shown + `Sign 1 x "set_threshold", 1 x "transfer" for the account "ab"? [yes/no] `
	const hint = "use `tx cosign` to add a signature, with --api to send it\n"
	p := New("baton", nil, chain.Ledger())
	key := filepath.Join(t.TempDir(), "me.json")
	clitest.MustSucceed(t, p, "key", "new", "--out", key)
	for _, c := range []struct {
		flag, response, stderr string
		signs                  bool
	}{
		{"--yes=false", "", asked + "\n", false},
		{"--yes=false", "\n", asked, false},
		{"--yes=false", "no\n", asked, false},
		{"--yes=false", "yes\n", asked + hint, true},
		{"--yes", "", shown + hint, true},
	} {
		file := filepath.Join(t.TempDir(), "tx.json")
		if err := cmdutil.WriteJSONFile(file, api.TxRequest{Payload: payload}); err != nil {
			t.Fatal(err)
		}
		before, errBefore := os.ReadFile(file)
		var stdout, stderr strings.Builder
		root := newRootCmd(p.Program)
		root.SetArgs([]string{"tx", "cosign", file, "--key", key, c.flag})
		root.SetIn(strings.NewReader(c.response))
		root.SetOut(&stdout)
		root.SetErr(&stderr)
		setUpHelp(root)
		err := root.ExecuteContext(t.Context())
		after, errAfter := os.ReadFile(file)
		if err := errors.Join(errBefore, errAfter); err != nil {
			t.Fatal(err)
		}
		if (err == nil) != c.signs || bytes.Equal(before, after) == c.signs || stderr.String() != c.stderr {
			t.Errorf("%s with %q: error %v, stderr:\n%s\nfile:\n%s", c.flag, c.response, err, &stderr, after)
		}
	}
}
