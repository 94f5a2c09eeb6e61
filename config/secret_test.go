package config

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
)

const phrase = "correct horse battery staple"

func writeSecret(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func encrypted(t *testing.T, plain []byte) string {
	t.Helper()
	sealed, err := encryptSecret(plain, phrase, 10) // a low work factor, which the file records
	if err != nil {
		t.Fatal(err)
	}
	return string(sealed)
}

// A node with encrypted keys can be opened with a passphrase from any of the three sources. Otherwise Open returns one
// clear error. No error contains a key or the passphrase.
func TestEncryptedKeys(t *testing.T) {
	dir := writeCluster(t, 3)
	config := filepath.Join(dir, "node1", "config.json")
	before, err := baton.Open(config)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"node.json", "processor.json"} {
		path := filepath.Join(dir, "node1", "keys", name)
		plain, err := baton.ReadSecretFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := ReplaceSecretFile(path, []byte(encrypted(t, plain))); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
			t.Fatalf("%s: %v, %v", name, info.Mode(), err)
		}
	}
	writeSecret(t, filepath.Join(dir, "node1", "phrase"), phrase+"\n")
	writeSecret(t, filepath.Join(dir, "node1", "wrong"), "wrong\n")
	writeSecret(t, filepath.Join(dir, "node1", "empty"), "\n"+phrase)
	t.Setenv("SOME_PHRASE", phrase)
	t.Setenv("CREDENTIALS_DIRECTORY", filepath.Join(dir, "node1"))
	for from, want := range map[string]string{
		"file:phrase": "", "env:SOME_PHRASE": "", "credential:phrase": "",
		"":                  "set keys.passphrase",
		"file:wrong":        "wrong passphrase",
		"file:none":         "no such file",
		"file:empty":        "the first line has 0 bytes",
		"env:NONE":          "the first line has 0 bytes",
		"credential:../a":   "keys.passphrase is",
		"correct horse":     "keys.passphrase is",
		"file:":             "keys.passphrase is",
		"credential:absent": "no such file",
	} {
		t.Setenv(EnvName("keys.passphrase"), from)
		n, err := baton.Open(config)
		switch {
		case want != "":
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), phrase) {
				t.Errorf("%q: %v, want %q", from, err, want)
			}
		case err != nil:
			t.Errorf("%q: %v", from, err)
		case !n.NodeKey.Equal(before.NodeKey) || !n.ProcessorKey.Equal(before.ProcessorKey):
			t.Errorf("%q: other keys than before", from)
		}
	}
}

// A file with an excessive scrypt work factor is rejected before any work is done. Files written directly by age are
// accepted.
func TestDecryptSecret(t *testing.T) {
	for _, tt := range []struct {
		work int
		want string
	}{{10, ""}, {19, "work factor"}, {30, "work factor"}} {
		to, err := age.NewScryptRecipient(phrase)
		if err != nil {
			t.Fatal(err)
		}
		to.SetWorkFactor(10)
		var file bytes.Buffer
		w, err := age.Encrypt(&file, to)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte("secret")); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		// Editing the header is enough, because the scrypt work comes before the header can be authenticated.
		text := strings.Replace(file.String(), " 10\n", fmt.Sprintf(" %d\n", tt.work), 1)
		plain, err := DecryptSecret([]byte(text), phrase)
		if tt.want == "" && (err != nil || string(plain) != "secret") {
			t.Errorf("%d: %q, %v", tt.work, plain, err)
		}
		if tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%d: %v", tt.work, err)
		}
	}
	sealed := encrypted(t, []byte("secret"))
	costly, err := EncryptSecret([]byte("secret"), phrase)
	if err != nil {
		t.Fatal(err)
	}
	if plain, err := DecryptSecret(costly, phrase); err != nil || string(plain) != "secret" {
		t.Errorf("our own file: %q, %v", plain, err)
	}
	if _, err := DecryptSecret([]byte(sealed), "other"); !errors.Is(err, errPassphrase) {
		t.Errorf("another passphrase: %v", err)
	}
	corrupt := strings.Replace(sealed, "\n", "\nAA", 1)
	if _, err := DecryptSecret([]byte(corrupt), phrase); err == nil {
		t.Error("a damaged file opens")
	}
}

func TestCheckSecret(t *testing.T) {
	key := NewKey()
	for text, good := range map[string]bool{
		string(EncodeKey(key)): true, strings.Repeat("ab", 32) + "\n": false,
		"hello": false, "": false, strings.Repeat("ab\n", 32): false,
	} {
		if err := CheckSecret([]byte(text)); (err == nil) != good {
			t.Errorf("%.20q: %v", text, err)
		}
	}
}

// ReplaceSecretFile follows symbolic links. Otherwise `key encrypt` would leave the plaintext key at the link's target.
func TestReplaceSecretFollowsLink(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	err := errors.Join(os.WriteFile(file, []byte("old"), 0o600), os.Symlink(file, file+".link"),
		ReplaceSecretFile(file+".link", []byte("new")))
	if got, _ := os.ReadFile(file); err != nil || string(got) != "new" {
		t.Errorf("the file has %q: %v", got, err)
	}
}

// ReplaceSecretFile removes the temporary file that a killed `key encrypt` left behind, but leaves alone an operator's
// file with a similar name.
func TestReplaceSecretAfterInterruption(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	err := errors.Join(os.WriteFile(file+".baton-part", nil, 0o600), os.WriteFile(file+".new", nil, 0o600),
		ReplaceSecretFile(file, []byte("new")))
	if left, _ := filepath.Glob(file + ".*"); err != nil || !slices.Equal(left, []string{file + ".new"}) {
		t.Errorf("%v are left: %v", left, err)
	}
}

// An operator may enter the passphrase itself instead of its source, and errors end up in logs.
func TestErrorsHideAMisplacedPassphrase(t *testing.T) {
	const phrase = "correct horse"
	_, loadErr := loadWithEnv(t, validJSON(t), map[string]string{"BATON_KEYS_PASSPHRASE": phrase})
	_, readErr := Passphrase(phrase).Read()
	for _, err := range []error{loadErr, readErr} {
		if err == nil || strings.Contains(err.Error(), phrase) {
			t.Errorf("got %v, want an error without the passphrase", err)
		}
	}
}
