package explore

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// A fingerprint is a hash of all fields of a node and its core. The fields are discovered by reflection, so new fields
// are included automatically. Instants are hashed as their age, and all expired timers hash to the same value.
//
// A field that no longer has any effect would distinguish states that behave identically, and an unbounded age would
// make the number of states infinite. Some fields therefore have a rule that restricts when and how they are hashed. A
// missing rule only slows the search down, but a wrong rule makes it miss states.

// phase is a bit set of the phases that a core can be in, such as candidate or leader.
type phase uint8

const (
	always phase = 1 << iota
	preCandidate
	candidate
	leader
	checkingDir
	bootstrapping
	never
)

// rule specifies when a field affects the core's future behaviour, and therefore how much of it is hashed.
type rule struct {
	during phase         // the phases in which the field is hashed; 0 means always
	maxAge time.Duration // for an instant, the age beyond which all ages are equivalent; 0 means no limit
	write  bool          // the field is a write's sequence number, which matters only until it is durable
}

// rules returns the hashing rules, keyed by "Type.field". They are valid only for the cores used in an exploration,
// which have no Options.Membership and do not delay their campaigns.
func rules(t core.Timing) map[string]rule {
	all := map[string]rule{
		"Core.voteSeq":             {write: true},
		"Core.dirtySeq":            {write: true},
		"leaderContact.at":         {maxAge: t.MinElection},
		"Core.roundStart":          {maxAge: t.MinElection, during: preCandidate},
		"Core.preCampaignAt":       {maxAge: t.Heartbeat, during: preCandidate},
		"Core.resend":              {maxAge: t.Heartbeat, during: preCandidate | candidate | leader},
		"startupCheck.start":       {maxAge: t.MinElection, during: checkingDir},
		"startupCheck.last":        {maxAge: t.Heartbeat, during: checkingDir},
		"peerContact.at":           {maxAge: t.MinElection},
		"reachability.pingSent":    {maxAge: t.MinElection},
		"membershipState.joinSent": {maxAge: 2 * t.MinElection},
		"pendingRemoval.at":        {maxAge: 2 * t.MinElection},
	}
	only := func(during phase, typ string, fields ...string) {
		for _, field := range fields {
			all[typ+"."+field] = rule{during: during}
		}
	}
	only(never, "Core", "opt", "timing")                   // constant
	only(never, "ackTracker", "self", "timing")            // constant
	only(never, "reachability", "self")                    // constant
	only(never, "Core", "hook")                            // see identity
	only(never, "staleDetector", "sign", "heartbeat")      // constant
	only(never, "staleDetector", "first", "own", "sentAt") // used only with Options.Membership
	only(never, "registerRequest", "evaluated", "changes") // a cache
	only(bootstrapping, "Core", "boot")
	only(checkingDir, "startupCheck", "coldStart", "vouched", "objected", "reported")
	only(preCandidate, "Core", "grants", "yielded")
	only(candidate, "Core", "candidacyTimer", "candidacyLimit", "voteRefused", "transferOf")
	only(candidate|leader, "Core", "votes")
	only(leader, "Core", "wantsMoreVotes", "votesReported", "takingOver", "leaseRevoked", "progressAt", "transfer")
	only(leader, "ackTracker", "electedAt", "lastSent", "sent", "acks", "readRounds")
	only(leader, "autopilot", "since")
	return all
}

// identity holds the fields of a local that are fingerprinted: those that determine its future behaviour, and its
// history.
type identity struct {
	core            *core.Core
	disk            *core.HardState
	writes          []write
	out             [maxNodes][]uint32
	hist            disclosures
	spent           actionCounts
	leads           core.Term
	node, violation int
	gen, rounds     uint8
}

// layout describes how to hash the values of one type.
type layout struct {
	rule

	instant, timer bool
	parts          []layout // layouts of the struct's fields, the map's key and value, or the element type
}

// newLayout builds the layout for type t, and panics if some part of t cannot be hashed. It deletes each rule that it
// applies from unused.
func newLayout(t reflect.Type, r rule, all, unused map[string]rule) layout {
	r.during = cmp.Or(r.during, always)
	l := layout{rule: r, instant: t == reflect.TypeFor[core.Instant](), timer: t.String() == "core.timer"}
	switch kind := t.Kind(); {
	case r.during == never, kind >= reflect.Bool && kind <= reflect.Uint64, kind == reflect.String:
	case kind == reflect.Struct:
		for field := range t.Fields() {
			name := t.Name() + "." + field.Name
			delete(unused, name)
			l.parts = append(l.parts, newLayout(field.Type, all[name], all, unused))
		}
	case kind == reflect.Map:
		l.parts = []layout{newLayout(t.Key(), rule{}, all, unused), newLayout(t.Elem(), r, all, unused)}
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Array:
		l.parts = []layout{newLayout(t.Elem(), r, all, unused)}
	default:
		panic(fmt.Sprintf("explore: a field of type %v needs a rule", t))
	}
	return l
}

