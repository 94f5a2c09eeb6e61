package cli

import (
	"crypto/rand"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// An operator enables tokens, adds a replica and revokes a token, all without restarting the processor.
func TestTokens(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	home := t.TempDir()
	me, tokens := filepath.Join(home, "me.json"), filepath.Join(home, "tokens")
	pub := strings.TrimSpace(mustSucceed(t, "key", "new", "--out", me))
	host, own := clitest.UniqueHost(), clitest.UniqueHost()
	dir, conf := cluster(t, "--nodes", "1", "--hosts", host, "--fund", pub+"=100")
	edit(t, conf, func(file map[string]any) {
		section(file, "sync")["listen"] = host + ":7003"
		section(file, "log")["level"] = "trace"
	})
	processor := start(t, conf)
	pay := func(url string, more ...string) []string {
		return append([]string{"tx", "transfer", "--api", url, "--key", me, "--to", receiver, "--amount", "1"}, more...)
	}
	payOrder := func(url string, more ...string) []string { // a token makes the idempotency key mandatory
		return pay(url, append(more, "--idempotency-key", rand.Text())...)
	}
	mustSucceed(t, pay(at(host))...)

	lines := map[string]string{}
	for name, scopes := range map[string]string{"shop": "submit,read", "replica": "submit,read,monitor"} {
		lines[name] = mustSucceed(t, "token", "issue", "--name", name, "--scopes", scopes, "--out", filepath.Join(home, name))
	}
	install := func(text string) {
		t.Helper()
		if err := os.WriteFile(tokens, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	install(lines["shop"] + lines["replica"])
	edit(t, conf, func(file map[string]any) { section(file, "api")["auth"] = tokens })
	clitest.MustContain(t, mustSucceed(t, "reload", "--config", conf), "changed: api.auth")
	shop := "file:" + filepath.Join(home, "shop")
	clitest.MustContain(t, mustFail(t, pay(at(host))...), "--token", "bad_token")
	clitest.MustContain(t, mustSucceed(t, payOrder(at(host), "--token", shop)...), "block 2")
	clitest.MustContain(t, mustSucceed(t, "block", "show", "latest", "--config", conf), "(verified)")
	for path, method := range map[string]string{"states": http.MethodGet, "report": http.MethodPost} {
		req, _ := http.NewRequestWithContext(t.Context(), method, "http://"+host+":7003/sync/v1/"+path, nil)
		if resp, err := http.DefaultClient.Do(req); err != nil || resp.Body.Close() != nil || resp.StatusCode != 401 {
			t.Errorf("%s without a token: %v, %v", path, resp, err)
		}
	}

	replicaConf := writeReplica(t, dir, host, own)
	edit(t, replicaConf, func(file map[string]any) {
		section(file, "keys")["token"] = filepath.Join(home, "replica")
		section(file, "api")["auth"] = tokens
	})
	replica := start(t, replicaConf)
	clitest.MustContain(t, mustSucceed(t, payOrder(at(own), "--token", shop)...), "block 3")
	clitest.MustContain(t, mustFail(t, pay(at(own))...), "bad_token")

	install("shop is revoked")
	clitest.MustContain(t, mustFail(t, "reload", "--config", conf), "api.auth", "line 1")
	mustSucceed(t, payOrder(at(host), "--token", shop)...)
	install(lines["replica"])
	mustRemark(t, []string{"config", "check", "--config", conf}, "api.auth file has changed")
	clitest.MustContain(t, mustSucceed(t, "reload", "--config", conf), "changed: api.auth")
	t.Setenv("BATON_TOKEN", shop)
	clitest.MustContain(t, mustFail(t, pay(at(host), "--dry-run")...), "unknown token: the token is not in the api.auth")

	_, replicaLog := replica.wait(t)
	_, log := processor.wait(t)
	if settings.ContainsSecret(log+replicaLog) || !strings.Contains(log, "/v1/transactions") {
		t.Errorf("a log has a token, or no requests:\n%s\n%s", log, replicaLog)
	}
}

// The files of `init --hosts` require tokens and TLS, and never start a chain by themselves.
func TestNetworkedClusterIsProtected(t *testing.T) {
	clitest.MustContain(t, inNamespaces(t, "protected.sh"), "block 1 (", "block 2 (", "block 3 (")
}

func TestConfigCheckRefusesOpenListeners(t *testing.T) {
	_, conf := cluster(t, "--nodes", "1")
	check := []string{"config", "check", "--local", "--config", conf}
	if code, _, out := baton(t, check...); code != 0 || strings.Contains(out, "warning") {
		t.Errorf("on loopback: %s", out)
	}
	t.Setenv("BATON_SYNC_LISTEN", "0.0.0.0:7003")
	for _, command := range [][]string{check, {"run", "--no-supervise", "--config", conf}} {
		clitest.MustContain(t, mustFail(t, command...), "sync.listen", "set api.auth and api.tls_cert", "BATON_INSECURE")
	}
	tokens := filepath.Join(filepath.Dir(conf), "tokens")
	t.Setenv("BATON_API_AUTH", "tokens")
	clitest.MustContain(t, mustFail(t, "config", "check", "--local", "--config", conf), "api.auth")
	if err := os.WriteFile(tokens, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, check...), "set api.tls_cert, or")
	t.Setenv("BATON_INSECURE", "true")
	mustRemark(t, check, "BATON_INSECURE overrides insecure")
	secret := strings.Fields(mustSucceed(t, "token", "issue", "--name", "shop", "--scopes", "read"))[1]
	t.Setenv("BATON_KEYS_TOKEN", secret)
	if out := mustFail(t, "config", "check", "--config", conf); strings.Contains(out, secret) {
		t.Errorf("a token in the place of a path: %s", out)
	}
}
