package rootcmd

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clientcmd"
	"github.com/baton-ha/baton/node/cli/clitest"
)

func TestDevSuggestsAValidMessage(t *testing.T) {
	type order struct {
		Key    string          `json:"key"`
		Count  uint8           `json:"count"`
		Seller chain.PublicKey `json:"seller"`
		Price  chain.Amount    `json:"max_price"`
		Note   string          `json:"note,omitempty"`
	}
	app := chain.App{Name: "orders", Version: "1"}
	app.Handlers = chain.Handlers{chain.On("send", func(*chain.Context, order) error { return nil })}
	p := New("baton", nil, app)
	got := clientcmd.SampleTx(p.Program, newRootCmd(p.Program), "1", "alice", "bob")
	if want := "message-send --key alice --message-key test --count 1 --seller bob --max-price 1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	clitest.MustContain(t, clitest.MustFail(t, p, strings.Fields("tx "+got+" --api http://127.0.0.1:1")...), "--seller")
}
