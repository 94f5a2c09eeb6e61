package deb

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func requireTools(t *testing.T, tools ...string) {
	t.Helper()
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
}

// build builds a package with the given version and returns its path. env is added to the environment of build.sh.
func build(t *testing.T, version string, env ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "./build.sh", t.TempDir())
	cmd.Env = append(os.Environ(), "SOURCE_DATE_EPOCH=1700000000", "VERSION="+version)
	cmd.Env = append(cmd.Env, env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("build: %v\n%s", err, stderr.String())
	}
	return strings.TrimSpace(string(out))
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func output(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// Two builds of the same sources have the same bytes. The package has all files of a node, and none that operators own.
func TestPackage(t *testing.T) {
	requireTools(t, "dpkg-deb")
	first, second := build(t, "v1.0.0"), build(t, "v1.0.0")
	if !bytes.Equal(read(t, first), read(t, second)) {
		t.Error("two builds of the same sources differ")
	}
	list := output(t, "dpkg-deb", "--contents", first)
	for _, want := range []string{
		"-rwxr-xr-x root/root", "./usr/bin/baton\n", "./usr/lib/systemd/system/baton.service\n",
		"./usr/lib/systemd/system/baton@.service\n",
		"./usr/lib/sysusers.d/baton.conf\n", "./usr/lib/tmpfiles.d/baton.conf\n", "./usr/share/man/man1/baton.1.gz\n",
		"./usr/share/man/man1/baton-member-add.1.gz\n", "./usr/share/bash-completion/completions/baton\n",
		"./usr/share/zsh/vendor-completions/_baton\n",
		"./usr/share/fish/vendor_completions.d/baton.fish\n", "./usr/share/doc/baton/OPERATING.md\n",
		"./usr/share/doc/baton/PROBLEMS.md\n", "./usr/share/doc/baton/examples/config.json\n",
		"./usr/share/doc/baton/copyright\n", "./usr/share/baton/monitoring/alerts.yml\n",
		"./usr/share/baton/monitoring/grafana.json\n",
	} {
		if !strings.Contains(list, want) {
			t.Errorf("the package lacks %q:\n%s", want, list)
		}
	}
	for line := range strings.Lines(list) {
		path := line[strings.Index(line, "./"):]
		if strings.HasPrefix(path, "./var") || strings.HasPrefix(path, "./etc") && path != "./etc/\n" &&
			path != "./etc/baton/\n" && path != "./etc/baton/keys/\n" {
			t.Errorf("the package owns %s", line)
		}
		if !strings.Contains(line, "root/root") || !strings.Contains(line, "2023-11-14") {
			t.Errorf("wrong owner or time: %s", line)
		}
	}
	if fields := output(t, "dpkg-deb", "--field", first, "Package", "Version",
		"Architecture"); !strings.Contains(fields, "Version: 1.0.0\n") {
		t.Errorf("fields:\n%s", fields)
	}
}

// The package of another program has that program's name in all files.
func TestPackageOfAnotherProgram(t *testing.T) {
	requireTools(t, "dpkg-deb")
	dir := t.TempDir()
	output(t, "dpkg-deb", "--raw-extract",
		build(t, "v1.0.0", "NAME=shop", "MAIN=../../cmd/example", "MAINTAINER=Ann <ann@example.com>"), dir)
	for file, want := range map[string]string{
		"usr/lib/systemd/system/shop.service":        "ExecStart=/usr/bin/shop run --config /etc/shop/config.json",
		"usr/lib/systemd/system/shop@.service":       "--create shop.conf",
		"usr/lib/sysusers.d/shop.conf":               "/var/lib/shop",
		"usr/lib/tmpfiles.d/shop.conf":               "/etc/shop/keys",
		"usr/share/bash-completion/completions/shop": "shop",
		"usr/share/doc/shop/examples/config.json":    "/var/lib/shop/data",
		"DEBIAN/control":                             "Package: shop",
		"DEBIAN/postinst":                            "/usr/lib/sysusers.d/shop.conf",
		"usr/lib/systemd/system/shop-backup.service": "ExecStart=/usr/bin/shop backup --config /etc/shop/config.json",
		"usr/lib/systemd/system/shop-backup.timer":   "Description=shop backup",
		"DEBIAN/prerm":                               "systemctl stop shop.service",
		"DEBIAN/postrm":                              "/var/lib/shop",
	} {
		text := string(read(t, filepath.Join(dir, file)))
		if !strings.Contains(text, want) || strings.Contains(strings.ToLower(text), "baton") {
			t.Errorf("%s lacks %q, or has the name baton:\n%s", file, want, text)
		}
	}
	if got := output(t, filepath.Join(dir, "usr/bin/shop"), "version"); !strings.HasPrefix(got, "shop v1.0.0 ") {
		t.Errorf("version: %s", got)
	}
	read(t, filepath.Join(dir, "usr/share/man/man1/shop-tx-offer.1.gz"))
}
