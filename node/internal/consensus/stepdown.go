package consensus

import (
	"fmt"
	"strings"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// stepDownAnnotator extends the reason for a step-down with the followers that did not acknowledge a block. This cannot
// wait for the step-down event, because the replication core discards the acknowledgements when the leadership ends.
type stepDownAnnotator struct{ *replication.Chain }

// Commands implements core.Hook.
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
