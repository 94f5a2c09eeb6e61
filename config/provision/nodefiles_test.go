package provision

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config"
)

// firstNode initializes a cluster for systemd, applies settings to its first node, and returns that node's config file.
func firstNode(t *testing.T, host string, settings ...string) string {
	t.Helper()
	res, err := Init(baton, InitOptions{
		Out: t.TempDir(), Hosts: []string{host, "10.0.0.2"}, Systemd: true, Insecure: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	err = baton.Edit(res.Configs[0], func(c *config.Config) (err error) {
		for i := 0; i < len(settings) && err == nil; i += 2 {
			err = c.Set(settings[i], settings[i+1])
		}
		return err
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return res.Configs[0]
}

// writers contains the two ways to derive a new machine's files from an existing node. Both return the new config file
// and the notes for the operator.
var writers = map[string]func(t *testing.T, base, host string) (string, []string){
	"member": func(t *testing.T, base, host string) (string, []string) {
		t.Helper()
		res, err := joinOne(base, NodeSpec{ID: "node2", Host: host, Out: t.TempDir()}, true)
		if err != nil {
			t.Fatal(err)
		}
		return res.Config, res.Notes
	},
	"restore": restoreOne,
}

func restoreOne(t *testing.T, base, host string) (string, []string) {
	t.Helper()
	c, err := baton.Load(base)
	if err != nil {
		t.Fatal(err)
	}
	bundle, err := NewBundle((&config.Node{Config: c}))
	if err != nil {
		t.Fatal(err)
	}
	bundle.Processor = config.EncodeProcessorKey(config.NewKey(), 1)
	template, err := ParseTemplate(baton, &bundle)
	if err != nil {
		t.Fatal(err)
	}
	out := t.TempDir()
	res, err := Restore(&bundle, template, []string{host}, out)
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(out, "node1", configName), res.Notes
}

// checkValues compares the settings in a config file with want, which alternates keys and values.
func checkValues(t *testing.T, path string, want ...string) {
	t.Helper()
	c, err := baton.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(want); i += 2 {
		if got := strings.Trim(c.Values()[want[i]], `"`); got != want[i+1] {
			t.Errorf("%s is %q, want %q", want[i], got, want[i+1])
		}
	}
}

// A new machine's listeners must not be exposed more widely than the listeners of the node that it is derived from.
func TestNewMachinesExposeNoListeners(t *testing.T) {
	for name, tt := range map[string]struct {
		base, listen, host, want string
		noted                    bool
	}{
		"own address":       {"10.0.0.1", "10.0.0.1", "10.0.0.6", "10.0.0.6", false},
		"behind a proxy":    {"10.0.0.1", "127.0.0.1", "10.0.0.6", "127.0.0.1", false},
		"all addresses":     {"10.0.0.1", "0.0.0.0", "10.0.0.6", "0.0.0.0", false},
		"another network":   {"10.0.0.1", "192.168.0.1", "10.0.0.6", "127.0.0.1", true},
		"leaving loopback":  {"127.0.0.2", "127.0.0.2", "10.0.0.6", "127.0.0.2", false},
		"on one machine":    {"127.0.0.1", "127.0.0.1", "127.0.0.6", "127.0.0.6", false},
		"behind NAT":        {"10.0.0.1", "10.0.0.1", "203.0.113.6=10.1.0.6", "10.1.0.6", false},
		"like one with NAT": {"203.0.113.1=10.1.0.1", "10.1.0.1", "10.0.0.6", "10.0.0.6", false},
	} {
		for writer, write := range writers {
			if name == "leaving loopback" && writer == "member" {
				continue // see TestJoinRefusesLoopbackMembers
			}
			t.Run(name+"/"+writer, func(t *testing.T) {
				base := firstNode(t, tt.base, "api.listen", tt.listen+":7002", "sync.listen", tt.listen+":7003")
				path, notes := write(t, base, tt.host)
				checkValues(t, path, "api.listen", tt.want+":7002", "sync.listen", tt.want+":7003")
				if noted := strings.Contains(strings.Join(notes, ""), "api.listen"); noted != tt.noted {
					t.Errorf("notes %q", notes)
				}
			})
		}
	}
}

func TestMachineSettingsAreNotInherited(t *testing.T) {
	base := firstNode(t, "10.0.0.1", "lead", config.LeadLast, "data_dir", "/srv/baton/data", "log.level", "warn")
	for writer, write := range writers {
		t.Run(writer, func(t *testing.T) {
			path, notes := write(t, base, "10.0.0.6")
			checkValues(t, path, "lead", config.LeadAny, "data_dir", "/var/lib/baton/data", "log.level", "warn")
			if !strings.Contains(strings.Join(notes, ""), "/srv/baton/data") {
				t.Errorf("no note names the old data_dir: %q", notes)
			}
		})
	}
	// Without a new host, data_dir is kept, because a member that only gets a new key must find its data again.
	path, _ := writers["member"](t, base, "")
	checkValues(t, path, "lead", config.LeadAny, "data_dir", "/srv/baton/data")
}

func TestMachineBehindNAT(t *testing.T) {
	const host = "203.0.113.6=10.1.0.6"
	paths := []string{firstNode(t, host)}
	for _, write := range writers {
		path, _ := write(t, firstNode(t, "10.0.0.1"), host)
		paths = append(paths, path)
	}
	for _, path := range paths {
		checkValues(t, path, "listen", "10.1.0.6:7000", "api.listen", "10.1.0.6:7002")
		n, err := baton.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		if self, _ := n.Config.Self(); self.Addr != "203.0.113.6:7000" {
			t.Errorf("%s: the peers reach it at %s", path, self.Addr)
		}
	}
	for _, bad := range []string{"a=", "=b", "a=b:7000", "0.0.0.0=b"} {
		if _, err := Init(baton, InitOptions{Out: t.TempDir(), Hosts: []string{bad}}); err == nil {
			t.Errorf("the host %q is accepted", bad)
		}
	}
}

// The certificate renewal job writes to the paths given in the guide, so a restored node must read from those paths.
func TestRestoredCertificateUsesDocumentedNames(t *testing.T) {
	for cert, renamed := range map[string]bool{"cert.pem": false, "fullchain.pem": true} {
		base := firstNode(t, "10.0.0.1", "api.tls_cert", cert, "api.tls_key", "keys/key.pem")
		for _, name := range []string{cert, "keys/key.pem"} {
			if err := os.WriteFile(filepath.Join(filepath.Dir(base), name), []byte(name), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		path, notes := restoreOne(t, base, "10.0.0.6")
		checkValues(t, path, "api.tls_cert", "cert.pem", "api.tls_key", "keys/key.pem")
		if data, err := os.ReadFile(filepath.Join(filepath.Dir(path), "cert.pem")); string(data) != cert {
			t.Errorf("cert.pem has %q: %v", data, err)
		}
		if noted := strings.Contains(strings.Join(notes, ""), "points to cert.pem"); noted != renamed {
			t.Errorf("%s: notes %q", cert, notes)
		}
	}
}

// sizes holds election.max_voters and election.expect.
type sizes struct{ maxVoters, expect int }

// checkSizes checks the values in a config file, where 0 means that the key is absent, and the values that apply.
func checkSizes(t *testing.T, path string, written, effective sizes) {
	t.Helper()
	file, _, err := baton.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	loaded, err := baton.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	for c, want := range map[*config.Config]sizes{file: written, loaded: effective} {
		if got := (sizes{c.Election.MaxVoters, c.Election.Expect}); got != want {
			t.Errorf("got %+v, want %+v from:\n%s", got, want, contentOf(t, path))
		}
	}
}

// A restored cluster gets the same sizes as a new cluster, whatever the size of the cluster that was backed up.
func TestSizesOfNewClusters(t *testing.T) {
	hosts := []string{"a", "b", "c", "d", "e", "f", "g"}
	old, err := baton.Open(initConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	bundle, err := NewBundle(old)
	if err != nil {
		t.Fatal(err)
	}
	for nodes, want := range map[int]struct{ written, effective int }{1: {1, 1}, 2: {2, 2}, 3: {0, 5}, 7: {0, 7}} {
		restored := t.TempDir()
		if _, err := Restore(&bundle, old.Config, hosts[:nodes], restored); err != nil {
			t.Fatal(err)
		}
		for _, dir := range []string{restored, testCluster(t, InitOptions{Nodes: nodes})} {
			checkSizes(t, filepath.Join(dir, "node1", configName), sizes{want.written, 0}, sizes{want.effective, nodes})
		}
	}
}

func TestSizesOfAddedMembers(t *testing.T) {
	for _, tt := range []struct {
		name                    string
		nodes, maxVoters, added int
		written, effective      sizes
	}{
		{"one to two", 1, 1, 1, sizes{2, 0}, sizes{2, 2}},
		{"one to three", 1, 1, 2, sizes{0, 2}, sizes{5, 2}},
		{"three to five", 3, 0, 2, sizes{0, 3}, sizes{5, 3}},
		{"five to seven", 5, 0, 2, sizes{0, 5}, sizes{7, 5}},
		{"a lower limit is kept", 3, 4, 1, sizes{4, 3}, sizes{4, 3}},
		{"a higher limit is kept", 3, 9, 1, sizes{9, 3}, sizes{9, 3}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := testCluster(t, InitOptions{Nodes: tt.nodes})
			opts := JoinOptions{Template: filepath.Join(dir, "node1", configName)}
			if err := setKey(opts.Template, "election.max_voters", fmt.Sprint(tt.maxVoters)); err != nil {
				t.Fatal(err)
			}
			for i := range tt.added {
				id := nodeName(tt.nodes + i)
				opts.Nodes = append(opts.Nodes, NodeSpec{ID: id, Host: id + ".localhost", Out: t.TempDir()})
			}
			written, err := Join(baton, opts)
			if err != nil {
				t.Fatal(err)
			}
			checkSizes(t, written[0].Config, tt.written, tt.effective)
		})
	}
}
