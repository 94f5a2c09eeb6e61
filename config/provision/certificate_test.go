package provision

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
)

func newCA(t *testing.T) *CA {
	t.Helper()
	ca, err := NewCA(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func TestInitProtectsNetworkAddresses(t *testing.T) {
	for host, names := range map[string][]string{
		"10.0.0.1": {"10.0.0.1"}, "a.example": {"a.example"}, "fd00::1": {"fd00::1"},
		"a.example=192.168.0.1": {"a.example", "192.168.0.1"}, "a.example=0.0.0.0": {"a.example"},
	} {
		res, err := Init(baton, InitOptions{Out: t.TempDir(), Hosts: []string{host}, Indexers: 1})
		if err != nil {
			t.Fatal(err)
		}
		node, errNode := baton.Open(res.Configs[0])
		indexer, errIndexer := baton.Open(res.Configs[1])
		if err := errors.Join(errNode, errIndexer); err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if _, err := node.TLS.Leaf.Verify(x509.VerifyOptions{Roots: indexer.RootCAs, DNSName: name}); err != nil {
				t.Errorf("%s: the indexer rejects the certificate: %v", host, err)
			}
		}
		if node.Tokens[settings.HashToken(indexer.Token)].Name != "replica" || len(indexer.Tokens) != len(node.Tokens) {
			t.Errorf("%s: the node accepts %v, and the indexer %v", host, node.Tokens, indexer.Tokens)
		}
	}
}

func TestOnlyLoopbackFilesPermitBootstrap(t *testing.T) {
	for _, tt := range []struct {
		opts                 InitOptions
		permitted, protected bool
	}{
		{InitOptions{}, true, false},
		{InitOptions{Hosts: []string{"127.0.0.2", "::1", "localhost"}}, true, false},
		{InitOptions{Hosts: []string{"127.0.0.2"}, Systemd: true}, false, false},
		{InitOptions{Hosts: []string{"127.0.0.2", "10.0.0.2"}}, false, true},
		{InitOptions{Hosts: []string{"127.0.0.2=0.0.0.0"}}, false, true},
		{InitOptions{Hosts: []string{"10.0.0.1"}, Insecure: true}, false, false},
	} {
		dir := testCluster(t, tt.opts)
		_, err := os.Stat(filepath.Join(dir, "node1", config.DefaultDataDir, blockstore.PermissionFile))
		if permitted := err == nil; permitted != tt.permitted {
			t.Errorf("%v: the bootstrap is permitted: %t, want %t", tt.opts.Hosts, permitted, tt.permitted)
		}
		c, err := baton.Load(filepath.Join(dir, "node1", configName))
		if err != nil {
			t.Fatal(err)
		}
		if protected := c.API.Auth != "" && c.API.TLSCert != ""; protected != tt.protected || c.CheckExposure() != nil {
			t.Errorf("%v: protected: %t, want %t; %v", tt.opts.Hosts, protected, tt.protected, c.CheckExposure())
		}
	}
}

// An image may be made from the files of a loopback cluster, and get a network address later.
func TestPermissionOfInitEndsOnNetwork(t *testing.T) {
	for _, key := range []string{"api.listen", "sync.listen", "listen"} {
		path := filepath.Join(testCluster(t, InitOptions{Nodes: 1}), "node1", configName)
		data := filepath.Join(filepath.Dir(path), config.DefaultDataDir)
		isPermitted := func() bool {
			n, err := baton.Open(path)
			if err == nil {
				err = RemoveUnusedBootstrapFile(n)
			}
			if err != nil {
				t.Fatal(err)
			}
			_, err = os.Stat(filepath.Join(data, blockstore.PermissionFile))
			return err == nil
		}
		if err := setKey(path, key, "0.0.0.0:7009"); err != nil || isPermitted() {
			t.Fatalf("%s: the files of init would start the chain: %v", key, err)
		}
		if err := errors.Join(os.Remove(data), PermitBootstrap(data)); err != nil || !isPermitted() {
			t.Errorf("%s: the operator cannot start the chain: %v", key, err)
		}
	}
}

func TestPermissionOfInitEndsInAnyDataDir(t *testing.T) {
	dir, moved := filepath.Join(testCluster(t, InitOptions{Nodes: 1}), "node1"), filepath.Join(t.TempDir(), "data")
	t.Setenv("BATON_DATA_DIR", moved)
	t.Setenv("BATON_API_LISTEN", "10.0.0.1:7002")
	n, err := baton.Open(filepath.Join(dir, configName))
	if err := errors.Join(err, os.Rename(filepath.Join(dir, config.DefaultDataDir), moved)); err != nil {
		t.Fatal(err)
	}
	if err := RemoveUnusedBootstrapFile(n); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(moved, blockstore.PermissionFile)); err == nil {
		t.Error("the files of init would start the chain")
	}
}

func TestCertificateRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, out, hosts := newCA(t), t.TempDir(), []string{"10.0.0.4", "api.example"}
		const day = 24 * time.Hour
		check := func(what string, ca *CA, hosts []string, good bool) {
			t.Helper()
			if _, err := ca.CheckCertificate(out, hosts); (err == nil) != good {
				t.Errorf("%s: got %v, want success: %t", what, err, good)
			}
		}
		write := func() time.Time {
			t.Helper()
			expires, err := ca.WriteCertificate(out, hosts)
			if err == nil {
				_, err = tls.LoadX509KeyPair(filepath.Join(out, tlsCertFile), filepath.Join(out, tlsKeyFile))
			}
			if err != nil {
				t.Fatal(err)
			}
			return expires
		}
		check("no certificate", ca, hosts, false)
		write()
		check("another host", ca, []string{hosts[0], "10.0.0.5"}, false)
		check("another CA", newCA(t), hosts, false)
		time.Sleep(270 * day)
		check("after 270 days", ca, hosts, true)
		time.Sleep(10 * day)
		check("after 280 days", ca, hosts, false)

		time.Sleep(time.Until(ca.cert.NotAfter) - 10*day)
		if expires := write(); !expires.Equal(ca.cert.NotAfter) {
			t.Errorf("the certificate expires at %v, but its CA at %v", expires, ca.cert.NotAfter)
		}
		check("as long as the CA lasts", ca, hosts, true)
		time.Sleep(20 * day)
		if _, err := ca.WriteCertificate(out, hosts); err == nil || !strings.Contains(err.Error(), "the CA in") {
			t.Errorf("with an expired CA: %v", err)
		}
	})
}

func TestCAKeyIsNeverReplacedOrMismatched(t *testing.T) {
	ca, other := newCA(t), newCA(t)
	key := filepath.Join(ca.dir, caKeyFile)
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	if _, err := NewCA(ca.dir); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a second CA in one directory: got %v, want fs.ErrExist", err)
	}
	if err := os.Link(filepath.Join(other.dir, caKeyFile), key); err != nil {
		t.Fatal(err)
	}
	out := filepath.Join(t.TempDir(), "node")
	if _, err := ca.WriteCertificate(out, []string{"a"}); err == nil || !strings.Contains(err.Error(), "must be the key") {
		t.Errorf("with another CA's key: %v", err)
	}
	if _, err := os.Stat(out); err == nil {
		t.Error("the failed command has written files")
	}
}

// A variable opens the API of one machine only.
func TestNewMachinesOfAnOpenClusterFailClosed(t *testing.T) {
	for name, write := range writers {
		t.Run(name, func(t *testing.T) {
			base := firstNode(t, "10.0.0.1", "insecure", "false")
			t.Setenv("BATON_INSECURE", "true")
			path, notes := write(t, base, "10.0.0.7")
			t.Setenv("BATON_INSECURE", "")
			c, err := baton.Load(path)
			if err != nil {
				t.Fatal(err)
			}
			if c.CheckExposure() == nil || !strings.Contains(strings.Join(notes, "\n"), "BATON_INSECURE") {
				t.Errorf("the new node would start, or the notes do not say why not: %q", notes)
			}
		})
	}
}

func TestMoveDoesNotExposeTheAPI(t *testing.T) {
	path := filepath.Join(testCluster(t, InitOptions{Nodes: 1}), "node1", configName)
	if _, err := PlanMove(baton, path, "10.0.0.1"); err == nil || !strings.Contains(err.Error(), "tokens and TLS") {
		t.Errorf("got %v, want a refusal", err)
	}
}
