package protocol

import (
	"fmt"
	"strings"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// String describes the packet in the trace.
func (p *packet) String() string {
	m := p.ch
	if m == nil {
		return p.name
	}
	switch m.Type {
	case replication.MsgProp:
		return fmt.Sprintf("Prop T%d %v commit %v", m.Term, m.Ref, m.Commit)
	case replication.MsgAck:
		return fmt.Sprintf("Ack T%d %v resend=%v no code=%v", m.Term, m.Ref, m.Resend, m.NoCode)
	case replication.MsgCommitted:
		return fmt.Sprintf("Committed %v of T%d", m.Ref, m.CTerm)
	default:
		return fmt.Sprintf("%v T%d %v", m.Type, m.Term, m.Ref)
	}
}

func describeWrite(w *replication.Write) string {
	var b strings.Builder
	fmt.Fprintf(&b, "write %d:", w.Seq)
	if w.Cut != nil {
		fmt.Fprintf(&b, " cut to %d", *w.Cut)
	}
	if w.Install != nil {
		fmt.Fprintf(&b, " snapshot at %d/%x", w.Install.Header.Height, hash4(w.Install))
	}
	for _, x := range w.Append {
		fmt.Fprintf(&b, " +%d/%x", x.Header.Height, hash4(x))
	}
	if w.Synced != nil {
		fmt.Fprintf(&b, " synced %d", *w.Synced)
	}
	if w.Commit != nil {
		fmt.Fprintf(&b, " commit %v of T%d from %d", w.Commit.Ref, w.Commit.CTerm, w.Commit.From)
	}
	return b.String()
}
