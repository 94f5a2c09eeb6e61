package apptest

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// runningFirst returns the versions of an application with the running one first.
func runningFirst(apps []chain.App, running string) []chain.App {
	i := slices.IndexFunc(apps, func(a chain.App) bool { return a.CodeVersion() == running })
	if i < 0 {
		return apps
	}
	return append([]chain.App{apps[i]}, apps...)
}

// encodeMessages encodes each message with the first of the versions that has a type for it.
func encodeMessages(apps []chain.App, messages []any) ([]json.RawMessage, error) {
	texts := make([]json.RawMessage, len(messages))
	for i, m := range messages {
		for _, app := range apps {
			var err error
			if texts[i], err = chain.EncodeMessage(app, m); err != nil {
				return nil, err
			}
			if typeOf(texts[i]) != "" {
				break
			}
		}
	}
	return texts, nil
}

// typeOf returns the type of an encoded message, "" if it has none.
func typeOf(message json.RawMessage) string {
	var head struct {
		Type string `json:"type"`
	}
	_ = json.Unmarshal(message, &head) // the chain rejects the message then
	return head.Type
}

// buildWithAnswers builds the block of one transaction as a leader does: it fetches the answers that the transaction
// loads. They stay in spec, so that further executions fetch nothing.
func (c *Chain) buildWithAnswers(
	spec *chain.BuildSpec, tx *chain.Tx,
) (*block.Block, *chain.State, []chain.TxResult, error) {
	c.t.Helper()
	spec.Key = Key(processor)
	spec.Answers = map[block.Hash][]chain.Answer{}
	for {
		b, next, results, err := c.ex.Build(c.state, *spec, []*chain.Tx{tx})
		if err != nil || results[0].Outcome != chain.OutcomeLoading {
			return b, next, results, err
		}
		ctx, cancel := context.WithTimeout(context.WithValue(c.t.Context(), nowKey{}, c.Now()), chain.FetchTimeout)
		a, err := c.ex.Fetch(ctx, c.state.ChainVersion(), c.section, results[0].Request)
		cancel()
		if err != nil {
			c.t.Logf("fetch %q: %v", a.Request, err)
		}
		spec.Answers[tx.Hash()] = append(spec.Answers[tx.Hash()], a)
	}
}

type nowKey struct{}

// Now returns the time of the chain to the Fetch of a test, which passes its ctx. With it that Fetch can date its
// answers. Outside of a [Chain] it is the present time.
func Now(ctx context.Context) time.Time {
	if now, ok := ctx.Value(nowKey{}).(time.Time); ok {
		return now
	}
	return time.Now()
}
