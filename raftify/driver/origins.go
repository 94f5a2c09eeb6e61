package driver

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

const (
	// maxOrigins is how many runs of one id are remembered.
	maxOrigins = 4
	// originLasts is how long a run counts as running after its newest message.
	originLasts = 5 * time.Second
)

// origins records the addresses from which the runs of each node send. A copy of a machine has the id of the original,
// so only the address tells an operator which of the two to stop. It is safe for concurrent use.
type origins struct {
	mu   sync.Mutex
	runs map[core.NodeID][]runOrigin // the run with the newest message is the last
}

type runOrigin struct {
	boot, session uint64
	addr          netip.AddrPort // the port is 0 if only streams have arrived
	at            time.Time
}

func (o *origins) note(h core.Header, addr netip.AddrPort) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.runs == nil || len(o.runs) >= 4*maxMembers {
		o.runs = map[core.NodeID][]runOrigin{}
	}
	runs := o.runs[h.From]
	if i := slices.IndexFunc(runs, func(r runOrigin) bool { return r.session == h.Session }); i >= 0 {
		if addr.Port() == 0 {
			addr = runs[i].addr
		}
		runs = slices.Delete(runs, i, i+1)
	} else if len(runs) == maxOrigins {
		runs = slices.Delete(runs, 0, 1)
	}
	o.runs[h.From] = append(runs, runOrigin{h.Boot, h.Session, addr, time.Now()})
}

// sendsFrom reports whether a message of a node has just arrived from ip.
func (o *origins) sendsFrom(id core.NodeID, ip netip.Addr) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.runs[id], func(r runOrigin) bool {
		return r.addr.Addr().Unmap() == ip && time.Since(r.at) < retryAfter
	})
}

// describe returns the sentences for an alarm about the newest run with a boot number, or "".
func (o *origins) describe(id core.NodeID, boot uint64) (text string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	name := func(r runOrigin) string { return strings.TrimSuffix(r.addr.String(), ":0") }
	for _, r := range slices.Backward(o.runs[id]) {
		if r.boot != boot {
			continue
		}
		text = ". That run is on the machine at " + name(r)
		for _, other := range o.runs[id] {
			if other.addr != r.addr && time.Since(other.at) < originLasts {
				text += fmt.Sprintf(". Another machine, at %s, also runs as %s: one is a copy", name(other), id)
			}
		}
		break
	}
	return text
}

// describeRun returns the sentences that name the machine of a run, or "". It is for the owner loop.
func (n *Node) describeRun(id core.NodeID, boot uint64) string {
	if g, ok := n.transport.(*gossip); ok {
		return g.origins.describe(id, boot)
	}
	return ""
}
