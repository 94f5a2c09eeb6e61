package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// A generated password is pasted into a URL without percent-encoding. The node must not get as far as connecting,
// because the driver's errors would quote the password as a host or a database name.
func TestMisreadPasswordIsRefusedAndHidden(t *testing.T) {
	dir, _ := cluster(t, "--nodes", "1", "--indexers", "1")
	conf, file := filepath.Join(dir, "indexer1", "config.json"), filepath.Join(t.TempDir(), "database")
	edit(t, conf, func(c map[string]any) { c["index"] = map[string]any{"database": "file:" + file} })
	check := []string{"config", "check", "--local", "--config", conf}
	refused := func(t *testing.T, key string) {
		t.Helper()
		for _, args := range [][]string{check, {"run", "--config", conf}} {
			if got := mustFail(t, args...); !strings.Contains(got, key) || strings.Contains(got, "hidden42") {
				t.Fatalf("%s: got %s, want a refusal of %s without the password", args[0], got, key)
			}
		}
	}
	for url, valid := range map[string]bool{
		"localhost:Xy/hidden42@127.0.0.1:1/books":          false,
		"localhost:/hidden42+Q=@127.0.0.1:1/books":         false,
		"localhost:Xy@hidden42@127.0.0.1:1/books":          false,
		"localhost:%zzhidden42@127.0.0.1:1/books":          false,
		"localhost?password=x@hidden42":                    false,
		"me:hidden42@127.0.0.1:1/books?sslmode=always":     false,
		"me:Xy%2Fhidden42%40@127.0.0.1:1/books":            true,
		"127.0.0.1/books?user=me@server&password=hidden42": true,
	} {
		if err := os.WriteFile(file, []byte("postgres://"+url), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Log(url)
		if !valid {
			refused(t, "index.database")
		} else if status, _, stderr := clitest.Run(t, batonProgram(), check...); status != 0 {
			t.Errorf("%s: %s", url, stderr)
		}
	}
	edit(t, conf, func(c map[string]any) { c["index"] = map[string]any{"database": "postgres://me:hidden42@127.0.0.1/a"} })
	if report := mustSucceed(t, append(check, "--json")...); strings.Contains(report, "hidden42") {
		t.Errorf("the report contains the password: %s", report)
	}
	edit(t, conf, func(c map[string]any) {
		c["index"] = map[string]any{"webhooks": []any{map[string]any{
			"name": "till", "url": "https://me:Xy@hidden42/z@localhost/hook", "secret": "file:" + file,
		}}}
	})
	refused(t, "index.webhooks[0].url")
	edit(t, conf, func(c map[string]any) {
		delete(c, "index")
		c["backup"] = map[string]any{"to": "s3://KEY:Xy/hidden42@bucket"}
	})
	refused(t, "backup.to")
}
