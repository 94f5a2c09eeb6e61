package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/localnet"
)

var emulateARM64 = flag.Bool("arm64", false, "run TestARM64, which cross-compiles two binaries and runs them under QEMU")

const (
	emulator = "qemu-aarch64"
	// binfmtRule matches the type and machine fields at offset 16 of an arm64 executable's ELF header. The path of the
	// emulator completes the rule.
	binfmtRule = `:arm64:M:16:\x02\x00\xb7\x00::%s:`
	// namespaceEnv is set when the test runs inside its user namespace.
	namespaceEnv = "E2E_ARM64_NAMESPACE"
)

// The arm64 binaries work, and compute the same states as the amd64 binaries.
func TestARM64(t *testing.T) {
	if !*emulateARM64 {
		t.Skip("only with -arm64")
	}
	if os.Getenv(namespaceEnv) == "" {
		rerunWithEmulator(t)
		return
	}
	t.Setenv(config.EnvName("election.timeout"), "5s") // emulated nodes are slow
	t.Run("demo", func(t *testing.T) {
		t.Log(newSite(t, crossBuild(t, "./cmd/baton", "arm64")).run("demo"))
	})
	t.Run("mixed", testMixedArchitectures)
}

// rerunWithEmulator runs the test in a user namespace in which the kernel starts arm64 binaries under QEMU. Prefixing
// each command with the emulator would not be enough, because a node's supervisor executes its own binary. The
// namespace has a private binfmt_misc instance, so the rest of the machine is not affected.
func rerunWithEmulator(t *testing.T) {
	t.Helper()
	qemu, err := exec.LookPath(emulator)
	if err != nil || runtime.GOARCH != "amd64" {
		t.Skipf("needs an amd64 machine with %s", emulator)
	}
	const script = `dir=/proc/sys/fs/binfmt_misc; mount -t binfmt_misc none $dir; printf %s "$0" >$dir/register; exec "$@"`
	unshare := []string{"--map-root-user", "--mount", "sh", "-ec", script, fmt.Sprintf(binfmtRule, qemu)}
	run := func(command ...string) ([]byte, error) {
		return exec.CommandContext(t.Context(), "unshare", slices.Concat(unshare, command)...).CombinedOutput()
	}
	if out, err := run("true"); err != nil {
		t.Skipf("needs binfmt_misc in a user namespace (Linux 6.7 or later): %v: %s", err, out)
	}
	t.Setenv(namespaceEnv, "1")
	out, err := run(os.Args[0], "-arm64", "-test.v", "-test.run=^"+t.Name()+"$",
		"-test.timeout="+flag.Lookup("test.timeout").Value.String())
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
}

// crossBuild builds a main package for an architecture, and checks that the binary reports that architecture.
func crossBuild(t *testing.T, pkg, arch string) string {
	t.Helper()
	t.Setenv("GOARCH", arch)
	binary := buildPackage(t, repository, pkg, arch)
	out, err := exec.CommandContext(t.Context(), binary, "version").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "linux/"+arch) {
		t.Fatalf("version of %s for %s: %s (error: %v)", pkg, arch, out, err)
	}
	return binary
}

// testMixedArchitectures runs the example shop, which uses maps, an index and timers. Each node leads in turn.
func testMixedArchitectures(t *testing.T) {
	architectures := []string{"amd64", "arm64", "amd64"}
	binaries := map[string]string{
		"amd64": crossBuild(t, "./cmd/example", "amd64"),
		"arm64": crossBuild(t, "./cmd/example", "arm64"),
	}
	s := newSite(t, binaries["amd64"])
	s.payerKey = filepath.Join(t.TempDir(), "trader.json")
	trader := strings.TrimSpace(s.run("key", "new", "--out", s.payerKey))
	port, err := localnet.FindPorts(t.Context(), len(architectures))
	s.must(err)
	dir := t.TempDir()
	s.run("init", "--out", dir, "--base-port", fmt.Sprint(port), "--app", `{"fee_percent": 7, "tx_fee": 1}`,
		"--fund", trader+"=1000000", "--fund", trader+"=1000:gold")
	for i, arch := range architectures {
		file := filepath.Join(dir, fmt.Sprint("node", i+1), "config.json")
		address := strings.TrimSpace(s.run("config", "get", "api.listen", "--config", file))
		s.Add(file, "http://"+address, binaries[arch], "run", "--config", file)
	}
	s.start()

	for i, leader := range s.Nodes {
		var before api.Status
		s.await(leader.ID+" to lead", func() (bool, error) {
			if before = s.status(leader); before.State == api.StateLeader {
				return true, nil
			}
			_, err := s.try(t.Context(), "leader", "transfer", "--to", leader.ID, "--config", leader.Config)
			return false, err
		})
		executable, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", before.PID))
		s.must(err)
		if emulated := strings.Contains(executable, emulator); emulated != (architectures[i] == "arm64") {
			t.Fatalf("%s should run on %s, but its worker is %s", leader.ID, architectures[i], executable)
		}
		s.trade(i + 1)
		after := s.status(leader)
		if after.Term != before.Term {
			t.Fatalf("%s lost the leadership during its turn", leader.ID)
		}
		for _, n := range s.Nodes {
			s.await(n.ID+" to have the leader's state", func() (bool, error) {
				got, want := s.status(n), s.status(leader)
				return got.TipHash == want.TipHash && got.StateRoot == want.StateRoot, nil
			})
		}
		t.Logf("%s (%s) led up to block %d", leader.ID, filepath.Base(executable), after.Height)
	}
	s.must(s.Err())

	// A node could also have obtained the right state by fast sync, so execute the whole chain on each architecture.
	localnet.Kill(s.Nodes...)
	for arch, binary := range binaries {
		s.binary = binary
		t.Logf("%s: %s", arch, s.retry(s.Nodes[1], "block", "verify", "--execute"))
	}
}

func (s *site) status(n *localnet.Node) (status api.Status) {
	s.t.Helper()
	s.must(n.GetJSON(s.t.Context(), s.patience, "/v1/status", &status))
	return status
}

// trade makes two offers in the shop, buys a part of the cheapest lot, and waits until every node has seen the second
// offer expire. Rounds count from 1, and each leaves 6 more units on offer.
func (s *site) trade(round int) {
	send := func(args ...string) {
		s.run(append(args, "--asset", "gold", "--key", s.payerKey, "--api", strings.Join(s.URLs(), ","))...)
	}
	send("tx", "offer", "--count", "10", "--price", "33")
	send("tx", "offer", "--count", "50", "--price", "99", "--seconds", "2")
	send("tx", "buy", "--count", "4", "--limit", "33")
	for _, n := range s.Nodes {
		s.await("the offer to expire on "+n.ID, func() (bool, error) {
			var offers []struct{ Count int }
			err := n.GetJSON(s.t.Context(), s.patience, "/v1/app/offers?asset=gold", &offers)
			units := 0
			for _, offer := range offers {
				units += offer.Count
			}
			return units == 6*round, err
		})
	}
}
