package setup

import (
	"strings"
	"testing"
	"time"
)

func TestBridgeConfig(t *testing.T) {
	const good = `{"id":"r1","roles":["approver"],"upstream":["http://10.0.0.1:7002"],"sync":{"mode":"block",` +
		`"sources":["http://10.0.0.1:7003"]},` +
		`"keys":{"approver":"keys/a.json"},"bridges":[{"name":"eth",` +
		`"rpc":["https://user:secret@rpc.example/v1?key=secret"]}]}`
	c, err := baton.Parse([]byte(good), "/etc/baton")
	if err != nil || !c.IsReplica() || c.Bridges[0].Finality != "finalized" || c.Bridges[0].Poll.Std() != 2*time.Second {
		t.Fatalf("%+v %v", c, err)
	}
	for _, test := range []struct{ old, new, want string }{
		{`"mode":"block"`, `"mode":"state"`, "sync.mode is"},
		{`"mode":"block"`, `"mode":"from:9"`, "sync.mode is"},
		{
			`"mode":"block"`, `"mode":"from:9","pin":{"height":8,"hash":"` + strings.Repeat("ab", 32) + `"}`,
			"sync.mode is",
		},
		{`"approver":"keys/a.json"`, ``, "keys.approver is"},
		{`{"name":"eth","rpc":["https://user:secret@rpc.example/v1?key=secret"]}`, ``, "bridges is"},
		{`"name":"eth"`, `"name":"eth","finality":"soon"`, "bridges[0].finality is"},
		{`"name":"eth"`, `"name":"eth","finality":"0"`, "bridges[0].finality is"},
		{`"name":"eth"`, `"name":"eth","poll":"1ms"`, "bridges[0].poll is"},
		{`"name":"eth"`, `"name":"eth","rank":-1`, "bridges[0].rank is"},
		{`"rpc":[`, `"rpc":["https://backup.example",`, "one URL for a listener or an approver"},
		{`user:secret@`, `user:12/secret@`, "percent-encoded"},
		{`"name":"eth"`, `"name":"eth","finality":"+5"`, "bridges[0].finality is"},
		{`:7003"`, `:7003/secret@host"`, "sync.sources[0] is"},
		{`https://user`, `ftp://user`, "bridges[0].rpc[0] is"},
		{`"roles":["approver"]`, `"roles":["approver","listener"]`, "keys.listener is"},
	} {
		_, err := baton.Parse([]byte(strings.Replace(good, test.old, test.new, 1)), "/etc/baton")
		if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s instead of %s: %v, want %q", test.new, test.old, err, test.want)
		}
	}
	pinned := strings.Replace(good, `"mode":"block"`,
		`"mode":"from:9","pin":{"height":9,"hash":"`+strings.Repeat("ab", 32)+`"}`, 1)
	if _, err := baton.Parse([]byte(pinned), "/etc/baton"); err != nil {
		t.Errorf("a trusted state: %v", err)
	}
}
