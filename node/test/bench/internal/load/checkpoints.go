package load

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/localnet"
)

const (
	// checkpointPoll is the pause between two requests for a node's metrics, which count towards its CPU time.
	checkpointPoll = 500 * time.Millisecond
	// checkpointTimeout limits the wait for one checkpoint.
	checkpointTimeout = 5 * time.Minute
	// longWarmUp is the time after which the next checkpoint ends the warm-up.
	longWarmUp = 15 * time.Second
	// checkpointTransfers is a generous estimate of the transfers between two checkpoints of a large state.
	checkpointTransfers = 150_000
)

// metricReader is a [localnet.Node].
type metricReader interface {
	Metric(ctx context.Context, name string) (int, error)
}

// awaitWarmUp waits until the measurement may start. With [Window.Checkpoints], that is just after a checkpoint of
// node.
//
// Each checkpoint prunes the one that is state.keep checkpoints older, so the first few checkpoints still do the work
// of the previous load. The warm-up skips them, unless they are far apart.
func (w *Window) awaitWarmUp(ctx context.Context, node metricReader) error {
	if err := localnet.Sleep(ctx, w.Warm); err != nil || w.Checkpoints == 0 {
		return err
	}
	startedAt := time.Now()
	for n := 0; n < settings.Default().State.Keep && time.Since(startedAt) < longWarmUp; n++ {
		if err := awaitCheckpoint(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

// awaitMeasurement waits until the measurement may end. With [Window.Checkpoints], that is just after a checkpoint of
// node, and awaitMeasurement returns the number of checkpoints that it saw.
func (w *Window) awaitMeasurement(ctx context.Context, node metricReader) (checkpoints int, _ error) {
	if w.Checkpoints == 0 {
		return 0, localnet.Sleep(ctx, w.Measure)
	}
	for startedAt := time.Now(); checkpoints < w.Checkpoints || time.Since(startedAt) < w.Measure; checkpoints++ {
		if err := awaitCheckpoint(ctx, node); err != nil {
			return 0, err
		}
	}
	return checkpoints, nil
}

// awaitCheckpoint waits until node has written another checkpoint.
func awaitCheckpoint(ctx context.Context, node metricReader) error {
	const metric = "baton_checkpoint_height"
	ctx, cancel := context.WithTimeout(ctx, checkpointTimeout)
	defer cancel()
	first, err := node.Metric(ctx, metric)
	for height := first; height == first && err == nil; {
		if err = localnet.Sleep(ctx, checkpointPoll); err == nil {
			height, err = node.Metric(ctx, metric)
		}
	}
	if err != nil {
		return fmt.Errorf("wait for a checkpoint: %w", err)
	}
	return nil
}

// expectedTransfers returns a generous estimate of the window's transfers, at the given number per second.
func (w *Window) expectedTransfers(rate float64) int {
	if w.Checkpoints == 0 {
		return int(1.4 * rate * (w.Warm + w.Measure).Seconds())
	}
	interval := min(checkpointTransfers, settings.Default().State.CheckpointBlocks*w.Clients*w.PerRequest())
	return max(int(1.4*rate*(w.Warm+longWarmUp+w.Measure).Seconds()), (w.Checkpoints+1)*interval)
}
