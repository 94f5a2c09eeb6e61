//go:build !unix

package peer

import "syscall"

// writeNonblocking writes nothing. The connection's writer sends all data.
func writeNonblocking(syscall.RawConn, []byte) (int, error) { return 0, nil }
