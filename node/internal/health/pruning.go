package health

import "github.com/baton-ha/baton/node/api"

// pruningHoldTexts explains each reason why a node keeps blocks that are older than its retention period.
var pruningHoldTexts = map[api.PruningHold]string{
	api.HoldCheckpoint: "a checkpoint needs the old blocks (see state.keep)",
	api.HoldBackup:     "the backup has not saved the old blocks",
	api.HoldIndex:      "its index has not processed the old blocks",
	api.HoldExport:     "an export is running",
	api.HoldClock:      "a clock error or downtime has left its retention clock behind the chain's time",
}

// pruningNotes returns a note for each of the given nodes whose pruning is well behind its retention period.
func pruningNotes(nodes []api.ClusterMember) (notes []string) {
	for _, m := range nodes {
		if text, ok := pruningHoldTexts[m.PruningHold]; ok && HasFreshReport(m) {
			notes = append(notes, FormatMember(m.ID, m.Addr)+" is pruning late, because "+text)
		}
	}
	return notes
}
