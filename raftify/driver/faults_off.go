//go:build !faults

package driver

type faults struct{}

func (faults) broken(Fault) bool { return false }
