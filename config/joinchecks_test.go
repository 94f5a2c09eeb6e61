package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A pilot on a loopback address can gain a second machine only after it has moved.
func TestJoinRefusesLoopbackMembers(t *testing.T) {
	for _, loopback := range []string{"127.0.0.1", "::1", "localhost"} {
		base := firstNode(t, loopback)
		remote := NodeSpec{ID: "node2", Host: "192.0.2.2", Out: t.TempDir()}
		if _, err := joinOne(base, remote, true); !strings.Contains(fmt.Sprint(err), "member move") {
			t.Errorf("%s: got %v, want a refusal", loopback, err)
		}
		if left, _ := os.ReadDir(remote.Out); len(left) > 0 {
			t.Errorf("%s: the refusal leaves %v", loopback, left)
		}
		move, err := baton.PlanMove(base, "192.0.2.1")
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(strings.Join(move.Notes, ""), "api.listen") {
			t.Errorf("%s: no note says that the API leaves loopback: %q", loopback, move.Notes)
		}
		if err = move.Write(); err == nil {
			_, err = joinOne(base, remote, true)
		}
		if err != nil {
			t.Errorf("%s: after the move: %v", loopback, err)
		}
	}
}

// Each variable whose value the new machine lacks gets a note, and no other variable does.
func TestJoinNotesDroppedEnvironment(t *testing.T) {
	dir := testCluster(t, InitOptions{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}})
	base := filepath.Join(dir, "node1", configName)
	for _, v := range baton.EnvVars(&Config{}) {
		t.Setenv(v.Name, "") // clear any that the developer has set
	}
	const secret = "hunter2"
	for name, value := range map[string]string{
		"BATON_API_RATE_LIMIT":   "500",
		"BATON_APP":              `{"password":"` + secret + `"}`,
		"BATON_RETENTION_PERIOD": "30d",

		"BATON_API_LISTEN": "0.0.0.0:7002", // copied
		"BATON_ID":         "node1",        // generated
		"BATON_LEAD":       LeadAny,        // equal to the file's value
		"BATON_UNKNOWN":    "x",
	} {
		t.Setenv(name, value)
	}
	for host, want := range map[string][]string{
		"10.0.0.4": {"BATON_API_RATE_LIMIT", "BATON_APP", "BATON_RETENTION_PERIOD"},
		"":         nil, // the member keeps its machine, and therefore its environment
	} {
		res, err := joinOne(base, NodeSpec{ID: "node3", Host: host, Out: t.TempDir()}, true)
		if err != nil {
			t.Fatal(err)
		}
		notes := strings.Join(res.Notes, "\n")
		if got := regexp.MustCompile(`BATON_\w+`).FindAllString(notes, -1); !slices.Equal(got, want) ||
			strings.Contains(notes, secret) {
			t.Errorf("host %q: want notes for %v, without values:\n%s", host, want, notes)
		}
	}
}
