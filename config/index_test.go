package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestIndexSection(t *testing.T) {
	const hook = `"webhooks":[{"name":"till","url":"https://shop.example/hook","secret":"file:secret"}]`
	for _, c := range []struct{ roles, index, secret, want string }{
		{"indexer", ``, "", "sqlite:DIR/data/index.sqlite"},
		{"indexer", `"database":"sqlite:books.db"`, "", "sqlite:DIR/books.db"},
		{"api", ``, "", ""},
		{"api", `"database":"file:secret"`, "postgres://a:hidden@b/c\nmore", "postgres://a:hidden@b/c"},
		{"indexer", hook, "whsec_MDEyMzQ1Njc4OWFiY2RlZg==\n", "sqlite:DIR/data/index.sqlite 0123456789abcdef"},
		{"indexer", `"database":"mysql://a:password@b"`, "", "error: index.database"},
		{"indexer", `"database":"file:secret"`, "mysql://a:password@b", "error: index.database"},
		{"indexer", `"database":"file:missing"`, "", "error: index.database"},
		{`indexer","processor`, ``, "", "error: run the indexer as a separate node"},
		{"api", hook, "0123456789abcdef", "error: no webhooks unless the node has the role"},
		{"indexer", hook, "password", "error: too short"},
		{"indexer", strings.Replace(hook, "file:secret", "password", 1), "", "error: index.webhooks[0].secret"},
		{"indexer", strings.Replace(hook, "https", "ftp", 1), "", "error: index.webhooks[0].url"},
		{"indexer", strings.Replace(hook, `"name"`, `"account":"ann","name"`, 1), "", "error: webhooks[0].account"},
	} {
		dir := filepath.Join(writeCluster(t, 1), "node1")
		for name, text := range map[string]string{
			"secret": c.secret, "config.json": `{"id":"x","roles":["` + c.roles + `"],"upstream":["http://a:1"],` +
				`"genesis_file":"../genesis.json","sync":{"sources":["http://a:2"]},"index":{` + c.index + `}}`,
		} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		n, err := baton.Open(filepath.Join(dir, "config.json"))
		if want, refused := strings.CutPrefix(c.want, "error: "); refused {
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "password") {
				t.Errorf("%s %s: %v, want %s without the password", c.roles, c.index, err, want)
			}
			continue
		}
		if err != nil {
			t.Fatalf("%s %s: %v", c.roles, c.index, err)
		}
		got := strings.Replace(n.Database, dir, "DIR", 1)
		for _, secret := range n.WebhookSecrets {
			got += " " + string(secret)
		}
		if got != c.want || n.Config.Sections().Sync.PreferBlocks != (c.roles == "indexer") {
			t.Errorf("%s %s: %q, want %q", c.roles, c.index, got, c.want)
		}
	}
}
