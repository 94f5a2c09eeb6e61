package config

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore/block"
)

const cheapWork = 1 // the scrypt cost of test files

func TestPassphraseWithStrayCharacters(t *testing.T) {
	key := EncodeKey(NewKey())
	sealed, err := encryptSecret(key, "secret", cheapWork)
	if err != nil {
		t.Fatal(err)
	}
	for _, typed := range []string{"secret \r\n", " secret", "\ufeffsecret\nnotes", "\xff\xfes\x00e\x00c\x00r\x00e\x00t\x00"} {
		if _, err := DecryptSecret(sealed, typed); err != nil {
			t.Errorf("%q: %v", typed, err)
		}
	}
	if _, err := DecryptSecret(sealed, "secrets "); !errors.Is(err, errPassphrase) {
		t.Errorf("another passphrase: got %v, want errPassphrase", err)
	}
	if sealed, err = EncryptSecret(key, "secret \n"); err == nil {
		_, err = DecryptSecret(sealed, "secret")
	}
	if err != nil {
		t.Errorf("the passphrase in the safe does not open a new file: %v", err)
	}
}

// A file that was encrypted with a trailing space still opens, and stays readable for the release that wrote it.
func TestExactPassphraseKeepsWorking(t *testing.T) {
	const exact = "secret "
	t.Setenv("PHRASE", exact)
	c, key := &Config{Keys: Keys{Passphrase: "env:PHRASE"}}, EncodeKey(NewKey())
	path := filepath.Join(t.TempDir(), "key.json")
	sealed, err := encryptSecret(key, exact, cheapWork)
	if err := errors.Join(err, os.WriteFile(path, sealed, 0o600)); err != nil {
		t.Fatal(err)
	}
	marked, _, errMark := c.AddStartedMark(sealed)
	matched, errMatch := c.MatchEncryption(path, key)
	if err := errors.Join(errMark, errMatch); err != nil {
		t.Fatal(err)
	}
	for _, data := range [][]byte{sealed, marked, matched} {
		if _, err := decryptWith(data, exact); err != nil {
			t.Error(err)
		}
	}
}

func TestPastedKeys(t *testing.T) {
	paste := func(text []byte) []byte {
		return append([]byte("\ufeff \n  "), bytes.ReplaceAll(text, []byte("\n"), []byte(" \r\n \r\n\t"))...)
	}
	sealed, err := encryptSecret([]byte("key"), "secret", cheapWork)
	if err != nil {
		t.Fatal(err)
	}
	if plain, err := DecryptSecret(paste(sealed), "secret"); string(plain) != "key" || !IsEncrypted(paste(sealed)) {
		t.Errorf("an armored key: got %q, %v", plain, err)
	}
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	source := block.Hash{1}
	key, err := decodeBackupKey(paste([]byte(genesisComment + source.String() + "\n" + identity.String() + "\n")))
	if err != nil || key.Identity.String() != identity.String() || key.Source != source {
		t.Errorf("a backup key: %v", err)
	}
}

func TestEnvironmentFileWildcard(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"baton.service": "[Service]\nEnvironmentFile=-" + dir + "/*.env\n", "a.env": "A=1\nB=1\n", "b.env": "B=2\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if env := readService([]string{dir}).env; env["A"] != "1" || env["B"] != "2" {
		t.Errorf("got %v, want A=1 and B=2", env)
	}
}
