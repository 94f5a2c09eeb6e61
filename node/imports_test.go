package node

import (
	"go/build"
	"os"
	"regexp"
	"strings"
	"testing"
)

// Each package in the layers of ARCHITECTURE.md imports only those of lower layers.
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
	if depth["node/consensus/replication"] == 0 {
		t.Fatal("ARCHITECTURE.md has no layers")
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
