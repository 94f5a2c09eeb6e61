package statesync

import (
	"errors"
	"net/http/httptest"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
)

func TestEventsBelow(t *testing.T) {
	w := newWorld(t, 1)
	for range 3 {
		w.add(accounts(1, 1, 1))
	}
	want := &block.Events{Height: 2, List: []block.Event{{Type: "sold", Fields: []byte(`{"n":1}`)}}}
	storetest.Write(t, w.nodes[0].store, blockstore.Batch{Results: []block.Result{{Height: want.Height, Events: want}}})
	web := httptest.NewServer(w.server(0))
	defer web.Close()
	c := NewClient(ClientConfig{ChainID: testChain, Signers: fixedSigners(signers), Peers: Sources([]string{web.URL})})
	if got, err := c.EventsBelow(t.Context(), web.URL, 4); err != nil || got.Height != 2 || got.Hash() != want.Hash() {
		t.Errorf("below 4: %+v %v", got, err)
	}
	if got, err := c.EventsBelow(t.Context(), web.URL, 2); !errors.Is(err, ErrNoPeer) {
		t.Errorf("below 2: %+v %v", got, err)
	}
}
