package bridge

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/rootcmd"
)

// Listeners and approvers also confirm upgrades, which needs no module. As long as the chain has no bridge, binaries
// with and without the bridge module must agree on it.
func TestListenersDoNotRequireBridgeModule(t *testing.T) {
	bare := rootcmd.New("baton", nil, chain.Ledger())
	dir := filepath.Join(t.TempDir(), "cluster")
	clitest.MustSucceed(t, bare, "init", "--out", dir, "--listeners", "2/3", "--approvers", "1/1")
	var hashes []block.Hash
	for _, p := range []*rootcmd.CLI{bare, batonProgram()} {
		genesis, err := p.LoadGenesis(filepath.Join(dir, "genesis.json"))
		if err != nil {
			t.Fatal(err)
		}
		executor, err := p.Executor(genesis)
		if err != nil {
			t.Fatal(err)
		}
		zero, _, err := executor.Genesis(nil)
		if err != nil {
			t.Fatal(err)
		}
		hashes = append(hashes, zero.Hash())
	}
	if hashes[0] != hashes[1] {
		t.Errorf("block 0 is %s without the modules, but %s with them", hashes[0], hashes[1])
	}
}

// An operator may administer a node with a binary that lacks the module. It must not leave a new member without the key
// that signs payments, nor accept a node with a bridge role.
func TestBinaryWithoutBridgeModule(t *testing.T) {
	bare := rootcmd.New("baton", nil, chain.Ledger())
	dir, out := filepath.Join(t.TempDir(), "cluster"), t.TempDir()
	conf := filepath.Join(dir, "node1", "config.json")
	mustSucceed(t, "init", "--out", dir)
	key := mustSucceed(t, "key", "new", "--type", "secp256k1", "--out", filepath.Join(dir, "node1", config.BridgeKeyFile))

	clitest.MustSucceed(t, bare, "member", "add", "--config", conf, "--files-only", "--id", "node4", "--host", "127.0.0.4",
		"--out", out)
	if got := mustSucceed(t, "key", "show", "--key", filepath.Join(out, config.BridgeKeyFile)); got != key {
		t.Errorf("the new member has the bridge key %q, want %q", got, key)
	}

	t.Setenv("BATON_ROLES", "processor,listener")
	clitest.MustContain(t, clitest.MustFail(t, bare, "config", "check", "--config", conf), "without the bridge module")
}

func TestSigningCommandsIgnoreNoFlag(t *testing.T) {
	direct := "bridge direct pause --genesis g --rpc http://x --key k --signature "
	deposit := "bridge deposit --api http://x --rpc http://x --key k --asset ETH --amount 1"
	for _, tt := range []struct{ command, want string }{
		{"bridge change --limit ETH=1,TOK=2 --limit ETH=3", "ETH is repeated"},
		{"bridge change --limit ETH=1\nETH=2", "ETH is repeated"},
		{"bridge change --limit ETH=1\nTOK", "must be formatted as key=value"},
		{"bridge deploy --pay-gas 0x300000", "want a decimal number"},
		{"bridge resolve --burn=", "--burn is empty"},
		{direct + "ab", "--signature requires --payer"},
		{direct + "\n", "--signature is empty"},
		{deposit + " --to=", "--to is empty"},
		{deposit + " --last-change f", "--last-change requires --genesis"},
	} {
		clitest.MustContain(t, mustFail(t, strings.Split(tt.command, " ")...), tt.want)
	}
}
