//go:build !linux

package supervise

import "os"

// memoryFile returns a new file without a name.
func memoryFile() (*os.File, error) {
	f, err := os.CreateTemp("", "transactions")
	if err != nil {
		return nil, err
	}
	return f, os.Remove(f.Name())
}
