package server_test

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/server"
)

func TestBridges(t *testing.T) {
	b := newBackend(0)
	b.bridges = api.Bridges{Height: 4, Bridges: []api.Bridge{{Name: "eth", Events: 7}}}
	for id := range uint64(5) {
		b.withdrawals = append(b.withdrawals,
			api.Withdrawal{ID: id + 1, State: api.WithdrawalApproved, Tx: &block.Hash{byte(id)}})
	}
	b.withdrawals[1].Order = &api.Order{To: "0x01", Data: []byte{0xab}}
	url := serve(t, b, nil)
	for path, want := range map[string]string{
		"/v1/bridges": `{"height":4,"bridges":[{"name":"eth","chain_id":0,"contract":"",` +
			`"version":0,"keys_version":0,"events":7,` +
			`"history":"` + (block.Hash{}).String() +
			`","at":0,"pay_gas":0,"open":0,"assets":null,"listeners":null,"approvers":null}]}`,
		"/v1/bridges/eth/withdrawals/2": `{"id":2,"payout":"` + (block.Hash{}).String() +
			`","state":"approved","tx":"01` + (block.Hash{}).String()[2:] +
			`","approvals":0,"order":{"to":"0x01","data":"0xab"}}`,
	} {
		if a := do(t, http.MethodGet, url+path, ""); a.status != http.StatusOK || a.body != want+"\n" {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
	for query, want := range map[string]int{
		"": 5, "?after=2": 3, "?after=2&limit=2": 2,
		"?tx=" + (block.Hash{3}).String(): 1,
	} {
		a := do(t, http.MethodGet, url+"/v1/bridges/eth/withdrawals"+query, "")
		var got api.Withdrawals
		if err := json.Unmarshal([]byte(a.body), &got); err != nil || a.status != http.StatusOK ||
			len(got.Withdrawals) != want {
			t.Errorf("%q: %d %s %v", query, a.status, a.body, err)
		}
	}
	for path, want := range map[string]int{
		"/v1/bridges/eth/withdrawals/9": 404, "/v1/bridges/eth/withdrawals/x": 400, "/v1/bridges/sol/withdrawals": 404,
		"/v1/bridges/eth/withdrawals?after=x": 400, "/v1/bridges/eth/withdrawals?limit=0": 400,
		"/v1/bridges/eth/withdrawals?tx=1": 400,
		"/v1/bridges?consistency=old":      400,
	} {
		if a := do(t, http.MethodGet, url+path, ""); a.status != want {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
}

// TestWithoutTheBridgeModule verifies that a node without the bridge module returns an empty list of bridges only if
// the chain has no modules. Clients take an empty list as proof that no wallet can own an account.
func TestWithoutTheBridgeModule(t *testing.T) {
	for hasModules, want := range map[bool]int{false: http.StatusOK, true: http.StatusServiceUnavailable} {
		url := serve(t, newBackend(0), func(c *server.Config) { c.HasModules = hasModules })
		if got := do(t, http.MethodGet, url+"/v1/bridges", ""); got.status != want {
			t.Errorf("modules %v: %+v", hasModules, got)
		}
		if got := do(t, http.MethodGet, url+"/v1/bridges/eth/withdrawals", ""); got.status != http.StatusNotFound {
			t.Errorf("modules %v: %+v", hasModules, got)
		}
	}
}
