package sim

import (
	"runtime"
	"strings"
	"testing/synctest"
	"time"
	"weak"

	"github.com/baton-ha/baton/node/sim/judge"
)

// nodeRef is a node or a replica that was started, without keeping its memory.
type nodeRef struct {
	id   string
	at   time.Duration
	held func() bool // whether it is still in memory
}

func remember[T any](c *cluster, id string, n *T) {
	ref := weak.Make(n)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, nodeRef{id, c.now(), func() bool { return ref.Value() != nil }})
}

// quiet is the longest time after the end of a node in which its timers may hold memory or start goroutines.
const quiet = 3 * time.Minute

// checkLeaks checks that the stopped nodes have left no goroutine and no memory.
func (c *cluster) checkLeaks() *judge.Verdict {
	v := judge.NewVerdict("stopped and killed nodes leave no goroutine and no memory", "R24")
	if c.keepsNodes.Load() {
		v.Result = judge.Skip
		return v.Describe("a disk has failed")
	}
	c.http.CloseIdleConnections()
	<-time.After(quiet)
	if left := leftGoroutines(); len(left) > 0 {
		v.Fail("%d goroutines are left, among them:\n%s", len(left), left[0])
	}
	for range 4 { // a sync.Pool keeps memory for two collections
		runtime.GC()
	}
	for _, r := range c.nodes {
		if r.held() {
			v.Fail("%s, started after %v, is still in memory", r.id, r.at)
		}
	}
	return v.Describe("%d nodes", len(c.nodes))
}

// leftGoroutines returns the stacks of all goroutines of the bubble that belong to no test.
func leftGoroutines() (left []string) {
	buf := make([]byte, 1<<24)
	for text := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		head, stack, _ := strings.Cut(text, "\n")
		if strings.Contains(head, "synctest bubble") && !strings.Contains(stack, "node/sim.Run(") &&
			!strings.Contains(stack, "testing/synctest") {
			left = append(left, stack)
		}
	}
	return left
}

// collectGarbage frees memory while all other goroutines wait, because then it does not change their order.
func collectGarbage() {
	synctest.Wait()
	runtime.GC()
}
