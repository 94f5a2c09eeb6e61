//go:build linux

package testnet

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// soloChain is a chain with a single validator, whose signer runs on one machine.
type soloChain struct {
	*machine
	home string
}

// newSoloChain creates the node's and the signer's files in dir. Call connectTo to set the node's address and start
// the signer.
func newSoloChain(t *testing.T, dir string) soloChain {
	t.Helper()
	l := soloChain{&machine{id: "a", ip: newPrefix() + ".1", dir: filepath.Join(dir, "a")}, filepath.Join(dir, "node")}
	command(t, dir, build(t, cometbft), "init", "--home", l.home)
	_, genesis := readGenesis(t, l.home)
	keyFile := filepath.Join(l.home, "config", validatorKey)
	l.configure(t, genesis["chain_id"].(string), "", keyFile, []*machine{l.machine})
	l.setElection(t, "max_voters", 1)
	l.signer = &service{args: []string{build(t, signer), "run", "--config", l.config()}, log: l.dir + ".log"}
	l.node = &service{log: l.home + ".log", env: []string{"CMT_CONSENSUS_TIMEOUT_COMMIT=300ms"}}
	t.Cleanup(func() {
		l.both(func(s *service) { s.end(syscall.SIGKILL) })
		if t.Failed() {
			showLogs(t, dir)
		}
	})
	return l
}

// connectTo sets the node address in the signer's config, restarts the signer, and waits until it is the leader.
func (l soloChain) connectTo(t *testing.T, address string) {
	t.Helper()
	l.edit(t, func(_, chain map[string]any) { chain["node"] = address })
	l.signer.restart(t)
	until(t, "the signer leads", func() bool { return l.status().Leader != "" })
}

// startNode starts or restarts the node with the given priv_validator_laddr. prefix is an optional wrapper command,
// such as setpriv.
func (l soloChain) startNode(t *testing.T, listen string, prefix ...string) {
	t.Helper()
	l.node.end(syscall.SIGKILL)
	l.node.args = append(prefix, build(t, cometbft), "start", "--home", l.home, "--proxy_app", "kvstore",
		"--p2p.laddr", "tcp://"+l.ip+":26656", "--rpc.laddr", "tcp://"+l.ip+":26657", "--priv_validator_laddr", listen)
	l.node.start(t)
}

func (l soloChain) makesBlocks(t *testing.T) {
	t.Helper()
	from := height(l.ip)
	until(t, "the chain makes blocks", func() bool { return height(l.ip) > from+1 })
}

// TestNoise checks that over noise://, a real node and its signer each reject a peer with the wrong identity.
func TestNoise(t *testing.T) {
	if strings.HasPrefix(os.Getenv("COMETBFT_VERSION"), "v0.3") {
		t.Skip("noise:// came with CometBFT 0.40")
	}
	t.Parallel()
	l := newSoloChain(t, t.TempDir())
	address := func(flags ...string) string {
		id := command(t, l.home, append([]string{build(t, cometbft), "show-node-id", "--home", l.home}, flags...)...)
		return "noise://" + strings.TrimSpace(id) + "@" + l.ip + ":26659"
	}
	l.connectTo(t, "noise://"+strings.Repeat("0", 40)+"@"+l.ip+":26659")
	l.importGenesis(t)
	listen := l.status().Chains[0].Nodes[0].Listen
	l.startNode(t, listen)
	l.reports(t, "node_down", "node ID mismatch")

	l.startNode(t, address("--libp2p")) // misconfigure the node to expect a signer with the node's own ID
	l.connectTo(t, address())
	until(t, "the node refuses the signer", func() bool {
		log, _ := os.ReadFile(l.node.log)
		return bytes.Contains(log, []byte("not allowlisted"))
	})
	if h := height(l.ip); h > 0 {
		t.Fatalf("%d blocks with false identities", h)
	}
	l.startNode(t, listen)
	l.makesBlocks(t)
	l.connectTo(t, address("--libp2p"))
	until(t, "the node is connected", func() bool {
		chains := l.status().Chains // empty while the signer does not respond
		return len(chains) > 0 && chains[0].Connected
	})
}

// TestUnixSocket runs the node and the signer as different users, with the group and umask settings that OPERATING.md
// recommends for their systemd units.
func TestUnixSocket(t *testing.T) {
	setpriv, err := exec.LookPath("setpriv")
	if err != nil || os.Getuid() != 0 {
		t.Skip("needs root and setpriv")
	}
	t.Parallel()
	dir := filepath.Join(programs, "unix") // unlike t.TempDir, accessible to other users
	run := filepath.Join(dir, "run")
	command(t, programs, "sh", "-c", "chmod 755 . && rm -rf unix && mkdir -m 755 unix && mkdir -m 750 unix/run")
	l := newSoloChain(t, dir)
	command(t, dir, "sh", "-c", `chown -R 61001:61001 node run && chown -R 61002:61002 a && chmod 755 "$0" "$1"`,
		build(t, signer), build(t, cometbft))
	socket := "unix://" + filepath.Join(run, "privval.sock")
	own := l.signer.args
	as := func(groups string) {
		l.signer.end(syscall.SIGTERM)
		l.signer.args = slices.Concat([]string{setpriv, "--reuid=61002", "--regid=61002", groups}, own)
		l.connectTo(t, socket)
	}
	as("--clear-groups")
	(&machine{dir: l.dir, signer: &service{args: own}}).importGenesis(t)
	l.startNode(t, socket, setpriv, "--reuid=61001", "--regid=61001", "--clear-groups",
		"sh", "-c", `rm -f `+run+`/*; umask 0007; exec "$@"`, "sh")
	l.reports(t, "node_down", "add the signer to the socket's group")
	as("--groups=61001")
	l.makesBlocks(t)
}