// fingerprinter computes fingerprints. It is not safe for concurrent use.
type fingerprinter struct {
	layout layout
	buf    []byte

	// These fields describe the core that is currently being hashed.
	now     int64 // a single value is enough, because a node's three clocks advance together
	phase   phase
	durable uint64
}

// newFingerprinter returns a fingerprinter for cores with timing t. It panics if the rules do not match the core's
// fields.
func newFingerprinter(t core.Timing) *fingerprinter {
	unused := rules(t)
	f := &fingerprinter{layout: newLayout(reflect.TypeFor[identity](), rule{}, rules(t), unused)}
	if len(unused) > 0 {
		panic(fmt.Sprintf("explore: rules for fields that do not exist: %v", slices.Sorted(maps.Keys(unused))))
	}
	return f
}

// fingerprint returns the fingerprint of a node state. Two states with the same fingerprint have the same history and
// will behave identically.
func (f *fingerprinter) fingerprint(l *nodeState) [16]byte {
	f.now = l.now.Mono
	f.phase = phaseOf(l.core.Status())
	f.durable = reflect.ValueOf(l.core).Elem().FieldByName("durable").Uint()
	f.buf = f.buf[:0]
	f.add(&f.layout, reflect.ValueOf(identity{
		core: l.core, disk: l.disk(), writes: l.writes, out: l.out, hist: l.hist, spent: l.spent,
		leads: l.app.Leads(), node: l.node, violation: len(l.violation), gen: l.gen, rounds: l.rounds,
	}))
	sum := sha256.Sum256(f.buf)
	return [16]byte(sum[:])
}

func phaseOf(s core.Status) phase {
	p := always
	switch s.Role {
	case core.RolePreCandidate:
		p |= preCandidate
	case core.RoleCandidate:
		p |= candidate
	case core.RoleLeader:
		p |= leader
	default:
	}
	if s.CheckingDir {
		p |= checkingDir
	}
	if s.Cfg.Version.Ver == 0 {
		p |= bootstrapping
	}
	return p
}

func (f *fingerprinter) number(n uint64) { f.buf = binary.AppendUvarint(f.buf, n) }

// flag appends b to the hash input and returns b.
func (f *fingerprinter) flag(b bool) bool {
	if b {
		f.number(1)
	} else {
		f.number(0)
	}
	return b
}

// add appends v to the hash input, using an encoding in which different values produce different bytes.
func (f *fingerprinter) add(l *layout, v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		f.addStruct(l, v)
	case reflect.Bool:
		f.flag(v.Bool())
	case reflect.String:
		f.number(uint64(v.Len()))
		f.buf = append(f.buf, v.String()...)
	case reflect.Pointer:
		if f.flag(!v.IsNil()) {
			f.add(&l.parts[0], v.Elem())
		}
	case reflect.Map:
		if f.flag(!v.IsNil()) {
			f.addMap(l, v)
		}
	case reflect.Slice, reflect.Array:
		f.addList(l, v)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		f.number(uint64(v.Int()))
	default:
		if l.write {
			f.number(max(v.Uint(), f.durable))
		} else {
			f.number(v.Uint())
		}
	}
}

func (f *fingerprinter) age(instant reflect.Value) int64 { return f.now - instant.Field(0).Int() }

func (f *fingerprinter) addStruct(l *layout, v reflect.Value) {
	switch {
	case l.instant && l.maxAge > 0:
		f.number(uint64(min(f.age(v), int64(l.maxAge))))
	case l.instant:
		if f.flag(!v.IsZero()) {
			f.number(uint64(f.age(v)))
		}
	case l.timer && f.flag(f.age(v.Field(0)) >= v.Field(1).Int()): // an expired timer contributes only this flag
	default:
		for i := range l.parts {
			if field := &l.parts[i]; field.during&f.phase != 0 {
				f.add(field, v.Field(i))
			}
		}
	}
}

func (f *fingerprinter) addList(l *layout, v reflect.Value) {
	switch {
	case f.flag(v.Len() == 0 || v.IsZero()):
	case v.CanAddr() && v.Index(0).Kind() == reflect.Uint8:
		f.number(uint64(v.Len()))
		f.buf = append(f.buf, v.Bytes()...)
	default:
		f.number(uint64(v.Len()))
		for i := range v.Len() {
			f.add(&l.parts[0], v.Index(i))
		}
	}
}

// addMap appends the entries of a map, sorted by their encoding so that iteration order does not matter.
func (f *fingerprinter) addMap(l *layout, v reflect.Value) {
	f.number(uint64(v.Len()))
	start := len(f.buf)
	entries := make([]string, 0, maxNodes)
	for it := v.MapRange(); it.Next(); {
		f.add(&l.parts[0], it.Key())
		f.add(&l.parts[1], it.Value())
		entries = append(entries, string(f.buf[start:]))
		f.buf = f.buf[:start]
	}
	slices.Sort(entries)
	for _, e := range entries {
		f.buf = append(f.buf, e...)
	}
}
