//go:build linux

package testnet

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// program builds a binary once for all tests that need it, and returns its path.
type program func() (string, error)

// programs is the temporary directory that holds the built binaries.
var programs string

func TestMain(m *testing.M) {
	// The tests spend most of their time waiting, so run many in parallel. A -parallel flag on the command line is
	// parsed later and overrides this default.
	err := flag.Set("test.parallel", "6")
	if err == nil {
		programs, err = os.MkdirTemp("", "testnet")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	if err := os.RemoveAll(programs); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func build(t *testing.T, p program) string {
	t.Helper()
	path, err := p()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

var (
	// cometbft builds an unmodified CometBFT node.
	cometbft program = sync.OnceValues(func() (string, error) {
		if path := os.Getenv("COMETBFT"); path != "" {
			return path, nil
		}
		version := os.Getenv("COMETBFT_VERSION")
		if version == "" {
			version = "v0.40.1"
		}
		_, err := try(programs, []string{"GOBIN=" + programs, "GOFLAGS="}, "go", "install",
			"github.com/cometbft/cometbft/cmd/cometbft@"+version)
		return filepath.Join(programs, "cometbft"), err
	})
	signer       program = sync.OnceValues(func() (string, error) { return buildSigner("baton-validator") })
	faultySigner program = sync.OnceValues(func() (string, error) {
		dir := filepath.Join(programs, "mutants")
		if _, err := try("../../..", nil, "go", "run", "./node/test/mutants", dir); err != nil {
			return "", err
		}
		return buildSigner("faulty", "-overlay", filepath.Join(dir, "overlay.json"))
	})
)

func buildSigner(name string, flags ...string) (string, error) {
	path := filepath.Join(programs, name)
	_, err := try("..", nil, append(append([]string{"go", "build", "-buildvcs=false", "-o", path}, flags...), ".")...)
	return path, err
}

// fromSources builds ./cmd/<name> of a module and returns the binary's path, unless the given environment variable
// points to a prebuilt binary. It builds in a copy of the module, because replace directives apply only to the main
// module. newer lists dependencies to upgrade first, as module@version.
func fromSources(name, variable, module string, newer ...string) (string, error) {
	if path := os.Getenv(variable); path != "" {
		return path, nil
	}
	out, err := try(programs, nil, "go", "mod", "download", "-json", module)
	if err != nil {
		return "", err
	}
	var found struct{ Dir string }
	if err := json.Unmarshal([]byte(out), &found); err != nil {
		return "", err
	}
	sources, path, env := filepath.Join(programs, name+"-sources"), filepath.Join(programs, name),
		[]string{"GOFLAGS=", "GOWORK=off"}
	if err := os.CopyFS(sources, os.DirFS(found.Dir)); err != nil {
		return "", err
	}
	for _, m := range newer {
		if _, err := try(sources, env, "go", "get", m); err != nil {
			return "", err
		}
	}
	_, err = try(sources, env, "go", "build", "-buildvcs=false", "-o", path, "./cmd/"+name)
	return path, err
}
