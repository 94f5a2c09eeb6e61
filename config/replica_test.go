package config

import (
	"strings"
	"testing"
)

func TestReplicaConfig(t *testing.T) {
	const good = `{"id":"r1","roles":["api"],"upstream":["http://10.0.0.1:7002"],` +
		`"sync":{"sources":["http://10.0.0.1:7003"]}}`
	c, err := baton.Parse([]byte(good), "/etc/baton")
	if err != nil || !c.IsReplica() {
		t.Fatalf("%+v %v", c, err)
	}
	for _, test := range []struct{ old, new, want string }{
		{`["http://10.0.0.1:7002"]`, `[]`, "upstream is"},
		{`http://10.0.0.1:7002`, `10.0.0.1:7002`, "upstream[0] is"},
		{`["http://10.0.0.1:7003"]`, `[]`, "sync.sources is"},
		{`"sources"`, `"listen":"127.0.0.1:7002","sources"`, "sync.listen is"},
		{`["api"]`, `["api","processor"]`, "roles is"},
		{`["api"]`, `["archivist"]`, "roles[0] is"},
	} {
		_, err := baton.Parse([]byte(strings.Replace(good, test.old, test.new, 1)), "/etc/baton")
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s instead of %s: %v, want %q", test.new, test.old, err, test.want)
		}
	}
	_, err = baton.Parse(edited(t, validJSON(t), "upstream", []string{"http://10.0.0.1:7002"}), "/etc/baton")
	if err == nil || !strings.Contains(err.Error(), "upstream is") {
		t.Errorf("a processor with upstream: %v", err)
	}
}
