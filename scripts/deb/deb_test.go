package deb

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

func mustHave(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

func TestVersionsSortInOrder(t *testing.T) {
	requireTools(t, "dpkg")
	previous := "0"
	for _, version := range []string{
		"v0.9.0", "v0.9.0-3-g0123456789ab", "v0.9.0-12-g0123456789ab-dirty", "v0.9.1", "v0.9.1-dirty", "v1.0.0-0.3.7", "v1.0.0-RC1",
		"1.0.0-alpha", "v1.0.0-beta.1", "v1.0.0-beta.1-2-g0123456789ab", "v1.0.0-beta.2", "v1.0.0-dev", "v1.0.0-pre-test",
		"v1.0.0-rc.1", "v1.0.0", "v1.0.0+build-7", "v1.0.1-alpha",
	} {
		next := strings.TrimSpace(output(t, "./version.sh", version))
		output(t, "dpkg", "--compare-versions", previous, "lt", next)
		previous = next
	}
}

// checkPackage checks that a package contains all the expected files, and no files that belong to the operator.
func checkPackage(t *testing.T, deb, name, arch string) {
	t.Helper()
	mustHave(t, output(t, "dpkg-deb", "--field", deb), "Package: "+name+"\n", "Version: 0.1.0\n",
		"Architecture: "+arch+"\n")
	own := map[string][]string{
		"baton": {
			"lib/sysusers.d/baton.conf", "lib/tmpfiles.d/baton.conf",
			"share/man/man1/baton.1.gz", "share/man/man1/baton-member-add.1.gz",
			"share/bash-completion/completions/baton", "share/zsh/vendor-completions/_baton",
			"share/fish/vendor_completions.d/baton.fish", "share/doc/baton/operating/troubleshooting.md",
			"share/doc/baton/bridge/INCIDENTS.md",
			"share/man/man5/baton-config.5.gz", "share/baton/monitoring/alerts.yml",
			"share/baton/monitoring/grafana.json", "share/baton/ansible/site.yml",
		},
		"baton-validator": {
			"share/baton-validator/monitoring/validator-alerts.yml",
			"share/baton-validator/monitoring/validator-grafana.json", "share/doc/baton-validator/INCIDENTS.md",
		},
	}
	list := output(t, "env", "TZ=UTC", "dpkg-deb", "--contents", deb)
	mustHave(t, list, "-rwxr-xr-x root/root")
	for _, file := range append(own[name], "bin/"+name, "lib/systemd/system/"+name+".service",
		"share/doc/"+name+"/copyright") {
		mustHave(t, list, "./usr/"+file+"\n")
	}
	for line := range strings.Lines(list) {
		if secret := strings.HasSuffix(line, "/keys/\n") || strings.HasSuffix(line, "/etc/baton-validator/\n"); line[0] == 'd' &&
			secret != strings.HasPrefix(line, "drwx------") {
			t.Errorf("wrong permissions: %s", line)
		}
		if strings.Contains(line, " ./var") || strings.Contains(line, " ./etc") && line[0] != 'd' {
			t.Errorf("the package owns %s", line)
		}
		mustHave(t, line, "root/root", "2023-11-14")
	}
}

// An application's package differs from baton's only in its binary, its name and a link. In particular, the guides, the
// playbooks and the alerts must agree on all names.
func TestPackageOfAnotherProgram(t *testing.T) {
	requireTools(t, "dpkg-deb")
	dir := t.TempDir()
	output(t, "dpkg-deb", "--raw-extract",
		build(t, "v1.0.0", "MAIN=../../cmd/example", "MAINTAINER=Ann & Bob <ann@example.com>"), dir)
	linkTarget := regexp.MustCompile(`\]\([^)]*\)`) // the package changes links to files that it does not contain
	for file, source := range map[string]string{
		"usr/lib/systemd/system/baton.service":                  "../systemd/baton.service",
		"usr/lib/systemd/system/baton-backup.service":           "../systemd/baton-backup.service",
		"usr/lib/systemd/system/baton-backup.timer":             "../systemd/baton-backup.timer",
		"usr/lib/systemd/system/baton-sync.service":             "../systemd/baton-sync.service",
		"usr/lib/systemd/system/baton-sync.timer":               "../systemd/baton-sync.timer",
		"usr/lib/sysusers.d/baton.conf":                         "../systemd/baton.sysusers",
		"usr/lib/tmpfiles.d/baton.conf":                         "../systemd/baton.tmpfiles",
		"usr/share/doc/baton/reference/config.md":               "../../node/docs/reference/config.md",
		"usr/share/doc/baton/operating/deploy.md":               "../../node/docs/operating/deploy.md",
		"usr/share/baton/monitoring/alerts.yml":                 "../monitoring/alerts.yml",
		"usr/share/baton/ansible/site.yml":                      "../ansible/site.yml",
		"usr/share/baton/ansible/roles/baton/defaults/main.yml": "../ansible/roles/baton/defaults/main.yml",
		"DEBIAN/postinst":                                       "postinst",
		"DEBIAN/prerm":                                          "prerm",
		"DEBIAN/postrm":                                         "postrm",
	} {
		got := linkTarget.ReplaceAll(read(t, filepath.Join(dir, file)), nil)
		if !bytes.Equal(got, linkTarget.ReplaceAll(read(t, source), nil)) {
			t.Errorf("%s differs from %s", file, source)
		}
	}
	if target, err := os.Readlink(filepath.Join(dir, "usr/bin/shop")); target != "baton" {
		t.Errorf("shop links to %q: %v", target, err)
	}
	if got := output(t, filepath.Join(dir, "usr/bin/baton"), "version"); !strings.HasPrefix(got, "shop v1.0.0 ") {
		t.Errorf("version: %s", got)
	}
	mustHave(t, string(read(t, filepath.Join(dir, "DEBIAN/control"))), "Package: shop\n", "Maintainer: Ann & Bob <",
		"Provides: baton-node\n", "Conflicts: baton-node\n")
	for _, file := range []string{"man/man1/shop-tx-offer.1.gz", "man/man1/baton.1.gz"} {
		read(t, filepath.Join(dir, "usr/share", file))
	}
	for _, name := range []string{"baton", "shop"} {
		share := filepath.Join(dir, "usr/share")
		output(t, "bash", "-c", `. "$0/bash-completion/completions/$1" && complete -p "$1"`, share, name)
		mustHave(t, string(read(t, share+"/zsh/vendor-completions/_"+name)), "#compdef "+name+"\n")
		mustHave(t, string(read(t, share+"/fish/vendor_completions.d/"+name+".fish")), "complete -c "+name+" ")
	}
	mustHave(t, output(t, "gzip", "-dc", filepath.Join(dir, "usr/share/man/man5/baton-config.5.gz")),
		".TH baton-config 5", "limits.min_free_bytes", "BATON_API_LISTEN")
}
