package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// mustPrintChecklist repeats a command until it succeeds, and checks that it then prints exactly the steps with the
// wanted labels.
func mustPrintChecklist(t *testing.T, args []string, want ...string) {
	t.Helper()
	var stderr string
	eventually(t, strings.Join(args, " "), func() (ok bool) {
		var code int
		code, _, stderr = baton(t, args...)
		return code == 0
	})
	for _, step := range want {
		clitest.MustContain(t, stderr, "\n  - "+step+": ")
	}
	if got := strings.Count(stderr, "\n  - "); got != len(want) {
		t.Errorf("%v prints %d steps, want %d:\n%s", args, got, len(want), stderr)
	}
}

// Every command that gives a member a machine or an address prints the steps that remain.
func TestMembershipChecklist(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	key := strings.TrimSpace(s.mustSucceed("key", "new", "--out", t.TempDir()+"/node.json"))
	out := func() string { return " --out " + t.TempDir() }

	// The node has a loopback address, so a remote machine could not join.
	for _, remote := range []string{"--host 192.0.2.2" + out(), "--addr 192.0.2.2:7000 --key " + key} {
		clitest.MustContain(t, mustFail(t, s.on(0, "member add --id node2 "+remote)...), "loopback", "member move")
	}

	newMachine := []string{"Firewalls", "Environment", "Clients"}
	mustPrintChecklist(t, s.on(0, "member add --id node2 --host "+clitest.UniqueHost()+out()), newMachine...)
	mustPrintChecklist(t, s.on(0, "member add --id node3 --addr "+clitest.UniqueHost()+":7000 --key "+key), newMachine...)
	mustPrintChecklist(t, s.on(0, "member replace --id node2 --host "+clitest.UniqueHost()+out()), newMachine...)
	mustPrintChecklist(t, s.on(0, "member replace --id node2"+out()))
	mustPrintChecklist(t, s.on(0, "member move --force --host "+clitest.UniqueHost()), "Firewalls", "Clients")
}

// All machines move to another subnet at once. Each node then reaches nobody, and the advice of status must help.
func TestAllMembersMove(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	s.start()
	s.pay()
	for i := range s.hosts {
		awaitOutput(t, s.on(i, "status"), ": 3 of 3 voters")
	}
	s.stop()
	old := s.hosts
	s.hosts = uniqueHosts(len(old))
	for i, host := range s.hosts {
		s.mustSucceed(s.on(i, "member move --host "+host)...)
	}
	s.start()
	awaitOutput(t, s.on(0, "status"), "NO LEADER", old[1]+":7000", "Next: Check the network", "correct peers")
	s.stop()

	var peers []config.Peer
	clitest.ReadJSON(t, s.mustSucceed(s.on(0, "config get peers")...), &peers)
	for i, host := range s.hosts {
		peers[i].Addr = host + ":7000"
	}
	list, err := json.Marshal(peers)
	s.must(err)
	for i := range s.hosts {
		s.set(i, "peers", string(list))
	}
	s.start()
	for i, host := range s.hosts {
		awaitOutput(t, s.on(i, "member move --host "+host), "exit 0")
	}
	awaitOutput(t, s.on(0, "status"), ": 3 of 3 voters")
	s.pay()
	s.wantPaid(2)
}
