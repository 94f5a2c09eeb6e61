package load

import (
	"bytes"
	"os"
)

// PostgreSQL logs these messages for each checkpoint, and the raft ledger logs them for each snapshot.
const (
	CheckpointStarting = "checkpoint starting"
	CheckpointComplete = "checkpoint complete"
)

// checkpointCounts counts the checkpoints that the nodes of a peer have logged.
type checkpointCounts struct{ started, completed int }

func countCheckpoints(logs []string) (checkpointCounts, error) {
	var c checkpointCounts
	for _, file := range logs {
		text, err := os.ReadFile(file)
		if err != nil {
			return c, err
		}
		c.started += bytes.Count(text, []byte(CheckpointStarting))
		c.completed += bytes.Count(text, []byte(CheckpointComplete))
	}
	return c, nil
}

// runningSince reports whether a checkpoint was running at any time since earlier was counted. PostgreSQL spreads a
// checkpoint over minutes, so it may neither start nor end in that time.
func (c checkpointCounts) runningSince(earlier checkpointCounts) bool {
	return c.started > earlier.completed
}
