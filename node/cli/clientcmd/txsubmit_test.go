package clientcmd

import (
	"testing"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

func TestEventCannotForgeALine(t *testing.T) {
	var receipt api.Receipt
	clitest.ReadJSON(t, `{"events":[{"type":"a\nfinal:","fields":{`+"\n"+`}}]}`, &receipt)
	if got, want := formatEvents(receipt.Events), "event    a?final: {}\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
