package core

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// The register is one small value of the application that is replicated without a log. It is part of the configuration,
// so the rules for configurations protect it: a settled value is on a majority, and voters refuse a candidate with an
// older one. Each later leader therefore begins with the latest decided value (R27).

// MaxRegisterBytes is the largest length of the register, and of a request. A few hundred bytes are better than a few
// thousand: each change is sent to all members, and a message that does not fit a datagram needs a connection.
const MaxRegisterBytes = 4 << 10

var (
	// ErrNoRegister is returned by RequestRegister when Options.ChangeRegister is nil.
	ErrNoRegister = errors.New("no register update function is configured")
	// ErrRegisterTooLong is returned when the register or a request would be longer than MaxRegisterBytes.
	ErrRegisterTooLong = fmt.Errorf("the register is limited to %d bytes", MaxRegisterBytes)
	// ErrRegisterFunction is returned when ChangeRegister panics, or would change the register again after the same
	// request.
	ErrRegisterFunction = errors.New("the register update function has a bug")
)

const (
	// maxRegisterRequests limits how many requests wait on the leader. Further ones are dropped, and their senders
	// repeat them.
	maxRegisterRequests = 256
	// maxRegisterBatch limits how many requests one configuration applies.
	maxRegisterBatch = 16
)

// ChangeRegister returns the register after a request, or an error if the request is refused. It must be a pure
// function, and the same one on all nodes. The leader applies a request again when its answer was lost. So a request
// that has been applied must return the value unchanged.
type ChangeRegister func(value, request []byte) ([]byte, error)

// Apply calls the function, and checks its result. An empty request only reads.
//
// A request for which the function has a bug is refused. A panic would otherwise stop one leader after the other. And a
// leader would apply a request for ever if each application changed the value again.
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
	next, err = c(slices.Clip(value), request) // clipped, so the function may append to it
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

// RegisterResult answers a request for the register. At some moment after the request was made, Value was on the disks
// of a majority, and was the latest decided value. To learn the result, apply ChangeRegister to Value and the request:
// it returns Value if the request was applied, and an error if it was refused.
type RegisterResult struct {
	Seq   uint64
	Value []byte // must not be modified
}

// registerRequest is a request that waits on the leader.
type registerRequest struct {
	from  NodeID
	seq   uint64
	round uint64 // the first heartbeat after the request
	body  []byte
	// changes caches the result of changesRegister for the configuration with the version judged. advanceRegister runs
	// after each message, and would otherwise call the application's function for all waiting requests each time.
	evaluated ConfigVersion
	changes   bool
}

// register is the volatile state of the register, which itself is part of the configuration (R27).
type register struct {
	results []RegisterResult // for the driver
	// Leader only.
	requests []registerRequest
	pause    timer // changes of the register wait until it has expired, so that a change of the members gets its turn
}

// RequestRegister sends a request to the leader, or makes it if this node leads (R27). A RegisterResult with the same
// seq follows. The caller repeats the request with the same seq until then, because a message may be lost and the
// leader may change. seq must be random: answers of earlier runs may still arrive. It returns ErrNotLeader while no
// leader is known.
func (c *Core) RequestRegister(now Instant, seq uint64, request []byte) error {
	switch {
	case c.opt.ChangeRegister == nil:
		return ErrNoRegister
	case len(request) > MaxRegisterBytes:
		return ErrRegisterTooLong
	case c.role == RoleLeader:
		c.addRegisterRequest(c.hs.ID, seq, request)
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
	c.addRegisterRequest(m.From, m.Seq, m.Attachment)
	return nil
}

func (c *Core) stepRegisterResp(m Message) {
	c.register.results = append(c.register.results, RegisterResult{m.Seq, m.Attachment})
}

func (c *Core) addRegisterRequest(from NodeID, seq uint64, body []byte) {
	for _, r := range c.register.requests {
		if r.from == from && r.seq == seq {
			return // it was repeated
		}
	}
	if len(c.register.requests) < maxRegisterRequests {
		c.register.requests = append(c.register.requests,
			registerRequest{from: from, seq: seq, round: c.hbSeq + 1, body: body})
	}
}

// advanceRegister answers and applies the waiting requests. It does so only while the configuration is settled, because
// a later leader may not know a value that is not (R27).
//
// A request is answered when it would no longer change the value. So a request that changes the value passes here
// twice: first it is applied, and when the new value is settled it is answered like a read.
func (c *Core) advanceRegister(now Instant) {
	if len(c.register.requests) == 0 || c.checkSettled() != nil {
		return
	}
	value := c.hs.Cfg.Register
	var changes, reads []registerRequest
	for _, r := range c.register.requests {
		if r.evaluated != c.hs.Cfg.Version {
			r.evaluated = c.hs.Cfg.Version
			r.changes = c.changesRegister(value, r)
		}
		if r.changes {
			changes = append(changes, r)
		} else {
			reads = append(reads, r)
		}
	}
	c.register.requests = changes
	for _, r := range reads {
		// This leader may have been replaced, and its successor may have decided another value. If a majority answers a
		// heartbeat that was sent after the request, there was no successor when the request was made.
		if c.hbSeq < r.round {
			c.broadcastHeartbeat(now)
		}
		if c.ackedRound() >= r.round {
			c.sendRegisterResult(r, value)
		} else {
			c.register.requests = append(c.register.requests, r)
		}
	}
	if len(changes) == 0 || !c.register.pause.expired(now) {
		return
	}
	// Each change of the register makes the configuration unsettled. A change of the members that is due goes first, or
	// a busy register would delay it for ever.
	if c.opt.Membership != nil {
		c.runAutopilot(now)
		if c.checkSettled() != nil {
			return
		}
	}
	c.installRegister(now, c.nextRegister(value, changes))
}

// changesRegister reports whether a request is neither applied nor refused in a value.
func (c *Core) changesRegister(value []byte, r registerRequest) bool {
	next, err := c.opt.ChangeRegister.Apply(value, r.body)
	return err == nil && !bytes.Equal(next, value)
}

// nextRegister applies several requests to a value, so that they share one write. It leaves a request for a later
// configuration if that request would hide the effect of an earlier one. The earlier request could not be answered
// otherwise, and would be applied again.
func (c *Core) nextRegister(value []byte, changes []registerRequest) []byte {
	changes = changes[:min(len(changes), maxRegisterBatch)]
	for i, r := range changes {
		next, err := c.opt.ChangeRegister.Apply(value, r.body)
		if err != nil {
			continue
		}
		kept := true
		for _, earlier := range changes[:i] {
			again, err := c.opt.ChangeRegister.Apply(next, earlier.body)
			kept = kept && err == nil && bytes.Equal(again, next)
		}
		if kept {
			value = next
		}
	}
	return value
}

func (c *Core) sendRegisterResult(r registerRequest, value []byte) {
	if r.from == c.hs.ID {
		c.register.results = append(c.register.results, RegisterResult{r.seq, value})
	} else {
		c.send(r.from, Message{Type: MsgRegisterResp, Seq: r.seq, Attachment: value})
	}
}

// installRegister installs the next configuration, with the same members and a new value. The caller has checked that
// the current one is settled, which is all that such a change needs (R14).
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

// prioritizeMemberChange passes on the result of a requested change of the members. If that change has to wait,
// prioritizeMemberChange pauses the changes of the register for one heartbeat. The caller tries again within that time,
// and then finds the configuration settled (R27).
func (c *Core) prioritizeMemberChange(now Instant, err error) error {
	if errors.Is(err, ErrReconfiguring) {
		c.register.pause = timer{now, c.timing.Heartbeat}
	}
	return err
}
