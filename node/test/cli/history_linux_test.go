package cli

import (
	"strings"
	"testing"
)

func TestHistoryShowsNewKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	s.start()
	awaitOutput(t, s.on(0, "key rotate-processor"), "exit 0")
	request := s.dir + "/request.json"
	awaitOutput(t, s.on(0, "key rotate-processor --request "+request), "exit 0")
	mustSucceed(t, "key", "grant", "--key", s.dir+"/roots/root1.json", request)
	awaitOutput(t, s.on(0, "key rotate-processor --grant "+request), "exit 0")
	s.pay()
	s.replaceKey(0, 2, "")
	nodeKey := strings.TrimSpace(mustSucceed(t, "key", "show", "--key", s.file(2, "keys/node.json")))
	awaitOutput(t, s.on(1, "history"), "signs from block 1 on, granted by the previous key", "granted by the root key",
		"node3 changes its node key to "+nodeKey)
	// An event appears only once although all three nodes recorded it, and the payment is not reported as a rotation.
	if text := mustSucceed(t, s.on(1, "history")...); strings.Count(text, "granted by the root key") != 1 {
		t.Errorf("history prints\n%s", text)
	}
}
