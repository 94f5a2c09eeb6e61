package node

import (
	"go/build"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// TestImportsRunDownwards verifies that each of a node's components imports only packages from lower layers. Every
// component must appear in the table, so that none escapes the check.
func TestImportsRunDownwards(t *testing.T) {
	// The highest layer comes first. Paths are relative to this directory.
	layers := [][]string{
		{".", "internal/modules/index", "internal/modules/bridge", "internal/backup", "internal/admin/admintest"},
		{"internal/replica"},
		{"internal/base", "internal/recovery", "internal/timeline"},
		{"internal/server"},
		{"client", "internal/admin", "internal/schema", "internal/server/statuspage"},
		{"internal/submit", "internal/reads", "internal/catchup", "internal/cluster"},
		{"internal/lookup"},
		{"internal/catchup/repair", "client/keyfile", "internal/offchain"},
		{"internal/execution", "internal/archive", "internal/provision"},
		{"internal/health", "internal/transport/peerapi", "internal/catchup/fastsync"},
		{"internal/execution/mempool", "internal/transport/peer", "internal/transport/httpserver", "internal/consensus"},
		{"internal/statemachine", "internal/consensus/keyring", "internal/consensus/trace"},
		{"chain"},
		{"internal/statemachine/appdef", "internal/statemachine/jsonscan"},
		{"internal/consensus/replication", "internal/transport/fairshare", "internal/pubsub", "internal/codec"},
		{"internal/adminapi", "internal/apierror"},
		{"api", "internal/gctune", "internal/hedge", "internal/progress"},
	}
	depth := map[string]int{}
	for i, layer := range layers {
		for _, name := range layer {
			depth[strings.TrimSuffix("node/"+name, "/.")] = i
		}
	}
	notComponent := regexp.MustCompile(`/internal/(cli|e2e|launch|modules|sim|storetest)\b`)
	for path := range strings.FieldsSeq(goTool(t, "list", "./internal/...")) {
		if _, ok := depth[strings.TrimPrefix(path, "github.com/baton-ha/baton/")]; !ok && !notComponent.MatchString(path) {
			t.Errorf("%s is missing from the table of layers", path)
		}
	}
	for name, local := range depth {
		p, err := build.ImportDir("../"+name, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range p.Imports {
			if other, ok := depth[strings.TrimPrefix(path, "github.com/baton-ha/baton/")]; ok && other <= local {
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
	exempt := regexp.MustCompile(`/node/(cli$|(internal/)?modules|internal/(sim|launch|e2e)|apptest)\b`)
	for line := range strings.Lines(goTool(t, "list", "-f", `{{.ImportPath}} {{.Deps}}`, "./...", "../config")) {
		pkg, deps, _ := strings.Cut(line, " ")
		if !exempt.MatchString(pkg) && strings.Contains(deps, "/modules/") {
			t.Errorf("%s imports a module", pkg)
		}
	}
}
