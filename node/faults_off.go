//go:build !faults

package node

// Rules that only builds with the tag `faults` can switch off.
const (
	signEarly        = "R12-early"
	syncWhileLeading = "R11-sync-while-leading"
	goneIsBadNonce   = "T4-gone"
	ownClock         = "T5-own-clock"
	checkEarly       = "R14-turn"
	anyFolder        = "R3-folder"
)

// disabledRules holds nothing in builds without the tag `faults`.
type disabledRules struct{}

func (disabledRules) broken(string) bool { return false }
