package bridge

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge"
)

// A vote accepts all earlier resolutions, so the voter has to know their number. The voter's own audit has to find what
// the plan undoes.
func TestResolveCountsEarlierOnes(t *testing.T) {
	file := plan{[]plannedVote{{Resolutions: 1, Events: 9, Keep: 5}}}
	for _, test := range []struct {
		chain, earlier uint64
		found          *bridge.Divergence
		want           string
	}{
		{1, 1, &bridge.Divergence{Common: 5}, "<nil>"},
		{1, 0, &bridge.Divergence{Common: 5}, "the chain has executed 1 resolutions"},
		{2, 2, nil, "has no resolution 3"},
		{1, 1, nil, "undoes event 6"},
		{1, 1, &bridge.Divergence{Common: 6}, "undoes event 6"},
		{1, 1, &bridge.Divergence{Common: 4}, "keeps event 5"},
	} {
		_, err := file.next(&api.Bridge{Resolutions: test.chain}, &bridge.Audit{Divergence: test.found}, test.earlier)
		clitest.MustHave(t, fmt.Sprint(err), test.want)
	}
}

func TestBridgeStatus(t *testing.T) {
	all := api.Bridges{Height: 9, Version: 2, Bridges: []api.Bridge{{
		Name: "eth", Contract: "0x01", ChainID: 7, Version: 2, Events: 4, Open: 1,
		Assets: []api.BridgeAsset{{Asset: "ETH", Supply: "980", Open: "20"}},
	}}}
	url := clitest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { clitest.Reply(t, w, http.StatusOK, all) })
	want :=
		"eth: contract 0x01 on chain 7, 4 events executed, 1 withdrawals open\n  ETH: 980 in accounts, 20 in open " +
			"withdrawals\n"
	if got := good(t, "bridge", "status", "--api", url); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	all.Bridges[0].Version = 1 // after a rotation
	clitest.MustHave(t, good(t, "bridge", "status", "--api", url),
		"the chain has version 2 of the keys, the contract had version 1 at its last executed event\n")
	all.Bridges[0].Version = 3 // after a signed call without the chain
	clitest.MustHave(t, good(t, "bridge", "status", "--api", url), "version 2 of the keys, the contract had version 3")
	all.Bridges = nil
	clitest.MustHave(t, good(t, "bridge", "status", "--api", url), "the chain has no bridges\n")
}

func TestParseAssets(t *testing.T) {
	for _, x := range []struct {
		asset, withdraw string
		want            string // part of the error, "" if there is none
	}{
		{"ETH=native", "ETH", ""},
		{"TOK=0x00000000000000000000000000000000000000aa", "TOK", ""},
		{"ETH", "ETH", "want NAME=native or NAME=0xADDRESS"},
		{"ETH=native", "TOK", "--min-withdraw has no amount for ETH"},
	} {
		got, err := parseAssets([]string{x.asset}, map[string]string{x.withdraw: "20"},
			map[string]string{x.withdraw: "3"})
		switch {
		case x.want != "":
			if err == nil || !strings.Contains(err.Error(), x.want) {
				t.Errorf("%s: %v, want %q", x.asset, err, x.want)
			}
		case err != nil || len(got) != 1 || got[0].MinWithdraw != chain.NewAmount(20) ||
			got[0].Fee != chain.NewAmount(3) || got[0].Token.IsZero() != (x.withdraw == "ETH"):
			t.Errorf("%s: %+v, %v", x.asset, got, err)
		}
	}
}
