package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

type indexFunc func(context.Context) (block.Height, error)

func (i indexFunc) fetchReadIndex(ctx context.Context) (block.Height, error) { return i(ctx) }

// TestReadIndexIsShared verifies that concurrent reads share one read index request, but that no read uses a request
// that was sent before the read started.
func TestReadIndexIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		responses := make(chan block.Height)
		requests := 0
		x := readIndexBatcher{leader: indexFunc(func(context.Context) (block.Height, error) {
			requests++
			return <-responses, nil
		})}
		var reads sync.WaitGroup
		read := func(want block.Height) {
			reads.Go(func() {
				if h, err := x.get(t.Context()); h != want || err != nil {
					t.Errorf("height %d %v, want %d", h, err, want)
				}
			})
		}
		read(5)
		synctest.Wait() // the first request is sent
		for range 20 {
			read(6)
		}
		synctest.Wait()
		responses <- 5
		responses <- 6
		reads.Wait()
		if requests != 2 {
			t.Errorf("%d requests for the reads", requests)
		}
	})
}

func TestSubmitError(t *testing.T) {
	rejected, overloaded := apierror.Rejected("no funds"), apierror.Overloaded(0)
	for name, test := range map[string]struct {
		err  error
		want api.Code
	}{
		"rejected": {fmt.Errorf("submit: %w", rejected), api.CodeRejected},
		"rejected, but another has it": {
			fmt.Errorf("%w; %w", rejected, client.ErrEarlierAttempt),
			api.CodeUnknownOutcome,
		},
		"nobody answered in time": {
			fmt.Errorf("%w: %w", client.ErrUnknownOutcome, context.DeadlineExceeded),
			api.CodeUnknownOutcome,
		},
		"nobody accepted it": {
			fmt.Errorf("%w: %w", client.ErrUnavailable, context.DeadlineExceeded),
			api.CodeNoLeader,
		},
		"all are overloaded to the last": {
			fmt.Errorf("%w; last: %w", client.ErrUnavailable, overloaded),
			api.CodeOverloaded,
		},
		"not text": {client.ErrBadMessage, api.CodeMalformed},
	} {
		if resp, ok := errors.AsType[*api.Error](submitError(test.err)); !ok || resp.Code != test.want {
			t.Errorf("%s: %v, want %s", name, resp, test.want)
		}
	}
}
