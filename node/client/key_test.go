package client_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/client/keyfile"
)

func TestLoadKeyChecksTheFile(t *testing.T) {
	load := func(data []byte, mode os.FileMode) error {
		path := filepath.Join(t.TempDir(), "key.json")
		if err := errors.Join(os.WriteFile(path, data, mode), os.Chmod(path, mode)); err != nil {
			t.Fatal(err)
		}
		_, err := client.LoadKey(path)
		return err
	}
	valid := keyfile.File{Key: key(1)}.Encode()
	wantErrorIs(t, "a valid file", load(valid, 0o600), nil)
	mixed := bytes.Replace(valid, hex.AppendEncode(nil, pub(1)), hex.AppendEncode(nil, pub(2)), 1)
	wantErrorIs(t, "another public key", load(mixed, 0o600), keyfile.ErrMismatch)
	if load(valid, 0o644) == nil {
		t.Error("a world-readable file was accepted")
	}
	if _, err := keyfile.Decode(valid, keyfile.Secp256k1); err == nil {
		t.Error("a key of the wrong type was accepted")
	}
}
