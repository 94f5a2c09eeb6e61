//go:build !faults

package node

// Rules that only builds with the tag `faults` can switch off.
const (
	signEarly        = "R12-early"
	syncWhileLeading = "R11-sync-while-leading"
	ownClock         = "T5-own-clock"
	anyFolder        = "R3-folder"
)

// disabledRules holds nothing in builds without the tag `faults`.
type disabledRules struct{}

func (disabledRules) broken(string) bool { return false }

func (*Node) breakParts(disabledRules) {}
