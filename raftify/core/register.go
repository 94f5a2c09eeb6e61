package core

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// The register is a small application-defined value that is replicated without a log. It is stored in the
// configuration, so the rules for configurations protect it too.
//
// A value is decided only after a majority has reported, in the leader's term, that it has stored the value (see
// [Core.checkSettled]). Those voters refuse any candidate with an older configuration. Every later leader therefore
// starts with the latest decided value (R27).

// MaxRegisterBytes is the maximum size of [Configuration.Register], and of a request to change that value. Keep values
// to a few hundred bytes if you can: each change is sent to all members, and a message that takes several packets is
// more likely to be delayed.
const MaxRegisterBytes = 4 << 10

var (
	// ErrNoRegister is returned by [Core.RequestRegister] when [Options.ChangeRegister] is nil.
	ErrNoRegister = errors.New("no register update function is configured")
	// ErrRegisterTooLong is returned when a request, or the value that results from it, exceeds [MaxRegisterBytes].
	ErrRegisterTooLong = fmt.Errorf("the register is limited to %d bytes", MaxRegisterBytes)
	// ErrRegisterFunction is returned when the application's [ChangeRegister] function panics or is not idempotent.
	ErrRegisterFunction = errors.New("the register update function has a bug")
)

const (
	// maxRegisterRequests limits how many requests from [Core.RequestRegister] can be queued on the leader. Further
	// requests are dropped, and their senders retry them.
	maxRegisterRequests = 256
	// maxRegisterBatch limits how many updates to [Configuration.Register] are combined into one new configuration.
	maxRegisterBatch = 16
)

// ChangeRegister is the application's function for updating the register, a small value that is replicated as part of
// the configuration. It returns the value that results from applying request to value, or an error to refuse the
// request.
//
// The function must be pure, and the same on all nodes. It must also be idempotent, because the leader applies a
// request again if the response was lost: given a value that already reflects the request, it must return that value
// unchanged.
type ChangeRegister func(value, request []byte) ([]byte, error)

// Apply calls the function and validates the result. An empty request is a read, and returns value unchanged.
//
// Apply returns [ErrRegisterFunction] if the function panics, because the request would otherwise crash each leader in
// turn. It returns the same error if the function is not idempotent, because the leader would otherwise keep applying
// the request forever.
func (c ChangeRegister) Apply(value, request []byte) (next []byte, err error) {
	if len(request) == 0 {
		return value, nil
	}
	defer func() {
		if p := recover(); p != nil {
			next = nil
			err = fmt.Errorf("%w: panic: %v", ErrRegisterFunction, p)
		}
	}()
	next, err = c(slices.Clip(value), request) // Clip makes it safe for the function to append to the shared value
	switch {
	case err != nil || bytes.Equal(next, value):
		return next, err
	case len(next) > MaxRegisterBytes:
		return nil, ErrRegisterTooLong
	}
	if again, err := c(slices.Clip(next), request); err != nil || !bytes.Equal(again, next) {
		return nil, fmt.Errorf("%w: applying the same request twice must leave the register unchanged",
			ErrRegisterFunction)
	}
	return next, nil
}

// applyBatch applies a batch of requests to value, so that they share a single write, and returns the result.
//
// A request is deferred to a later batch if it would overwrite the effect of an earlier request in this batch. The
// leader responds to a request only when the stored value reflects it, so the earlier request would otherwise get no
// response and be applied again.
func (c ChangeRegister) applyBatch(value []byte, changes []registerRequest) []byte {
	changes = changes[:min(len(changes), maxRegisterBatch)]
	for i, r := range changes {
		next, err := c.Apply(value, r.body)
		if err != nil {
			continue
		}
		kept := true
		for _, earlier := range changes[:i] {
			again, err := c.Apply(next, earlier.body)
			kept = kept && err == nil && bytes.Equal(again, next)
		}
		if kept {
			value = next
		}
	}
	return value
}

// RegisterResult is the response to [Core.RequestRegister]. [RegisterResult.Value] is the result of a linearizable read
// of [Configuration.Register]: at some moment after the request was made, it was the latest value that a majority had
// durably agreed on.
//
// To find out whether the request succeeded, apply it to that value with [ChangeRegister.Apply]. The result is the same
// value if the request took effect, and an error if it was refused.
type RegisterResult struct {
	Seq   uint64
	Value []byte // must not be modified
}

// registerRequest is a request to read or update [Configuration.Register]. It is queued on the leader.
type registerRequest struct {
	from  NodeID
	seq   uint64
	round uint64 // sequence number of the first heartbeat sent after the request arrived
	body  []byte
	// These two fields cache whether the request would change the value, and the configuration version for which that
	// was computed. [Core.advanceRegister] runs after every message, and would otherwise call the application's
	// function for every queued request each time.
	evaluated ConfigVersion
	changes   bool
}

// register tracks the requests to read or update [Configuration.Register], a small application-defined value that is
// replicated with the configuration (R27). This state is kept only in memory.
type register struct {
	results []RegisterResult // results that [Core.Ready] has not returned yet
	// The remaining fields are used only on the leader.
	requests []registerRequest
	pause    timer // register updates wait until this timer expires, to give a membership change its turn
}

// add queues a request, unless it is a retry of a queued request or the queue is full.
func (g *register) add(r registerRequest) {
	same := func(o registerRequest) bool { return o.from == r.from && o.seq == r.seq }
	if !slices.ContainsFunc(g.requests, same) && len(g.requests) < maxRegisterRequests {
		g.requests = append(g.requests, r)
	}
}

