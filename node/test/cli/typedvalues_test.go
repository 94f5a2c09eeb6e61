package cli

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/client"
)

// savedForms returns a text file as editors and shells save it.
func savedForms(text []byte) map[string][]byte {
	windows := bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))
	wide := utf16.Encode([]rune("\ufeff" + string(windows)))
	little, _ := binary.Append(nil, binary.LittleEndian, wide)
	big, _ := binary.Append(nil, binary.BigEndian, wide)
	return map[string][]byte{
		"Notepad": append([]byte("\ufeff"), windows...), "PowerShell": little, "UTF-16BE": big,
		"pasted": append([]byte("  "), bytes.ReplaceAll(text, []byte("\n"), []byte(" \n\t\n  "))...),
	}
}

// inEachForm runs check once for each of the [savedForms] of the files, and restores them afterwards.
func inEachForm(t *testing.T, check func(t *testing.T), files ...string) {
	t.Helper()
	originals := map[string][]byte{}
	write := func(path string, data []byte) {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range files {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		originals[path] = data
		defer write(path, data)
	}
	for form := range savedForms(nil) {
		for path, data := range originals {
			if form != "pasted" || !strings.HasSuffix(path, ".pem") { // PEM forbids indentation
				write(path, savedForms(data)[form])
			} else {
				write(path, data)
			}
		}
		t.Run(form, check)
	}
}

func TestFilesAsEditorsSaveThem(t *testing.T) {
	dir, conf := cluster(t, "--nodes", "1", "--replicas", "1")
	file := func(name string) string { return filepath.Join(dir, name) }
	mustSucceed(t, "key", "ca", "--out", dir)
	mustSucceed(t, "key", "cert", "--ca", dir, "--host", "127.0.0.1", "--out", file("node1"))
	line := mustSucceed(t, "token", "issue", "--name", "a", "--scopes", "submit, read,", "--out", file("node1/keys/token"))
	if err := os.WriteFile(file("node1/tokens"), []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	mustSucceed(t, "config", "set", "--config", conf, "api.tls_cert", "cert.pem", "api.tls_key", "keys/key.pem",
		"api.ca_file", "ca.pem", "api.auth", "tokens", "keys.token", "keys/token")
	check := []string{"config", "check", "--local", "--json", "--config", conf}
	want := mustSucceed(t, check...)
	inEachForm(t, func(t *testing.T) {
		t.Helper()
		if got := mustSucceed(t, check...); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if _, err := client.LoadKey(file("node1/keys/node.json")); err != nil {
			t.Error(err)
		}
		mustSucceed(t, "key", "cert", "--ca", dir, "--host", "a", "--out", t.TempDir())
	}, conf, file("genesis.json"), file("node1/keys/node.json"), file("node1/keys/processor.json"), file("node1/tokens"),
		file("node1/keys/token"), file("node1/cert.pem"), file("node1/keys/key.pem"), file("node1/ca.pem"), file("ca.pem"))

	app := file("app.json")
	if err := os.WriteFile(app, []byte("{\n\"fee\": \"2\"\n}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	inEachForm(t, func(t *testing.T) {
		t.Helper()
		dir, _ := cluster(t, "--app", app)
		edit(t, filepath.Join(dir, "genesis.json"), func(genesis map[string]any) {
			if fee := section(genesis, "app")["fee"]; fee != "2" {
				t.Errorf("the fee is %v, want 2", fee)
			}
		})
	}, app)
	if err := os.WriteFile(app, []byte("\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, "init", "--out", t.TempDir(), "--app", app), "is empty")

	s := newOfflineSigner(t)
	clitest.MustSucceed(t, s.program, s.args("tx transfer --amount 5 --to "+receiver)...)
	inEachForm(t, func(t *testing.T) {
		t.Helper()
		partner, _ := newKeyFile(t)
		mustSucceed(t, "tx", "cosign", s.file, "--key", partner, "--yes")
	}, s.file)
}

func TestNumbersAndListsAsTyped(t *testing.T) {
	var made struct {
		APIURLs []string `json:"api_urls"`
	}
	clitest.ReadJSON(t, mustSucceed(t, "init", "--json", "--out", t.TempDir(), "--base-port", "07000\r",
		"--hosts", "127.0.0.2, 127.0.0.3\r\n127.0.0.4,"), &made)
	if got, want := strings.Join(made.APIURLs, " "),
		"http://127.0.0.2:7002 http://127.0.0.3:7002 http://127.0.0.4:7002"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	clitest.MustContain(t, mustFail(t, "init", "--out", t.TempDir(), "--hosts", "a,,c"), "empty item")

	s := newOfflineSigner(t)
	clitest.MustSucceed(t, s.program, s.args("tx transfer --amount 5 --max-height 010 --to "+receiver)...)
	edit(t, s.file, func(tx map[string]any) { clitest.MustContain(t, tx["payload"].(string), `"max_height":10`) })
	if help := mustSucceed(t, "init", "--help"); strings.Contains(help, "default []") {
		t.Errorf("the help shows an empty default:\n%s", help)
	}
}

func TestConfigValuesAsTyped(t *testing.T) {
	_, conf := cluster(t, "--nodes", "1")
	for _, tt := range []struct{ key, typed, want string }{
		{"sync.rate", "10MiB", "10485760"},
		{"sync.rate", " 020971520\r", "20971520"},
		{"retention.period", "1w", "168h"},
		{"retention.period", "8 days ", "192h"},
		{"log.level", "WARN", "warn"},
		{"api.page", "false\r", "false"},
		{"api.origins", "https://Shop.example.com/", `"https://shop.example.com"`},
	} {
		mustSucceed(t, "config", "set", "--config", conf, tt.key, tt.typed)
		clitest.MustContain(t, mustSucceed(t, "config", "get", "--config", conf, tt.key), tt.want)
	}
	for key, ambiguous := range map[string]string{"sync.rate": "10MB", "retention.period": "6M", "api.rate_limit": "1,000"} {
		clitest.MustContain(t, mustFail(t, "config", "set", "--config", conf, key, ambiguous), key)
	}
	clitest.MustContain(t, mustFail(t, "config", "set", "--config", conf, "sync.rate", "9000000000TiB"), "whole number")
	clitest.MustContain(t, mustFail(t, "config", "set", "--config", conf, "data_dir", "data\r"), "carriage return")
	t.Setenv("BATON_DATA_DIR", "data\r")
	clitest.MustContain(t, mustFail(t, "config", "check", "--config", conf), "BATON_DATA_DIR", "carriage return")

	if token, err := batonProgram().Token(" secret\r\n"); token != "secret" {
		t.Errorf("got the token %q, %v", token, err)
	}
}

func TestWrongKindOfKeyIsNamed(t *testing.T) {
	dir := t.TempDir()
	mustSucceed(t, "key", "ca", "--out", dir)
	clitest.MustContain(t, mustFail(t, "key", "show", "--key", filepath.Join(dir, "ca.key")), "PEM")
	s := newOfflineSigner(t)
	clitest.MustContain(t, clitest.MustFail(t, s.program, s.args("tx transfer --amount 5 --to 0x"+receiver)...),
		"without 0x")
}
