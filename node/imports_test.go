package node

import (
	"go/build"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// TestImportsRunDownwards verifies that each package in the layer diagram of ARCHITECTURE.md imports only packages from
// lower layers. Every component of a node must appear in the diagram, so that none escapes the check.
func TestImportsRunDownwards(t *testing.T) {
	text, err := os.ReadFile("docs/ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	depth := map[string]int{}
	for i, layer := range regexp.MustCompile(`(?m)^    \| (.+)$`).FindAllStringSubmatch(string(text), -1) {
		for name := range strings.FieldsSeq(layer[1]) {
			depth[strings.TrimSuffix("node/"+name, "/node")] = i
		}
	}
	if depth["node/internal/consensus/replication"] == 0 {
		t.Fatal("ARCHITECTURE.md has no layers")
	}
	notComponent := regexp.MustCompile(`/internal/(cli|e2e|launch|modules|sim|storetest)\b`)
	for path := range strings.FieldsSeq(goTool(t, "list", "./internal/...")) {
		if _, ok := depth[strings.TrimPrefix(path, "github.com/baton-ha/baton/")]; !ok && !notComponent.MatchString(path) {
			t.Errorf("%s is in no layer of ARCHITECTURE.md", path)
		}
	}
	for name, own := range depth {
		p, err := build.ImportDir("../"+name, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range p.Imports {
			if other, ok := depth[strings.TrimPrefix(path, "github.com/baton-ha/baton/")]; ok && other <= own {
				t.Errorf("%s imports %s, which is not below it", name, path)
			}
		}
	}
}

func goTool(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("go %v: %v: %s", args, err, out)
	}
	return string(out)
}

// TestNodeImportsNoModule verifies that no package under node depends on an optional module, except the modules
// themselves, cli and the test support.
func TestNodeImportsNoModule(t *testing.T) {
	exempt := regexp.MustCompile(`/node/(cli$|(internal/)?modules|internal/(sim|launch)|apptest)\b`)
	for line := range strings.Lines(goTool(t, "list", "-f", `{{.ImportPath}} {{.Deps}}`, "./...", "../config")) {
		pkg, deps, _ := strings.Cut(line, " ")
		if !exempt.MatchString(pkg) && strings.Contains(deps, "/modules/") {
			t.Errorf("%s imports a module", pkg)
		}
	}
}
