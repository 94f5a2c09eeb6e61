package keyring

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

func key(n byte) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, 32)) }

func public(n byte) block.Key { return block.KeyOf(key(n)) }

func testConfig() Config {
	return Config{Key: key(1), Disk: vfs.NewMem(), Dir: "/", ID: "node1", NodeKey: key(50)}
}

func open(t *testing.T, cfg Config) *Ring {
	t.Helper()
	r, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// list returns the signers 1, 2, …, where key n signs from block 10n onwards. The rotations are unsigned, because a
// ring does not verify them.
func list(serials ...uint64) block.Signers {
	s := block.Signers{First: public(1)}
	for i, serial := range serials {
		n := byte(i + 2)
		s.Rotations = append(s.Rotations,
			block.Rotation{Grant: block.Grant{PublicKey: public(n), Serial: serial}, From: 10 * block.Height(n)})
	}
	return s
}

func TestFileIsForOneNodeKey(t *testing.T) {
	cfg := testConfig()
	r := open(t, cfg)
	if err := r.ApplySigners(list()); err != nil || Exists(cfg.Disk, cfg.Dir, cfg.ID) {
		t.Fatalf("a file before the first rotation, or %v", err)
	}
	if err := errors.Join(r.Add(key(2)), r.Add(key(3)), r.ApplySigners(list(0))); err != nil {
		t.Fatal(err)
	}
	text, err := blockstore.ReadFile(cfg.Disk, cfg.Path())
	if err != nil || bytes.Contains(text, []byte(hex.EncodeToString([]byte(`"keys"`)))) {
		t.Fatalf("the file is not encrypted, or %v", err)
	}
	other := cfg
	other.NodeKey = key(51)
	if err := blockstore.WriteFile(cfg.Disk, other.Path(), string(text)); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(other); err == nil || !strings.Contains(err.Error(), other.Path()) {
		t.Errorf("with another node key: %v", err)
	}
	again := open(t, cfg)
	if present, from := again.Current(); !present.Equal(key(2)) || from != 20 || again.Key(public(3)) == nil {
		t.Errorf("read again: %s from %d", block.KeyOf(present), from)
	}
}

// The current code can read the file that version 0.1 writes after a rotation.
func TestOldKeyring(t *testing.T) {
	cfg := testConfig()
	text, err := os.ReadFile("testdata/keys-1")
	if err := errors.Join(err, blockstore.WriteFile(cfg.Disk, cfg.Path(), string(text))); err != nil {
		t.Fatal(err)
	}
	r := open(t, cfg)
	if present, from := r.Current(); !present.Equal(key(2)) || from != 20 || r.Key(public(3)) == nil {
		t.Errorf("%s from %d", block.KeyOf(present), from)
	}
}

func TestOnlyTheRootRevokes(t *testing.T) {
	r := open(t, testConfig())
	for i, step := range []struct {
		add     []byte
		chain   block.Signers
		revoked string
	}{
		{[]byte{2, 9}, list(0), ""},
		{nil, list(0, 7), ""}, // the ring lacks key 3
		{[]byte{3, 4}, list(0, 7), "1249"},
		{[]byte{8}, list(0, 7, 7), "129"},
		{nil, list(), "129"}, // an emptied data directory
		{[]byte{7}, list(0, 7, 7, 7, 7, 8), "12345689"},
	} {
		for _, n := range step.add {
			if err := r.Add(key(n)); err != nil {
				t.Fatal(err)
			}
		}
		err := r.ApplySigners(step.chain)
		revoked := ""
		for n := range byte(10) {
			if r.IsRevoked(public(n)) {
				revoked += string('0' + n)
			}
		}
		present, _ := r.Current()
		if err != nil || revoked != step.revoked || r.IsRevoked(block.KeyOf(r.Keys()[0])) ||
			r.IsRevoked(block.KeyOf(present)) {
			t.Errorf("step %d: revoked %q, want %q: %v", i, revoked, step.revoked, err)
		}
	}
}

func TestCheckConfigured(t *testing.T) {
	recovered := list(0)
	recovered.Rotations[0].FoundedTerm = 5
	for _, c := range []struct {
		key          byte
		from, height block.Height
		chain        block.Signers
		want         error
	}{
		{1, 0, 25, list(0), nil},
		{2, 0, 25, list(0), nil},
		{3, 0, 25, list(0), ErrWrongKey},
		{3, 30, 29, list(0), nil},
		{3, 30, 30, list(0), ErrWrongKey},
		{3, 30, 30, recovered, nil},
		{3, 0, 30, recovered, ErrWrongKey},
	} {
		if err := open(t, Config{Key: key(c.key), From: c.from}).CheckConfiguredKey(c.chain, c.height); !errors.Is(err,
			c.want) {
			t.Errorf("key %d from %d at %d: %v", c.key, c.from, c.height, err)
		}
	}
}

// member is a fake peer that responds to every key request with the same key.
type member struct{ key ed25519.PrivateKey }

func (member) Connected() []string { return []string{"node2"} }

func (m member) FetchKey(context.Context, string, block.Key) (ed25519.PrivateKey, error) {
	return m.key, nil
}

func TestFetchAcceptsOnlyTheWantedKey(t *testing.T) {
	for name, c := range map[string]struct {
		member member
		err    error
	}{
		"the key":     {member{key(2)}, nil},
		"no key":      {member{}, ErrKeyMissing},
		"another key": {member{key(3)}, ErrKeyMissing},
	} {
		r := open(t, testConfig())
		r.Connect(c.member)
		got, err := r.Fetch(t.Context(), public(2))
		if !errors.Is(err, c.err) || err == nil && (!got.Equal(key(2)) || !got.Equal(r.Key(public(2)))) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRevokedKey(t *testing.T) {
	done, cancel := context.WithCancel(t.Context())
	cancel()
	for serial, revoked := range map[uint64]bool{0: false, 7: true} {
		r, signers := open(t, testConfig()), list(0, serial)
		if err := errors.Join(r.Add(key(3)), r.ApplySigners(signers)); err != nil {
			t.Fatal(err)
		}
		r.Connect(member{key(2)})
		r.FetchEarlierKeys(t.Context(), signers)
		if fetched := r.Key(public(2)) != nil; fetched == revoked {
			t.Errorf("serial %d: fetched the earlier key: %t", serial, fetched)
		}
		if got := r.AwaitRevoked(done, public(2)); got != revoked {
			t.Errorf("serial %d: AwaitRevoked = %t", serial, got)
		}
		if got := r.HasNewerGrant(list(0)); got != revoked {
			t.Errorf("serial %d: HasNewerGrant = %t", serial, got)
		}
	}
}
