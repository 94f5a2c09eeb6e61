//go:build linux

package testnet

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
)

// horcruxPort is the first of three consecutive ports on which the horcrux cosigners listen, on all addresses. The
// next three ports forward to them through the proxy that adds network delay.
const horcruxPort = 22220

var withHorcrux = flag.Bool("horcrux", false, "build horcrux, which takes minutes, and run TestHorcrux")

// horcrux builds horcrux, a threshold signer that splits the key across its machines.
var horcrux program = sync.OnceValues(func() (string, error) {
	return fromSources("horcrux", "HORCRUX", "github.com/strangelove-ventures/horcrux/v3@v3.3.2")
})

func (s *signerGroup) cosigner(i int) string {
	return filepath.Join(s.dir, fmt.Sprintf("cosigner_%d", i+1))
}

// prepareHorcrux writes the key shards and configs for three horcrux cosigners with a threshold of two.
func (s *signerGroup) prepareHorcrux(t *testing.T, keyFile string) {
	t.Helper()
	program := build(t, horcrux)
	command(t, s.dir, program, "create-ecies-shards", "--shards", "3", "--out", s.dir)
	command(t, s.dir, program, "create-ed25519-shards", "--shards", "3", "--threshold", "2", "--chain-id", speedChain,
		"--key-file", keyFile, "--out", s.dir)
	for i, own := range s.ips {
		var config strings.Builder
		config.WriteString("signMode: threshold\nmaxReadSize: 1048576\nchainNodes:\n- privValAddr: tcp://" + own +
			":26659\nthresholdMode:\n  threshold: 2\n  grpcTimeout: 1000ms\n  raftTimeout: 1000ms\n  cosigners:\n")
		for j, ip := range s.ips {
			port := horcruxPort + j
			if j != i && s.network.delay > 0 {
				port += len(s.ips)
			}
			fmt.Fprintf(&config, "  - {shardID: %d, p2pAddr: \"tcp://%s:%d\"}\n", j+1, ip, port)
		}
		port, path := horcruxPort+i, filepath.Join(s.cosigner(i), "config.yaml")
		s.network.forward(t, fmt.Sprintf("%s:%d", own, port+len(s.ips)), fmt.Sprintf("%s:%d", own, port))
		if err := os.WriteFile(path, []byte(config.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func (s *signerGroup) runHorcrux(t *testing.T) {
	t.Helper()
	for i := range s.ips {
		s.start(t, filepath.Base(s.cosigner(i)), build(t, horcrux), "start", "--home", s.cosigner(i))
	}
}

func (s *signerGroup) startHorcrux(t *testing.T) {
	t.Helper()
	s.prepareHorcrux(t, s.keyFile())
	s.runHorcrux(t)
}

// TestHorcrux migrates a validator from real horcrux cosigners to baton-validator and then to new cosigners, without
// editing any state file. Each signer must refuse a conflicting vote at its predecessor's last HRS, and sign the next
// HRS.
func TestHorcrux(t *testing.T) {
	if !*withHorcrux && os.Getenv("HORCRUX") == "" {
		t.Skip("only with -horcrux, or with the path of the binary in HORCRUX")
	}
	t.Parallel()
	from := newSignerGroup(t, t.TempDir(), 0)
	here := newSignerGroup(t, t.TempDir(), 0)
	to := newSignerGroup(t, t.TempDir(), 0)
	here.useKey(t, from.key)
	signs := func(n *fakeNodes, v cmtproto.Vote) {
		t.Helper()
		until(t, "a signature", func() bool {
			_, err := n.sign(t, from.key, v)
			return err == nil
		})
	}
	refuses := func(n *fakeNodes, v cmtproto.Vote, want string) {
		t.Helper()
		until(t, "the refusal "+want, func() bool {
			_, err := n.sign(t, from.key, v)
			if err == nil {
				t.Fatalf("a second vote at height %d", v.Height)
			}
			return strings.Contains(err.Error(), want)
		})
	}
	nodes := from.nodes(t)
	from.startHorcrux(t)
	signs(nodes, voteAt(cmtproto.PrevoteType, 7, 1))
	signs(nodes, voteAt(cmtproto.PrecommitType, 7, 1))
	args := []string{"import", "--force"}
	for i, p := range from.running {
		p.end(syscall.SIGTERM)
		files, _ := filepath.Glob(filepath.Join(from.cosigner(i), "state", "*_state.json"))
		for _, f := range files {
			args = append(args, "--state", f)
		}
	}

	nodes = here.nodes(t)
	m := here.startSigners(t, "300ms")[0]
	until(t, "a leader is elected", func() bool { return m.status().Leader != "" })
	t.Log(m.command(t, args...))
	refuses(nodes, voteAt(cmtproto.PrecommitType, 7, 2), "different message was already signed")
	signs(nodes, voteAt(cmtproto.PrevoteType, 8, 1))
	t.Log(m.command(t, "export", "--for", "horcrux", "--out", "exported"))

	nodes = to.nodes(t)
	exported := filepath.Join(m.dir, "exported")
	to.prepareHorcrux(t, filepath.Join(exported, validatorKey))
	for i := range to.ips {
		if err := os.CopyFS(filepath.Join(to.cosigner(i), "state"), os.DirFS(exported)); err != nil {
			t.Fatal(err)
		}
	}
	to.runHorcrux(t)
	refuses(nodes, voteAt(cmtproto.PrevoteType, 8, 2), "SignBytes")
	signs(nodes, voteAt(cmtproto.PrecommitType, 8, 1))
}
