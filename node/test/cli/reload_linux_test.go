package cli

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// edit applies change to a config.json file, as an operator would with an editor.
func edit(t *testing.T, path string, change func(file map[string]any)) {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var file map[string]any
	if err := json.Unmarshal(data, &file); err != nil {
		t.Fatal(err)
	}
	change(file)
	if data, err = json.Marshal(file); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// section returns the named section of a config.json, creating it if necessary.
func section(file map[string]any, name string) map[string]any {
	if s, ok := file[name].(map[string]any); ok {
		return s
	}
	s := map[string]any{}
	file[name] = s
	return s
}

// The supervisor forwards SIGHUP to the worker and notifies the service manager. An invalid config file changes nothing
// and is logged in one line. `baton reload` prints the result.
func TestReload(t *testing.T) {
	host := clitest.UniqueHost()
	_, conf := cluster(t, "--nodes", "1", "--hosts", host)
	url := at(host)
	manager := fakeServiceManager(t)
	heard := func(want string) {
		t.Helper()
		manager.await(t, want, func(said string) bool { return strings.HasPrefix(said, want) })
	}
	hangup := func(worker int) {
		t.Helper()
		if err := syscall.Kill(worker, syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		heard("RELOADING=1\nMONOTONIC_USEC=")
		heard("READY=1")
	}
	node := start(t, conf)
	st := awaitStatus(t, url, "it leads", func(st api.Status) bool { return st.State == api.StateLeader })
	heard("READY=1")

	edit(t, conf, func(file map[string]any) { section(file, "log")["level"] = "debug" })
	hangup(os.Getpid()) // this process is the supervisor
	awaitStatus(t, url, "an answer that is logged at debug", func(api.Status) bool { return true })
	edit(t, conf, func(file map[string]any) { section(file, "log")["level"] = "loud" })
	hangup(st.PID) // signal the worker directly, as closing a terminal does
	clitest.MustContain(t, mustFail(t, "reload", "--config", conf), "log.level", "loud")
	edit(t, conf, func(file map[string]any) { section(file, "log")["level"] = "warn" })
	clitest.MustContain(t, mustSucceed(t, "reload", "--config", conf), "changed: log.level")
	clitest.MustContain(t, mustSucceed(t, "reload", "--config", conf), "nothing changed")

	edit(t, conf, func(file map[string]any) {
		section(file, "api")["rate_limit"] = 1
		section(file, "sync")["rate"] = 1 << 20
		section(file, "upgrade")["to"] = "next"
		section(file, "limits")["concurrent_reads"] = 7
		file["data_dir"] = "elsewhere"
	})
	if err := os.Rename(filepath.Join(filepath.Dir(conf), "keys", "node.json"),
		filepath.Join(filepath.Dir(conf), "keys", "old.json")); err != nil {
		t.Fatal(err)
	}
	t.Setenv("BATON_DATA_DIR", "data") // only for this command, to find the admin socket
	clitest.MustContain(t, mustFail(t, "reload", "--config", conf), "node.json")
	if err := os.Rename(filepath.Join(filepath.Dir(conf), "keys", "old.json"),
		filepath.Join(filepath.Dir(conf), "keys", "node.json")); err != nil {
		t.Fatal(err)
	}
	var done adminapi.ReloadResult
	if err := json.Unmarshal([]byte(mustSucceed(t, "reload", "--config", conf, "--json")), &done); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(done.Changed, []string{"api.rate_limit", "sync.rate", "upgrade.to"}) ||
		!slices.Equal(done.Restart, []string{"data_dir", "limits.concurrent_reads"}) {
		t.Errorf("reloaded %+v", done)
	}
	limited := false
	for range 1000 {
		resp, err := http.Get(url + "/v1/status") //nolint:noctx // of a test
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if limited = resp.StatusCode == http.StatusTooManyRequests; limited {
			break
		}
	}
	if !limited {
		t.Error("the limit is not in force")
	}

	profile := filepath.Join(t.TempDir(), "heap")
	mustSucceed(t, "debug", "pprof", "heap", "--config", conf, "--out", profile)
	if info, err := os.Stat(profile); err != nil || info.Size() == 0 {
		t.Errorf("profile: %v", err)
	}
	clitest.MustContain(t, mustFail(t, "debug", "pprof", "none", "--config", conf, "--out", profile+"2"),
		"unknown profile")

	code, log := node.wait(t)
	if code != 0 {
		t.Errorf("status %d, log:\n%s", code, log)
	}
	clitest.MustContain(t, log, "config reloaded: changed: log.level", "config reloaded: nothing changed", "DBG ")
	var broken []string
	for line := range strings.Lines(log) {
		if strings.Contains(line, "nothing has changed") {
			broken = append(broken, line)
		}
	}
	if len(broken) != 2 {
		t.Fatalf("%d lines of broken files, want 2:\n%s", len(broken), log)
	}
	clitest.MustContain(t, broken[0], "log.level", "loud")
	clitest.MustContain(t, broken[1], "node.json")
	if _, after, _ := strings.Cut(log, "changed: api.rate_limit"); strings.Contains(after, "INF ") ||
		strings.Contains(after, "DBG ") {
		t.Errorf("at level warn it logs\n%s", after)
	}
}

// A node accepts new peer addresses even without a majority, because it may need them to reach the others.
// Until it has joined a cluster, changing their ids or keys requires a restart.
func TestReloadPeers(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	host := clitest.UniqueHost()
	_, conf := cluster(t, "--nodes", "3", "--hosts", host+","+clitest.UniqueHost()+","+clitest.UniqueHost())
	node := start(t, conf)
	awaitStatus(t, at(host), "it serves", func(api.Status) bool { return true })
	edit(t, conf, func(file map[string]any) {
		file["peers"].([]any)[1].(map[string]any)["addr"] = "127.0.0.1:1"
	})
	clitest.MustContain(t, mustSucceed(t, "reload", "--config", conf), "changed: peers\n")
	edit(t, conf, func(file map[string]any) {
		file["peers"].([]any)[1].(map[string]any)["public_key"] = strings.Repeat("ab", 32)
	})
	clitest.MustContain(t, mustSucceed(t, "reload", "--config", conf), "nothing was applied; needs a restart: peers\n")
	if code, log := node.wait(t); code != 0 {
		t.Errorf("status %d, log:\n%s", code, log)
	}
}

// The election logs its routine events at debug level, which a reload can enable.
func TestReloadChangesTheElectionLog(t *testing.T) {
	s := newSite(t, 2)
	s.start()
	s.pay()
	s.set(0, "log.level", "debug")
	s.mustSucceed(s.on(0, "reload")...)
	for _, to := range []string{"node2", "node1"} {
		awaitOutput(t, s.on(0, "leader transfer --to "+to), "exit 0")
	}
	_, log := s.nodes[0].wait(t)
	s.nodes = s.nodes[1:]
	if before, _, _ := strings.Cut(log, "config reloaded"); strings.Contains(before, "election: role") ||
		strings.Contains(log, "INF election: ") {
		t.Errorf("routine election events were logged at info level:\n%s", log)
	}
	clitest.MustContain(t, log, "DBG election: role", "DBG election: elected")
}

// A reload applies every config key that the reference page documents as reloadable.
func TestReloadAppliesAllReloadableKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	_, conf := cluster(t, "--nodes", "3", "--hosts", clitest.UniqueHost()+","+clitest.UniqueHost()+","+clitest.UniqueHost())
	dir := filepath.Dir(conf)
	writeCertificate(t, dir, "old")
	mustSucceed(t, "config", "set", "--config", conf, "api.tls_cert", "old.crt", "api.tls_key", "old.key")
	node := start(t, conf)
	awaitOutput(t, []string{"reload", "--config", conf}, "nothing changed")

	writeCertificate(t, dir, "new")
	_, recipient := config.NewBackupKey([32]byte{})
	token := mustSucceed(t, "token", "issue", "--name", "a", "--scopes", "read", "--out", filepath.Join(dir, "a"))
	if err := os.WriteFile(filepath.Join(dir, "tokens"), []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	mustSucceed(t, "config", "set", "--config", conf, "--force",
		"api.auth", "tokens", "api.rate_burst", "9", "api.rate_limit", "8", "api.tls_cert", "new.crt",
		"api.tls_key", "new.key", "backup.keep_days", "7", "backup.recipient", recipient, "backup.to", dir,
		"limits.growth_burst", "1000000000", "limits.growth_rate", "6", "log.level", "warn",
		"object_store.access_key", "a", "object_store.ca_file", "new.crt", "object_store.endpoint", "localhost",
		"object_store.region", "b", "object_store.secret_key", "file:a", "sync.rate", "0", "upgrade.to", "next")
	edit(t, conf, func(file map[string]any) {
		file["peers"].([]any)[1].(map[string]any)["addr"] = "127.0.0.1:1"
	})
	var done adminapi.ReloadResult
	clitest.ReadJSON(t, mustSucceed(t, "reload", "--config", conf, "--json"), &done)
	if want := config.Reloadable(); !slices.Equal(done.Changed, want) || len(done.Restart) > 0 {
		t.Errorf("reloaded %+v, want the changes %v", done, want)
	}
	if code, log := node.wait(t); code != 0 {
		t.Errorf("status %d, log:\n%s", code, log)
	}
}

// writeCertificate writes a new self-signed certificate to NAME.crt and NAME.key.
func writeCertificate(t *testing.T, dir, name string) {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil) // the default source of randomness never fails
	template := &x509.Certificate{NotAfter: time.Now().AddDate(1, 0, 0)}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, public, private)
	key, keyErr := x509.MarshalPKCS8PrivateKey(private)
	path := filepath.Join(dir, name)
	if err := errors.Join(certErr, keyErr,
		os.WriteFile(path+".crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(path+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600),
	); err != nil {
		t.Fatal(err)
	}
}

func seal(t *testing.T, path, phrase string) {
	t.Helper()
	to, err := age.NewScryptRecipient(phrase)
	if err != nil {
		t.Fatal(err)
	}
	to.SetWorkFactor(8)
	plain, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	w, err := age.Encrypt(&out, to)
	if err == nil {
		_, err = w.Write(plain)
	}
	if err == nil {
		err = w.Close()
	}
	if err == nil {
		err = os.WriteFile(path, out.Bytes(), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A node can start with keys encrypted by `baton key encrypt`, and `baton key decrypt` restores the original files.
// Without the correct passphrase, the error names the file and the setting.
func TestEncryptedKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	host := clitest.UniqueHost()
	dir, conf := cluster(t, "--nodes", "1", "--hosts", host)
	phrase := filepath.Join(dir, "phrase")
	if err := os.WriteFile(phrase, []byte("a long passphrase\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	from := "file:" + phrase
	keys := filepath.Join(dir, "node1", "keys")
	nodeKey, plain := filepath.Join(keys, "node.json"), filepath.Join(dir, "plain")
	before, err := os.ReadFile(nodeKey)
	if err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustSucceed(t, "key", "encrypt", "--key", nodeKey, "--passphrase-from", from), "is encrypted")
	after, err := os.ReadFile(nodeKey)
	if err != nil || strings.Contains(string(after), strings.TrimSpace(string(before))) ||
		!strings.HasPrefix(string(after), "-----BEGIN AGE") {
		t.Fatalf("%v, %s", err, after)
	}
	clitest.MustContain(t, mustFail(t, "key", "encrypt", "--key", nodeKey, "--passphrase-from", from), "already encrypted")
	mustSucceed(t, "key", "decrypt", "--key", nodeKey, "--out", plain, "--passphrase-from", from)
	if back, err := os.ReadFile(plain); err != nil || string(back) != string(before) {
		t.Errorf("%v, came back as %q", err, back)
	}
	// An archive is encrypted and decrypted through pipes.
	clitest.MustContain(t, mustFail(t, "key", "encrypt", "--key", "-", "--passphrase-from", from), "--out is missing")
	archive, sealed := strings.Repeat("all keys\x00", 10_000), filepath.Join(dir, "sealed")
	pipe := exec.CommandContext(t.Context(), os.Args[0], "key", "encrypt", "--key", "-", "--out", sealed,
		"--passphrase-from", from)
	pipe.Stdin = strings.NewReader(archive)
	if out, err := pipe.CombinedOutput(); err != nil || !strings.Contains(string(out), "wrote "+sealed) {
		t.Fatalf("%v, %s", err, out)
	}
	if info, err := os.Stat(sealed); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	if back := mustSucceed(t, "key", "decrypt", "--key", sealed, "--out", "-", "--passphrase-from", from); back != archive {
		t.Errorf("%d bytes came back of %d", len(back), len(archive))
	}
	if err := os.Rename(plain, nodeKey); err != nil {
		t.Fatal(err)
	}
	// Files written directly by age are accepted too. The test uses such files because they are cheap to decrypt.
	for _, name := range []string{"node.json", "processor.json"} {
		seal(t, filepath.Join(keys, name), "a long passphrase")
	}
	clitest.MustContain(t, mustFail(t, "run", "--config", conf), "node.json", "keys.passphrase")
	edit(t, conf, func(file map[string]any) { section(file, "keys")["passphrase"] = "file:../phrase" })
	clitest.MustContain(t, mustSucceed(t, "config", "check", "--config", conf), "is valid")
	node := start(t, conf)
	awaitStatus(t, at(host), "it leads", func(st api.Status) bool { return st.State == api.StateLeader })
	clitest.MustContain(t, mustSucceed(t, "reload", "--config", conf), "nothing changed\n")
	if code, log := node.wait(t); code != 0 {
		t.Errorf("status %d, log:\n%s", code, log)
	}

	me := filepath.Join(dir, "me.json")
	clitest.MustContain(t, mustFail(t, "key", "new", "--out", me, "--encrypt"), "--passphrase-from")
	public := mustSucceed(t, "key", "new", "--out", me, "--encrypt", "--passphrase-from", from)
	clitest.MustContain(t, mustFail(t, "key", "show", "--key", me), "is encrypted")
	t.Setenv("BATON_KEYS_PASSPHRASE", from)
	if got := mustSucceed(t, "key", "show", "--key", me); got != public {
		t.Errorf("the key is %s, was %s", got, public)
	}
	t.Setenv("BATON_KEYS_PASSPHRASE", "env:NOT_SET")
	clitest.MustContain(t, mustFail(t, "key", "show", "--key", me), "NOT_SET")
}
