package config

import (
	"bytes"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestMarkChainStarted(t *testing.T) {
	const otherUser = 12345
	for _, encrypt := range []bool{false, true} {
		file := filepath.Join(writeCluster(t, 1), "node1", "config.json")
		t.Setenv("SOME_PHRASE", phrase)
		t.Setenv("BATON_KEYS_PASSPHRASE", "env:SOME_PHRASE")
		before, err := baton.Open(file)
		if err != nil || before.ChainStarted {
			t.Fatalf("a new node is marked, or fails to open: %v", err)
		}
		path := before.Config.Paths().ProcessorKey
		if encrypt {
			writeSecret(t, path, encrypted(t, contentOf(t, path)))
		}
		owner := os.Geteuid()
		if owner == 0 {
			owner = otherUser
		}
		if os.Chmod(path, 0o400) != nil || os.Chown(path, owner, -1) != nil {
			t.Fatal("cannot change the mode and owner")
		}

		if changed, err := before.Config.MarkChainStarted(); err != nil || !changed {
			t.Fatalf("changed %t, %v", changed, err)
		}
		marked := contentOf(t, path)
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if uid := int(info.Sys().(*syscall.Stat_t).Uid); IsEncrypted(marked) != encrypt || info.Mode() != 0o400 || uid != owner {
			t.Errorf("encrypted %t, mode %v, owner %d; want %t, 0400, %d", IsEncrypted(marked), info.Mode(), uid, encrypt, owner)
		}
		after, err := baton.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		if !after.ChainStarted || !after.ProcessorKey.Equal(before.ProcessorKey) || after.ProcessorKeyFrom != 0 {
			t.Errorf("started %t, from %d; want only the mark to change", after.ChainStarted, after.ProcessorKeyFrom)
		}
		if changed, err := after.Config.MarkChainStarted(); err != nil || changed || !bytes.Equal(marked, contentOf(t, path)) {
			t.Errorf("the second call: changed %t, %v", changed, err)
		}
	}
}
