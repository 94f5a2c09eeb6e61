package settings

import (
	"strings"
	"testing"
)

func TestPeersAreDistinct(t *testing.T) {
	for name, change := range map[string]func(peers []Peer){
		"valid":             func([]Peer) {},
		"same id":           func(peers []Peer) { peers[1].ID = peers[0].ID },
		"same key":          func(peers []Peer) { peers[1].PublicKey = strings.ToUpper(peers[0].PublicKey) },
		"without this node": func(peers []Peer) { peers[0].ID = "c" },
	} {
		peers := []Peer{{"a", "a:7000", strings.Repeat("a", 64)}, {"b", "b:7000", strings.Repeat("b", 64)}}
		change(peers)
		var p Problems
		CheckPeers(&p, "a", peers)
		if (len(p) == 0) != (name == "valid") {
			t.Errorf("%s: %v", name, p)
		}
	}
}
