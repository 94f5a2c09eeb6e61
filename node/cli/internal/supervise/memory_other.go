//go:build !linux

package supervise

import "os"

// memoryFile returns a new temporary file that has already been unlinked.
func memoryFile() (*os.File, error) {
	f, err := os.CreateTemp("", "transactions")
	if err != nil {
		return nil, err
	}
	return f, os.Remove(f.Name())
}
