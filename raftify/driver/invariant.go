package driver

import "fmt"

// invariant panics if this package's own code has broken a promise. It never judges input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("raftify: invariant broken: "+format, args...))
	}
}