// takeReads removes the requests that would not change the value in cfg from the queue, and returns them as reads. Such
// a request is empty, has already been applied, or is refused. changes are the requests that stay in the queue.
func (g *register) takeReads(cfg Configuration, change ChangeRegister) (changes, reads []registerRequest) {
	for _, r := range g.requests {
		if r.evaluated != cfg.Version {
			next, err := change.Apply(cfg.Register, r.body)
			r.evaluated = cfg.Version
			r.changes = err == nil && !bytes.Equal(next, cfg.Register)
		}
		if r.changes {
			changes = append(changes, r)
		} else {
			reads = append(reads, r)
		}
	}
	g.requests = changes
	return changes, reads
}

// RequestRegister submits a request to update the application's replicated value, [Configuration.Register]. An empty
// request only reads the value. The request is forwarded to the leader if necessary, and the response arrives in
// [Ready.RegisterResults] with the same seq (R27). RequestRegister returns [ErrNotLeader] if no leader is known.
//
// Repeat the call with the same seq until the response arrives, because messages can be lost and the leader can change.
// Choose seq at random, so that it cannot match a delayed response to a request from before a restart.
func (c *Core) RequestRegister(now Instant, seq uint64, request []byte) error {
	switch {
	case c.opt.ChangeRegister == nil:
		return ErrNoRegister
	case len(request) > MaxRegisterBytes:
		return ErrRegisterTooLong
	case c.role == RoleLeader:
		c.register.add(registerRequest{from: c.hs.ID, seq: seq, round: c.tracker.nextRound(), body: request})
		c.runCommands(now)
	case c.leader != "":
		c.sendAfterWrite(c.voteWriteSeq(), c.leader, Message{Type: MsgRegister, Seq: seq, Attachment: request}, false)
	default:
		return ErrNotLeader
	}
	return nil
}

func (c *Core) stepRegister(m Message) error {
	if c.role != RoleLeader || c.opt.ChangeRegister == nil {
		return dropErrorf("register request from %s, but this node is not the leader or has no update function", m.From)
	}
	c.register.add(registerRequest{from: m.From, seq: m.Seq, round: c.tracker.nextRound(), body: m.Attachment})
	return nil
}

func (c *Core) stepRegisterResp(m Message) {
	c.register.results = append(c.register.results, RegisterResult{m.Seq, m.Attachment})
}

// advanceRegister serves the queued requests to read or update [Configuration.Register]. It does nothing until a
// majority has stored the current configuration (see [Core.checkSettled]), because the value could otherwise be lost in
// a leader change (R27).
//
// A request gets its response once applying it would no longer change the value. An update is therefore processed
// twice: the first pass installs the new value, and once a majority has stored it, the second pass treats the request
// as a read.
func (c *Core) advanceRegister(now Instant) {
	if len(c.register.requests) == 0 || c.checkSettled() != nil {
		return
	}
	value := c.hs.Cfg.Register
	changes, reads := c.register.takeReads(c.hs.Cfg, c.opt.ChangeRegister)
	for _, r := range reads {
		// Before responding, wait for a majority to acknowledge a heartbeat that was sent after the request arrived.
		// This proves that no newer leader had been elected by then, which could have decided a different value.
		if r.round == c.tracker.nextRound() {
			c.broadcastHeartbeat(now)
		}
		if c.tracker.ackedRound(c.hs.Cfg) >= r.round {
			c.sendRegisterResult(r, value)
		} else {
			c.register.requests = append(c.register.requests, r)
		}
	}
	if len(changes) == 0 || !c.register.pause.expired(now) {
		return
	}
	// Let any automatic membership change that is due go first. Each update of [Configuration.Register] blocks
	// membership changes until a majority has stored it, so frequent updates could otherwise starve them.
	if c.opt.Membership != nil {
		c.runAutopilot(now)
		if c.checkSettled() != nil {
			return
		}
	}
	c.installRegister(now, c.opt.ChangeRegister.applyBatch(value, changes))
}

func (c *Core) sendRegisterResult(r registerRequest, value []byte) {
	if r.from == c.hs.ID {
		c.register.results = append(c.register.results, RegisterResult{r.seq, value})
	} else {
		c.send(r.from, Message{Type: MsgRegisterResp, Seq: r.seq, Attachment: value})
	}
}

// installRegister installs a new configuration with the same members and a new [Configuration.Register].
// [Core.checkSettled] must have returned nil. No other check is needed, because the voters do not change (R14).
func (c *Core) installRegister(now Instant, value []byte) {
	next := c.hs.Cfg
	next.Version.Ver++
	next.Register = value
	c.hs.Cfg = next
	c.dirty = true
	c.nextWrite.installed = true
	c.emitEvent(Event{Kind: EventRegister, Cfg: next.Version})
	c.notifyHook(now)
	c.runHookCommands(now)
}

// prioritizeMemberChange returns err, the result of an attempted membership change, unchanged. If err says that the
// change has to wait, it also pauses updates of [Configuration.Register] for one heartbeat interval. Otherwise a steady
// stream of updates could keep the configuration changing, and the caller's retries would never succeed (R27).
func (c *Core) prioritizeMemberChange(now Instant, err error) error {
	if errors.Is(err, ErrReconfiguring) {
		c.register.pause = timer{now, c.timing.Heartbeat}
	}
	return err
}
