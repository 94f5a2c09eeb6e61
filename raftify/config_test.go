package raftify

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/raftify/driver"
)

func TestSingleNodeMustBeExplicit(t *testing.T) {
	key := make([]byte, 16)
	three := map[string]string{"a": "a:1", "b": "b:1", "c": "c:1"}
	for _, tc := range []struct {
		cfg  Config
		want string
	}{
		{Config{ID: "a"}, "set MaxNodes to 1"},
		{Config{ID: "a", Encrypt: key, MaxNodes: 3}, "set MaxNodes to 1"},
		{Config{ID: "a", Encrypt: key, Peers: map[string]string{"a": "a:1"}}, "set MaxNodes to 1"},
		{Config{ID: "a", MaxNodes: 1, Expect: 3}, "Expect is 3"},
		{Config{ID: "a", Encrypt: key, Peers: three, MaxNodes: 1}, "MaxNodes is 1"},
		{Config{ID: "a", Encrypt: key, Peers: three, Expect: 1}, "Expect is 1"},
		{Config{ID: "d", Encrypt: key, Peers: three}, "must include every node"},
	} {
		if _, err := Open(t.TempDir(), Options{Config: tc.cfg}); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v, want %q", tc.cfg, err, tc.want)
		}
	}
}

func TestDefaultBindAddress(t *testing.T) {
	for own, want := range map[string]string{
		"10.0.0.1:5": "0.0.0.0", "a.example:5": "0.0.0.0", "[fd00::1]:5": "::", "127.0.0.2:5": "127.0.0.2",
	} {
		d, err := Config{ID: "a", Encrypt: make([]byte, 16), Peers: map[string]string{"a": own, "b": "b:1"}}.driverConfig()
		if err != nil || d.BindAddr != want || d.BindPort != 5 {
			t.Errorf("%s: %s, port %d, %v", own, d.BindAddr, d.BindPort, err)
		}
	}
}

// A config file written for the original Raftify is either accepted, or rejected with an error that says how to fix it.
func TestOriginalRaftifyConfigs(t *testing.T) {
	const (
		key      = `"encrypt": "000102030405060708090a0b0c0d0e0f",`
		bind     = `"bind_addr": "10.0.0.1",`
		list     = `"10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946"`
		accepted = "10.0.0.1:7946 listens on 10.0.0.1:7946 at level 1"
		file     = `{"id": "one", "max_nodes": 3, "expect": 3, "performance": 1, "log_level": "ERR",` + key + bind +
			`"bind_port": 7946, "peer_list": [` + list + `]}`
	)
	for name, tc := range map[string]struct {
		replace []string
		want    string
	}{
		"complete":        {nil, accepted},
		"performance 0":   {[]string{`"performance": 1`, `"performance": 0`}, accepted},
		"no bind_port":    {[]string{`"bind_port": 7946,`, ""}, accepted},
		"never kicks":     {[]string{"{", `{"kick_after": "off",`}, accepted},
		"no bind_addr":    {[]string{bind, ""}, "set advertise_addr"},
		"all interfaces":  {[]string{bind, `"bind_addr": "0.0.0.0",`}, "set advertise_addr"},
		"advertised":      {[]string{bind, `"advertise_addr": "10.0.0.1:7946",`}, "10.0.0.1:7946 listens on 0.0.0.0"},
		"only the others": {[]string{`"10.0.0.1:7946",`, ""}, `this node's address "10.0.0.1:7946"`},
		"no encrypt":      {[]string{key, ""}, "openssl rand -hex 32"},
		"expect 1":        {[]string{`"expect": 3`, `"expect": 1`}, "set expect to 3"},
		"first of three":  {[]string{`"expect": 3`, `"expect": 1`, list, ""}, "set max_nodes to 1"},
		"alone":           {[]string{": 3", ": 1", list, "", key, ""}, "one listens"},
	} {
		path := filepath.Join(t.TempDir(), "raftify.json")
		if err := os.WriteFile(path, []byte(strings.NewReplacer(tc.replace...).Replace(file)), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := LoadConfig(path)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%s listens on %s:%d at level %d", c.ID, c.BindAddr, c.BindPort, c.Performance)
			direct, _ := driver.LoadConfig(path)
			if converted, err := c.driverConfig(); err != nil || !reflect.DeepEqual(converted, direct) {
				t.Errorf("%s: the driver gets %+v, %v, want %+v", name, converted, err, direct)
			}
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}
