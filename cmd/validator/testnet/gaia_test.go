//go:build linux

package testnet

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

var withGaia = flag.Bool("gaia", false,
	"build gaiad, the Cosmos Hub node, which takes many minutes, and run TestGaia")

// gaiad builds the Cosmos Hub node. Its JSON library, sonic, is upgraded because the pinned version does not compile
// with recent versions of Go.
var gaiad program = sync.OnceValues(func() (string, error) {
	return fromSources("gaiad", "GAIAD", "github.com/cosmos/gaia/v25@v25.1.1", "github.com/bytedance/sonic@v1.15.5")
})

// useGaia generates a testnet with gaiad, and copies its genesis file, settings and validator keys to the nodes.
func (n *testnet) useGaia(t *testing.T) {
	t.Helper()
	dir := filepath.Join(n.dir, "gaia")
	command(t, n.dir, build(t, gaiad), "testnet", "init-files", "--v", fmt.Sprint(validators), "--output-dir", dir,
		"--node-daemon-home", "", "--keyring-backend", "test", "--home", filepath.Join(n.dir, "home"))
	for i := range validators + 3 {
		from, to := filepath.Join(dir, fmt.Sprintf("node%d", i%validators), "config"),
			filepath.Join(n.home(i), "config")
		files := []string{"genesis.json", "app.toml"}
		if i < validators {
			files = append(files, "priv_validator_key.json")
		}
		for _, f := range files {
			copyFile(t, filepath.Join(from, f), filepath.Join(to, f))
		}
	}
}

// TestGaia moves a validator on a gaiad (Cosmos Hub) testnet to three machines, kills the leader's machine, and then
// moves the validator back.
func TestGaia(t *testing.T) {
	if !*withGaia && os.Getenv("GAIAD") == "" {
		t.Skip("only with -gaia, or with the path of the binary in GAIAD")
	}
	t.Parallel()
	n := newTestnet(t, "gaia", build(t, signer))
	n.moveIn(t)
	leader, _ := n.roles(t)
	leader.both(func(s *service) { s.end(syscall.SIGKILL) })
	n.signs(t, "after the leader's machine has died")
	leader.both(func(s *service) { s.start(t) })
	n.moveOut(t)
}
