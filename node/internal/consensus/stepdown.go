package consensus

import (
	"fmt"
	"strings"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// stepDownAnnotator wraps the replication core to improve a log message. When a leader steps down because it cannot
// commit, the wrapper adds the names of the lagging voters to the reason. They must be collected before the step-down
// takes effect, because the replication core then discards the followers' acknowledgements.
type stepDownAnnotator struct{ *replication.Chain }

// Commands implements [core.Hook].
func (a stepDownAnnotator) Commands() []core.Command {
	commands := a.Chain.Commands()
	for i, command := range commands {
		if command.Kind != core.CmdStepDown || command.Reason != replication.ReasonCommitTimeout {
			continue
		}
		height := a.Commit().Height + 1
		var names []string
		for _, id := range a.LaggingVoters(height) {
			names = append(names, string(id))
		}
		if len(names) > 0 {
			commands[i].Reason += fmt.Sprintf(": %s did not acknowledge block %d", strings.Join(names, ", "), height)
		}
	}
	return commands
}
