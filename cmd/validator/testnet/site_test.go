//go:build linux

package testnet

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/cometbft/cometbft/crypto"
	"github.com/cometbft/cometbft/crypto/ed25519"
	cmtjson "github.com/cometbft/cometbft/libs/json"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
)

// signerGroup is a set of three machines that run signers without a real chain, with a configurable network delay
// between them.
type signerGroup struct {
	dir     string
	ips     []string
	network *network
	key     ed25519.PrivKey
	running []*service
}

// newPrefix returns the first three octets of a loopback subnet that no other test uses.
func newPrefix() string { return fmt.Sprintf("127.%d.%d", 1+os.Getpid()%250, testnets.Add(1)) }

func newSignerGroup(t *testing.T, dir string, roundTrip time.Duration) *signerGroup {
	t.Helper()
	prefix := newPrefix()
	ips := []string{prefix + ".1", prefix + ".2", prefix + ".3"}
	s := &signerGroup{dir: dir, ips: ips, network: &network{delay: roundTrip / 2}}
	s.useKey(t, ed25519.GenPrivKey())
	t.Cleanup(func() {
		s.stop()
		if t.Failed() {
			showLogs(t, dir)
		}
	})
	return s
}

func (s *signerGroup) keyFile() string { return filepath.Join(s.dir, validatorKey) }

func (s *signerGroup) useKey(t *testing.T, key ed25519.PrivKey) {
	t.Helper()
	s.key = key
	text, err := cmtjson.Marshal(struct {
		PubKey  crypto.PubKey  `json:"pub_key"`
		PrivKey crypto.PrivKey `json:"priv_key"`
	}{key.PubKey(), key})
	if err == nil {
		err = os.WriteFile(s.keyFile(), text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (s *signerGroup) start(t *testing.T, name string, args ...string) *service {
	t.Helper()
	p := &service{args: args, log: filepath.Join(s.dir, name+".log")}
	p.start(t)
	s.running = append(s.running, p)
	return p
}

func (s *signerGroup) stop() {
	for _, p := range s.running {
		p.end(syscall.SIGKILL)
	}
}

// nodes starts a fake CometBFT node for each machine.
func (s *signerGroup) nodes(t *testing.T) *fakeNodes {
	t.Helper()
	return newFakeNodes(t, []string{s.ips[0] + ":26659", s.ips[1] + ":26659", s.ips[2] + ":26659"})
}

// startSigners starts baton-validator on each of the three machines.
func (s *signerGroup) startSigners(t *testing.T, electionTimeout string, rpc ...string) (machines []*machine) {
	t.Helper()
	for i, ip := range s.ips {
		id := string(rune('a' + i))
		machines = append(machines, &machine{id: id, ip: ip, dir: filepath.Join(s.dir, id)})
	}
	for _, m := range machines {
		m.configure(t, speedChain, "tcp://"+m.ip+":26659", s.keyFile(), machines)
		m.setElection(t, "timeout", electionTimeout)
		if s.network.delay > 0 {
			s.network.forward(t, m.peerAddr(), m.listenBehindProxy(t))
		}
		m.edit(t, func(_, chain map[string]any) { chain["rpc"] = append([]string{}, rpc...) })
		m.signer = s.start(t, m.id, build(t, signer), "run", "--config", m.config())
	}
	return machines
}

// importGenesis imports a new chain that starts at height 1, using --force so that no RPC endpoint is needed.
func (m *machine) importGenesis(t *testing.T) {
	t.Helper()
	var s status
	until(t, "a leader is elected", func() bool {
		s = m.status()
		return s.Leader != ""
	})
	file := filepath.Join(m.dir, "genesis.json")
	writeJSON(t, file, map[string]any{"chain_id": s.Chains[0].Chain, "genesis_time": time.Now()})
	m.command(t, "import", "--force", "--genesis", file)
}

// TestDistance checks that machines with a round-trip time of 250 ms report the election.timeout that they need,
// and can sign once it is configured.
func TestDistance(t *testing.T) {
	t.Parallel()
	s := newSignerGroup(t, t.TempDir(), 250*time.Millisecond)
	nodes, machines := s.nodes(t), s.startSigners(t, "300ms")
	advice := machines[0].reports(t, "election_timeout", "(currently 300ms)")
	t.Log(advice)
	machines[0].refuses(t, "set election.timeout to", "status")
	needed, err := time.ParseDuration(regexp.MustCompile(`timeout to (\S+)`).FindStringSubmatch(advice)[1])
	if err != nil || needed < 2400*time.Millisecond {
		t.Fatal(needed, err)
	}
	s.stop()
	for _, m := range machines {
		m.setElection(t, "timeout", needed.String())
		m.signer.start(t)
	}
	machines[0].importGenesis(t)
	height := int64(1)
	for range 5 {
		until(t, "a signature", func() bool {
			_, err := nodes.sign(t, s.key, voteAt(cmtproto.PrevoteType, height, 1))
			return err == nil
		})
		height++
	}
}
