package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// `key grant` refuses a wrong key and a request that is dated in the future, and leaves the request file usable.
func TestGrant(t *testing.T) {
	root, key := newKeyFile(t)
	file, other := filepath.Join(t.TempDir(), "request.json"), filepath.Join(t.TempDir(), "other.json")
	mustSucceed(t, "key", "new", "--out", other)
	req := adminapi.RotationRequest{ChainID: "c", Roots: []block.Key{block.KeyOf(key)}}
	write := func(at time.Time) {
		req.Grant = block.Grant{Serial: uint64(at.Unix()), Signatures: []block.KeySignature{}}
		if err := cmdutil.WriteJSONFile(file, req); err != nil {
			t.Fatal(err)
		}
	}
	write(time.Now().Add(48 * time.Hour))
	clitest.MustContain(t, mustFail(t, "key", "grant", "--key", root, file), "check the clocks")
	clitest.MustContain(t, mustFail(t, "key", "grant", "--bytes", file+".bin", file), "check the clocks")
	write(time.Now())
	clitest.MustContain(t, mustFail(t, "key", "grant", "--key", other, file), "not a root key of the chain c")
	clitest.MustContain(t, mustFail(t, "key", "grant", "--bytes", root, file), "contains a private key")
	clitest.MustContain(t, mustSucceed(t, "key", "grant", "--key", root, file), "request.json: 1")
}

func TestOutputNeverOverwritesKeyFiles(t *testing.T) {
	file, _ := newKeyFile(t)
	before, _ := os.ReadFile(file)
	url := clitest.Serve(t, (&fakeNode{t: t}).serve)
	clitest.MustContain(t, mustFail(t, "tx", "transfer", "--api", url, "--key", file, "--to", receiver, "--amount", "5",
		"--save", file), "contains a private key")
	if after, err := os.ReadFile(file); err != nil || !slices.Equal(before, after) {
		t.Errorf("the key file has changed: %v", err)
	}
}

// To prevent lockouts, a change to an account's keys is sent only if the keys that signed it can still act for the
// account afterwards.
func TestKeyChangesDoNotLockOut(t *testing.T) {
	file, key := newKeyFile(t)
	spare := filepath.Join(t.TempDir(), "spare.json")
	own, spareKey := block.KeyOf(key).String(), strings.TrimSpace(mustSucceed(t, "key", "new", "--out", spare))
	url := clitest.Serve(t, (&fakeNode{t: t, response: final(t)}).serve)
	for command, safe := range map[string]bool{
		"add-key --public-key " + spareKey:                                      true,
		"add-key --threshold 2 --public-key " + spareKey:                        false,
		"set-threshold --threshold 2":                                           false,
		"set-threshold --threshold 2 --cosigner " + spare:                       true,
		"remove-key --public-key " + spareKey:                                   true,
		"remove-key --public-key " + own:                                        false,
		"remove-key --force --public-key " + own:                                true,
		"remove-key --threshold 1 --cosigner " + spare + " --public-key " + own: true,
	} {
		args := strings.Fields("tx " + command + " --api " + url + " --key " + file)
		if safe {
			clitest.MustContain(t, mustSucceed(t, args...), "final")
		} else {
			clitest.MustContain(t, mustFail(t, args...), "could lock you out")
		}
	}
}
