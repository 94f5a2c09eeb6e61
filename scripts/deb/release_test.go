package deb

import (
	"debug/buildinfo"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// shell runs a script in a directory, and returns its output.
func shell(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	return output(t, "bash", append([]string{"-euo", "pipefail", "-c", `cd "$0"; ` + script, dir}, args...)...)
}

// sources returns a copy of the working tree without the files that git ignores.
func sources(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	shell(t, "../..", `git -c 'safe.directory=*' ls-files -z --cached --others --exclude-standard |
		tar --null --ignore-failed-read -T - -cf - | tar --no-same-owner -C "$1" -xf -`, dir)
	return dir
}

// A release must be complete and reproducible: two builds of the same commit produce identical bytes.
func TestRelease(t *testing.T) {
	requireTools(t, "dpkg-deb", "git", "make")
	for _, name := range []string{"VERSION", "SOURCE_DATE_EPOCH", "MAKEFLAGS"} {
		t.Setenv(name, "")
		if err := os.Unsetenv(name); err != nil {
			t.Fatal(err)
		}
	}
	first, second := sources(t), filepath.Join(t.TempDir(), "other place")
	shell(t, first, `export GIT_CONFIG_GLOBAL=/dev/null GIT_COMMITTER_DATE='1700000000 +0000'
		git init -q; git add .; git -c user.name=Ann -c user.email=ann@example.com commit -qm release; git tag v0.1.0
		umask 022; TZ=UTC make release DIST=dist`)
	shell(t, first, `umask 077; git clone -q . "$1"; cd "$1"; git ls-files -z | xargs -0 touch -d 2001-02-03
		TZ=FAR-14 LC_ALL=C.UTF-8 GOARM64=v9.0 GOFLAGS=-tags=other make release DIST=dist`, second)
	dist := filepath.Join(first, "dist")
	output(t, "diff", "--brief", dist, filepath.Join(second, "dist"))

	checked := shell(t, dist, "LC_ALL=C sha256sum --check --strict SHA256SUMS")
	for _, name := range []string{"baton", "baton-validator"} {
		for _, arch := range []string{"amd64", "arm64"} {
			t.Run(name+"/"+arch, func(t *testing.T) {
				deb, base := name+"_0.1.0_"+arch+".deb", name+"_0.1.0_linux_"+arch
				mustHave(t, checked, deb+": OK", base+".tar.gz: OK", base+".licenses.txt: OK")
				checkPackage(t, filepath.Join(dist, deb), name, arch)

				// The tarball contains the same files as the package, and both include the list of licences.
				dir := t.TempDir()
				shell(t, dist, `dpkg-deb --extract "$2" "$1"; tar -C "$1" -xzf "$3.tar.gz"; diff -r "$1/usr" "$1/$3"
					cmp "$3.licenses.txt" "$1"/usr/share/doc/*/licenses.txt`, dir, deb, base)
				info := checkProgram(t, filepath.Join(dir, base, "bin", name), arch)
				checkLicenses(t, string(read(t, filepath.Join(dist, base+".licenses.txt"))), info)
			})
		}
	}
}

// checkProgram checks that a binary is statically linked and built for arch. It also runs the binary if this machine
// can.
func checkProgram(t *testing.T, program, arch string) *debug.BuildInfo {
	t.Helper()
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	mustHave(t, info.String(), "GOOS=linux\n", "GOARCH="+arch+"\n", "CGO_ENABLED=0\n")
	if arch == runtime.GOARCH {
		arg := map[string]string{"baton": "version", "baton-validator": "--version"}[filepath.Base(program)]
		if got := output(t, program, arg); !slices.Contains(strings.Fields(got), "v0.1.0") {
			t.Errorf("version: %s", got)
		}
	}
	return info
}

// checkLicenses compares the list of licences with the modules in the binary's build info.
func checkLicenses(t *testing.T, text string, info *debug.BuildInfo) {
	t.Helper()
	// Read a licence before you add it here. Go includes the OpenSSL licence for BoringCrypto, which these builds do
	// not use.
	accepted := strings.Fields("Apache-2.0 BSD-2-Clause BSD-3-Clause GooglePatentsFile ISC MIT MPL-2.0 OpenSSL")
	for _, m := range append(info.Deps, &debug.Module{Path: "std", Version: info.GoVersion}) {
		if m.Path == baton {
			continue
		}
		path := regexp.QuoteMeta(m.Path)
		row := regexp.MustCompile(`\n` + path + ` +` + regexp.QuoteMeta(m.Version) + ` +(.+)`).FindStringSubmatch(text)
		if row == nil || !strings.Contains(text, "\n======== "+m.Path+"/") {
			t.Errorf("%s %s lacks its row or its text", m.Path, m.Version)
			continue
		}
		for name := range strings.FieldsSeq(row[1]) {
			if !slices.Contains(accepted, name) {
				t.Errorf("%s has the licence %s", m.Path, name)
			}
		}
	}
	// Spot-check a licence, a notice, and a licence that covers only one package within a module.
	const sample = "github.com/prometheus/client_golang"
	dir := strings.TrimSpace(output(t, "go", "-C", "../../cmd/"+filepath.Base(info.Path), "list", "-m", "-f",
		"{{.Dir}}", sample))
	for _, file := range []string{"/LICENSE", "/NOTICE", "/internal/github.com/golang/gddo/LICENSE"} {
		if !strings.Contains(text, sample+file+"\n\n"+string(read(t, dir+file))) {
			t.Errorf("the text of %s is missing", sample+file)
		}
	}
}
