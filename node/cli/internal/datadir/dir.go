package datadir

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

// Dir is a data directory, together with the genesis of its chain and the binary that reads it.
type Dir struct {
	Binary  *operator.Binary
	Path    string
	Genesis *chain.Genesis
}

// openOffline opens the directory for reading. It returns [blockstore.ErrInUse] if a running node is using it.
func (d Dir) openOffline(ctx context.Context) (*blockstore.Reader, error) {
	if err := admin.CheckStopped(ctx, d.Path); err != nil {
		return nil, err
	}
	return blockstore.OpenReader(nil, d.Path)
}

// checkGenesis returns an error unless block 0 in r matches the genesis file.
func (d Dir) checkGenesis(r *blockstore.Reader) error {
	if r.Empty() {
		return errors.New("the data directory contains no chain")
	}
	stored, err := r.Block(0)
	if err != nil {
		return err
	}
	have := stored.Hash()
	want, err := d.Binary.GenesisHash(d.Genesis, r)
	if err == nil && have != want {
		err = fmt.Errorf("the data directory belongs to another chain: the stored genesis hash is %s, but the "+
			"genesis file has the hash %s", have, want)
	}
	return err
}

// Signers returns the processor keys recorded in r. It ignores read errors: if corruption hides a key, the blocks
// signed with that key fail verification later.
func (d Dir) Signers(r *blockstore.Reader) block.Signers {
	signers, _ := archive.StoredSigners(r, d.Genesis.Signers(), r.Committed().Height)
	return signers
}

// Tail describes the end of a node's chain. The blocks above Final, up to and including Durable, are on the node's
// disk but not known to be final. Exports leave them out, even though a client may have received a receipt for them.
type Tail struct {
	Final, Durable block.Height
	// Unusable, if not nil, explains why the latest blocks may be missing from the directory.
	Unusable error
}

// TailOf returns the tail of a running node. It returns the zero Tail if the node has a leader, because its durable
// blocks are then about to become final.
func TailOf(s *api.Status) Tail {
	if s.Leader != "" {
		return Tail{}
	}
	return Tail{Final: s.Height, Durable: s.DurableHeight}
}

// Tail returns the directory's tail. It works whether or not the node is running.
func (d Dir) Tail(ctx context.Context) (Tail, error) {
	r, err := d.openOffline(ctx)
	if errors.Is(err, blockstore.ErrInUse) {
		s, err := admin.Status(ctx, d.Path)
		if errors.Is(err, admin.ErrNoNode) {
			return Tail{}, fmt.Errorf("%s is in use by a node that is still starting: stop the node first", d.Path)
		}
		return TailOf(&s), err
	}
	if err != nil {
		return Tail{}, err
	}
	_, durable, _ := r.Position()
	tail := Tail{Final: r.SignedHeight(), Durable: durable, Unusable: r.OpenError()}
	return tail, r.Close()
}
