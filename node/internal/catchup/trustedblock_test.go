package catchup

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
)

func TestCheckExecuted(t *testing.T) {
	const installed = 5
	blocks, s := storetest.Chain(installed+1), storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks[:1])
	storetest.Install(t, s, blocks[installed])
	for _, tt := range []struct {
		pin  fastsync.TrustedBlock
		want error
	}{
		{fastsync.TrustedBlock{}, ErrNotExecuted},
		{fastsync.TrustedBlock{Height: installed + 1, Hash: blocks[installed+1].Hash()}, ErrNotExecuted},
		{fastsync.TrustedBlock{Height: installed, Hash: block.Hash{1}}, fastsync.ErrUntrusted},
		{fastsync.TrustedBlock{Height: installed, Hash: blocks[installed].Hash()}, nil},
	} {
		if err := CheckExecuted(s, tt.pin, installed); !errors.Is(err, tt.want) {
			t.Errorf("pin %v: got %v, want %v", tt.pin, err, tt.want)
		}
	}
}
