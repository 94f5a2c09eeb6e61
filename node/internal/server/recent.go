package server

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

const (
	// maxRecent bounds the number of blocks, and of transactions, in an answer to GET /v1/recent.
	maxRecent = 50
	// recentPayload is how many bytes of a payload the answer has.
	recentPayload = 512
)

// getRecent answers GET /v1/recent?blocks=N&transactions=M with the newest blocks and transactions, without full
// payloads.
func (s *Server) getRecent(w http.ResponseWriter, r *http.Request) error {
	blocks, badBlocks := parseCount(r.URL.Query(), "blocks", 10)
	txs, badTxs := parseCount(r.URL.Query(), "transactions", 20)
	if err := cmp.Or(badBlocks, badTxs); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.QueryTimeout)
	defer cancel()
	answer := api.Recent{Height: s.backend.Latest(ctx), Blocks: []*api.BlockEvent{}, Transactions: []api.RecentTx{}}
	for h := answer.Height; h > 0 && (len(answer.Blocks) < blocks || len(answer.Transactions) < txs); h-- {
		if answer.Height-h >= maxRecent {
			break // applications may make blocks without transactions
		}
		err := s.withBlock(ctx, h, func(f block.Final) error {
			if len(answer.Blocks) < blocks {
				answer.Blocks = append(answer.Blocks, api.NewBlockEvent(f.Block))
			}
			for i := len(f.Block.Txs) - 1; i >= 0 && len(answer.Transactions) < txs; i-- {
				answer.Transactions = append(answer.Transactions, recentTx(f.Block, i))
			}
			return nil
		})
		if errors.Is(err, api.ErrNotFound) {
			break // pruned
		}
		if err != nil {
			return err
		}
	}
	s.router.writeJSON(w, http.StatusOK, answer)
	return nil
}

func recentTx(b *block.Block, i int) api.RecentTx {
	tx := b.Txs[i]
	text := tx.Payload[:min(len(tx.Payload), recentPayload)]
	return api.RecentTx{
		Hash: tx.Hash(), Height: b.Header.Height, Index: uint32(i), Time: b.Header.TimeMs,
		Payload: strings.ToValidUTF8(string(text), ""), PayloadBytes: len(tx.Payload),
	}
}

// parseCount parses a number in the query. It reduces a number above maxRecent to maxRecent.
func parseCount(query url.Values, name string, unset int) (int, error) {
	text := cmp.Or(query.Get(name), strconv.Itoa(unset))
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, api.Malformed(name + ": " + quote(text) + " is not a number")
	}
	return int(min(n, maxRecent)), nil
}
