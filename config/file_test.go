package config

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// Every key can be set, and no value is lost when the config is encoded in the short form, which omits defaults.
func TestEncodeKeepsEveryKey(t *testing.T) {
	defaults := DefaultConfig()
	for key, old := range defaults.Values() {
		c := DefaultConfig()
		texts := []string{"7", "7h", "true", "false", `{"Key":1}`, `[{"rpc":["x"]}]`, "[{}]"}
		if !slices.ContainsFunc(texts, func(text string) bool {
			return c.Set(key, text) == nil && c.Values()[key] != old
		}) {
			t.Errorf("%s cannot be set", key)
		}
		c.Peers = append(c.Peers, Peer{})
		if back, err := decode(c.Encode()); err != nil || !maps.Equal(back.Values(), c.Values()) {
			t.Errorf("%s: %v\n%s", key, err, c.Encode())
		}
	}
}

func TestEdit(t *testing.T) {
	path := configFile(t)
	first := contentOf(t, path)
	t.Setenv("BATON_API_RATE_LIMIT", "7")
	for _, bad := range [][2]string{
		{"log.level", "loud"}, {"log.colour", "x"}, {"election.expect", "x"}, {"peers", "[1]"}, {"id", "nobody"},
	} {
		if err := setKey(path, bad[0], bad[1]); err == nil || !strings.Contains(err.Error(), bad[0]) {
			t.Errorf("%v: %v", bad, err)
		}
	}
	if err := errors.Join(setKey(path, "sync.listen", "a:7003"), setKey(path, "sync.listen", "")); err != nil {
		t.Fatal(err)
	}
	if now := contentOf(t, path); !bytes.Equal(now, first) {
		t.Errorf("the file has another form, or a value of the environment:\n%s", now)
	}

	if err := os.WriteFile(path, edited(t, first, "log.level", "loud"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := setKey(path, "log.level", "info"); err != nil {
		t.Errorf("a bad value cannot be corrected: %v", err)
	}
}

func TestEditDoesNotExposePasswords(t *testing.T) {
	t.Setenv("BATON_INDEX_DATABASE", "sqlite:index") // an override must not hide the value in the file
	for _, pair := range [][2]string{
		{"index.database", "postgres://me:hunter2@db/index"},
		{"index.database", "postgres://me:hunter2/x@db/index"},
		{"index.database", "postgresql://db/index?user=me&password=hunter2"},
		{"app", `{"feed": "https://me:hunter2@feed"}`},
	} {
		path := configFile(t)
		err := setKey(path, pair[0], pair[1])
		if err == nil || !strings.Contains(err.Error(), "world-readable") ||
			strings.Contains(err.Error()+string(contentOf(t, path)), "hunter2") {
			t.Errorf("%v: %v", pair, err)
		}
		if err := errors.Join(
			setKey(path, "index.database", "postgres://me@db:5432/index"),
			os.Chmod(path, 0o640), setKey(path, pair[0], pair[1]),
			os.Chmod(path, 0o644), setKey(path, "log.level", "warn"),
		); err != nil {
			t.Errorf("%v: a change that exposes nothing was refused: %v", pair, err)
		}
	}
}

func TestConcurrentEdits(t *testing.T) {
	path := configFile(t)
	var edits sync.WaitGroup
	for range 8 {
		edits.Go(func() {
			if err := baton.Edit(path, func(c *Config) error { c.API.RateLimit++; return nil }, nil); err != nil {
				t.Error(err)
			}
		})
	}
	edits.Wait()
	if c, err := baton.Load(path); err != nil || c.API.RateLimit != 8 {
		t.Errorf("%+v, %v", c, err)
	}
}

// Commands must ignore the same lines of a unit file as systemd, and still read the settings that follow.
func TestServiceIgnoresLines(t *testing.T) {
	for name, text := range map[string]string{
		"no section":        "Environment=X=0\n[Service]\nEnvironment=A=1 B=2",
		"wrong section":     "[Service]\nEnvironment=A=1 B=2\n[Unit]\nEnvironment=X=0",
		"no assignment":     "[Service]\nEnvironment=A=1\ntypo\nEnvironment=B=2",
		"continued comment": "[Service]\n; Environment=X=0 \\\nEnvironment=A=1 B=2",
		"comment in value":  "[Service]\r\nEnvironment=A=1 \\\r\n# X=0\r\n  B=2\r\n",
		"long line":         "[Service]\nSetCredential=c:" + strings.Repeat("x", 3000) + "\nEnvironment=A=1 B=2",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "baton.service"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got := readService([]string{dir}).ListValue("Environment")
		if want := []string{"A=1", "B=2"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

// systemd drop-ins are applied in the order of their names. Their environment variables and credentials also apply to
// commands that run outside the unit.
func TestService(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"lib/baton.service":          string(contentOf(t, "../scripts/systemd/baton.service")),
		"lib/baton.service.d/1.conf": "[Service]\nUser=replaced",
		"etc/baton.service.d/1.conf": "[Service]\nReadWritePaths=/gone\nEnvironment=\"BATON_ID=a b\" \\\n BATON_LOGLEVEL=x",
		"lib/baton.service.d/2.conf": "[Service]\nReadWritePaths=\nReadWritePaths = %S/one '/a b'\n#User=nobody",
		"etc/baton.service.d/3.conf": fmt.Sprintf("[Service]\nEnvironmentFile=-%s/env\nLoadCredential=p:%[1]s/p", dir),
		"env":                        "BATON_PHRASE=\"two words\"\nBATON_LEAD=last",
		"p":                          "two words\n",
	} {
		path := filepath.Join(dir, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	s := readService([]string{dir + "/lib", dir + "/etc"})
	if s.Value("User") != "baton" || s.getenv("BATON_ID") != "a b" ||
		!slices.Equal(s.ListValue("ReadWritePaths"), []string{"/var/lib/one", "/a b"}) {
		t.Errorf("%+v", s)
	}
	c := Config{service: s}
	for _, c.Keys.Passphrase = range []Passphrase{"credential:p", "env:BATON_PHRASE"} {
		if got, err := c.ReadPassphrase(); textfile.FirstLine([]byte(got)) != "two words" {
			t.Errorf("%s: %q, %v", c.Keys.Passphrase, got, err)
		}
	}
	for source, want := range map[Passphrase]bool{
		"credential:p": true, "credential:mistyped": false, "env:ANY": true, "file:p": false,
	} {
		if got := s.Supplies(source); got != want {
			t.Errorf("Supplies(%q) = %t, want %t", source, got, want)
		}
	}
	if (Service{}).Supplies("env:ANY") {
		t.Error("a unit without an EnvironmentFile supplies a variable")
	}
	for _, v := range baton.EnvVars(&Config{}) {
		t.Setenv(v.Name, "") // clear any that the developer has set
	}
	t.Setenv("BATON_LEAD", "any")
	want := []EnvVar{{"BATON_ID", "id", s.Unit}, {"BATON_LEAD", "lead", ""}, {"BATON_LOGLEVEL", "", s.Unit}}
	if got := baton.EnvVars(&c); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v", got)
	}
}

func TestEnvironmentFileValuesSpanLines(t *testing.T) {
	path := filepath.Join(t.TempDir(), "env")
	text := `# A comment's quote starts no value.
#HIDDEN='
BATON_PEERS='[
  {"id": "a=b"}
]'
DOUBLE = "one \"two\"
INSIDE=three"
CONTINUED=one,\
two
APOSTROPHE=it's
EMPTY=
LAST='x'`
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s := Service{settings: map[string][]string{"EnvironmentFile": {path}}, env: map[string]string{}}
	s.readEnvironment()
	want := map[string]string{
		"BATON_PEERS": "[\n  {\"id\": \"a=b\"}\n]", "DOUBLE": "one \"two\"\nINSIDE=three", "CONTINUED": "one,two",
		"APOSTROPHE": "it's", "EMPTY": "", "LAST": "x",
	}
	if !reflect.DeepEqual(s.env, want) {
		t.Errorf("got %q, want %q", s.env, want)
	}
}
