//go:build !faults

package recovery

// faults holds nothing in builds without the tag `faults`.
type faults struct{}

func (faults) broken(string) bool { return false }
