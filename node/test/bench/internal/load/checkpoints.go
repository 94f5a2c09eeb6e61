package load

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/localnet"
)

// CheckpointMetric is the metric for the height of a node's latest checkpoint.
const CheckpointMetric = "baton_checkpoint_height"

const (
	// checkpointPoll is the pause between two requests for a node's metrics, which count towards its CPU time.
	checkpointPoll = 500 * time.Millisecond
	// checkpointTimeout limits the wait for one checkpoint.
	checkpointTimeout = 20 * time.Minute
	// longWarmUp is the time after which the next checkpoint ends the warm-up.
	longWarmUp = 15 * time.Second
	// checkpointTransfers is a generous estimate of the transfers between two checkpoints of a large state.
	checkpointTransfers = 1_200_000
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
		if _, _, err := awaitCheckpoint(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

// awaitMeasurement waits until the measurement may end. With [Window.Checkpoints], that is just after a checkpoint of
// node, and awaitMeasurement returns the number of checkpoints that it saw.
//
// A multiple of state.checkpoint_blocks cuts short an interval that started at any other height. Such an interval is
// measured, but does not count as whole.
func (w *Window) awaitMeasurement(ctx context.Context, node metricReader) (checkpoints int, _ error) {
	if w.Checkpoints == 0 {
		return 0, localnet.Sleep(ctx, w.Measure)
	}
	every, whole := settings.Default().State.CheckpointBlocks, 0
	for startedAt := time.Now(); whole < w.Checkpoints || time.Since(startedAt) < w.Measure; checkpoints++ {
		from, to, err := awaitCheckpoint(ctx, node)
		if err != nil {
			return 0, err
		}
		if to%every != 0 || from%every == 0 {
			whole++
		}
	}
	return checkpoints, nil
}

// awaitCheckpoint waits until node has written another checkpoint. It returns the heights of the previous checkpoint
// and of the new one.
func awaitCheckpoint(ctx context.Context, node metricReader) (from, to int, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkpointTimeout)
	defer cancel()
	from, err = node.Metric(ctx, CheckpointMetric)
	for to = from; to == from && err == nil; {
		if err = localnet.Sleep(ctx, checkpointPoll); err == nil {
			to, err = node.Metric(ctx, CheckpointMetric)
		}
	}
	if err != nil {
		return 0, 0, fmt.Errorf("wait for a checkpoint: %w", err)
	}
	return from, to, nil
}

// expectedTransfers returns a generous estimate of the window's transfers, at the given number per second.
func (w *Window) expectedTransfers(rate float64) int {
	if w.Checkpoints == 0 {
		return int(1.4 * rate * (w.Warm + w.Measure).Seconds())
	}
	// About half of the clients have a request in each block, while the others wait for the previous block.
	perBlock := (w.Clients/2 + 1) * w.PerRequest()
	interval := min(checkpointTransfers, settings.Default().State.CheckpointBlocks*perBlock)
	return max(int(1.4*rate*(w.Warm+longWarmUp+w.Measure).Seconds()), (w.Checkpoints+1)*interval)
}
