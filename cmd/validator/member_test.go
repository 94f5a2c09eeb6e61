package main

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cometbft/cometbft/crypto/ed25519"
)

// installed returns the machine whose files init or member add has written, with a node of its own.
func installed(t *testing.T, dir string) (*host, *fakeNode) {
	t.Helper()
	h, node := &host{t: t, dir: dir}, newFakeNode(t)
	h.edit(func(c *config) {
		c.Metrics = freeAddress(t)
		c.Chains[0].Node = node.address()
		c.Chains[0].RPC = nil
	})
	h.start()
	return h, node
}

// allVote waits until exactly these machines are members, and vote.
func allVote(hosts ...*host) {
	for _, h := range hosts {
		h.until("all machines vote", func(s statusAnswer) bool {
			return s.Leader != "" && len(s.Machines) == len(hosts) &&
				!slices.ContainsFunc(s.Machines, func(m machineStatus) bool { return !m.Voter || !m.Alive })
		})
	}
}

// onEach runs a command on all machines. It repeats that until a status shows the change, as an operator does when the
// leader has changed in between.
func onEach(hosts []*host, done func(statusAnswer) bool, args ...string) {
	hosts[0].until(strings.Join(args, " "), func(s statusAnswer) bool {
		ok := true
		for _, h := range hosts {
			_, err := h.do(args...)
			ok = ok && err == nil
		}
		return ok && done(s)
	})
}

// TestReplaceMachines replaces a dead machine by one with another id, and that one by a machine with the first id.
func TestReplaceMachines(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	if l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.2:0"); err != nil {
		t.Skip("needs several loopback addresses: ", err)
	} else {
		must(t, l.Close())
	}
	t.Parallel()
	key, dir := ed25519.GenPrivKey(), t.TempDir()
	_, port, _ := net.SplitHostPort(freeAddress(t))
	write(t, filepath.Join(dir, "key.json"), keyJSON(t, key, key.PubKey()))
	(&host{t: t}).prints("machine c", "init", "--hosts", "127.38.0.1,127.38.0.2,127.38.0.3", "--port", port,
		"--chain-id", chain, "--key", filepath.Join(dir, "key.json"), "--out", filepath.Join(dir, "m"))
	a, nodeA := installed(t, filepath.Join(dir, "m/a"))
	a.reports(reasonNoLeader, verdictCritical, "no machine leads")
	b, _ := installed(t, filepath.Join(dir, "m/b"))
	third, _ := installed(t, filepath.Join(dir, "m/c"))
	stay := []*host{a, b}
	allVote(a, b, third)
	a.prints("7/0/3", "import", "--force", "--state", a.state(key, chain, 7))
	nodeA.answers(t, "", 8, 1)
	a.until("a round trip is known", func(s statusAnswer) bool { return s.Machines[1].RoundTrip > 0 })
	checkMonitoring(t, a.metrics())
	a.fails("this machine is a", "member", "remove", "a")
	a.fails("remove it first", "member", "add", "c@127.38.0.9:1", "--out", filepath.Join(dir, "none"))

	for i, x := range []struct{ old, new string }{{"c", "d@127.38.0.4:"}, {"d", "c@127.38.0.5:"}} {
		third.stop()
		onEach(stay, func(s statusAnswer) bool { return len(s.Machines) == 2 }, "member", "remove", x.old)
		a.fails("fewer than 2", "member", "remove", "b")
		directory := filepath.Join(dir, x.new[:1])
		printed := a.prints("its node needs", "member", "add", x.new+port, "--out", directory)
		add := strings.Fields(regexp.MustCompile(`member add .*`).FindString(printed))
		b.prints("has 3 machines", add...)
		a.start()
		b.start()
		var node *fakeNode
		third, node = installed(t, directory)
		onEach(stay, func(s statusAnswer) bool { return len(s.Machines) == 3 }, add...)
		allVote(a, b, third)

		// The new machine has the state, and makes a majority with one of the others.
		b.stop()
		height := int64(8 + i)
		third.until("the new machine signs", func(s statusAnswer) bool { return s.Leader != "" && s.Leader != "b" })
		node.answers(t, "another message was signed", height, 2)
		node.answers(t, "", height+1, 1)
		b.start()
		allVote(a, b, third)
	}
	if _, err := os.Stat(filepath.Join(dir, "none")); err == nil {
		t.Error("a refused command has left a directory")
	}
}
