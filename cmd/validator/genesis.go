package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// readGenesis returns the chain ID, initial height and genesis time from a CometBFT or Cosmos SDK genesis file.
func readGenesis(path string) (string, *signstate.Genesis, error) {
	data, err := textfile.Read(path)
	if err != nil {
		return "", nil, err
	}
	var file struct {
		ID     string      `json:"chain_id"`
		Height json.Number `json:"initial_height"`
		Time   time.Time   `json:"genesis_time"`
	}
	err = json.Unmarshal(data, &file)
	height, badHeight := cmp.Or(file.Height, "1").Int64()
	g := &signstate.Genesis{Height: max(height, 1), Time: file.Time.UnixNano()}
	if err != nil || badHeight != nil || height < 0 || file.ID == "" || !file.Time.Equal(time.Unix(0, g.Time)) {
		return "", nil, fmt.Errorf("%s is not a valid genesis file with a chain_id and a genesis_time", path)
	}
	return file.ID, g, nil
}

// hasStarted reports whether the chain with genesis g has started, meaning that some node has a block of that chain or
// a vote by the validator. A node that reports a different chain ID is assumed to be waiting for its upgrade, and is
// not queried again. hasStarted returns errNoRPC if no node responds.
func (r *chainReader) hasStarted(ctx context.Context, g *signstate.Genesis) (bool, error) {
	var started, responded bool
	var requested []rpcClient
	for _, at := range r.nodes {
		node, err := at.fetchSyncInfo(ctx, r.chain)
		if errors.Is(err, errOtherChain) {
			responded = true
			continue
		}
		requested = append(requested, at)
		switch {
		case err != nil:
		case node.Height > 0 && (node.Earliest < g.Height || node.EarliestTime.UnixNano() < g.Time):
			return false, fmt.Errorf("node %v has blocks from before this genesis file: if the file is correct, stop "+
				"all nodes of the previous chain", at)
		case node.Height > 0:
			started = true
		default:
			t, err := r.fetchTip(ctx, at) // fails while the node is still catching up
			if err == nil && t.block == 0 && t.now.Height != g.Height {
				return false, fmt.Errorf("node %v starts at height %d, but this genesis file starts at height %d", at,
					t.now.Height, g.Height)
			}
			responded = responded || err == nil
			started = started || t.block > 0 || t.vote != signstate.HRS{}
		}
	}
	r.nodes = requested
	if !started && !responded {
		return false, errNoRPC
	}
	return started, nil
}
