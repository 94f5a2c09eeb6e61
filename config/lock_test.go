package config

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestLockDirGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		held, err := lockDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer held.Close() //nolint:errcheck // only a lock
		if _, err := lockDir(dir); err == nil || !strings.Contains(err.Error(), "another command") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}
