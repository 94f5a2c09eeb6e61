package schedule

import (
	"slices"
	"strings"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// anyPayload is the message type name that matches every message sent by the Application.
const anyPayload = "App"

// link is a one-way connection from one node to another.
type link struct{ from, to core.NodeID }

// selector selects messages for "lose" or "hold".
type selector struct {
	text  string // the links and types as written in the schedule
	links []link
	types []string
	while []string // an optional condition that must also hold
}

// network is the part of a World that intercepts messages.
type network struct {
	below    raftifytest.Filter // the Simulator's own filter, if any
	losing   []selector
	holding  []selector
	lost     int
	held     []core.Message
	released []core.Message // the messages released by the last "letgo"
}

// links parses LINKS arguments such as "1-3" or "*->3".
func (w *World) links(words ...string) (links []link) {
	for _, word := range words {
		left, right, found := strings.Cut(word, "-")
		if !found {
			right = "*"
		}
		right, oneWay := strings.CutPrefix(right, ">")
		for _, a := range w.nodes(left) {
			for _, b := range w.nodes(right) {
				if a == b {
					continue
				}
				if !oneWay {
					links = append(links, link{b.ID, a.ID})
				}
				links = append(links, link{a.ID, b.ID})
			}
		}
	}
	return links
}

func (w *World) changeLinks(command string, args []string) {
	named := w.links(args...)
	switch command {
	case "heal":
		if len(args) == 0 {
			named = w.links("*->*")
		}
		for _, l := range named {
			w.sim.HealLink(l.from, l.to)
		}
	case "cut":
		for _, l := range named {
			w.c.Net.Cut(l.from, l.to)
		}
	case "only":
		for _, l := range w.links("*->*") {
			if !slices.Contains(named, l) {
				w.c.Net.Cut(l.from, l.to)
			}
		}
	}
}

func (w *World) intercept(command string, args []string) {
	switch command {
	case "lose":
		w.losing = append(w.losing, w.selector(args))
	case "allow":
		before := len(w.losing)
		w.losing = slices.DeleteFunc(w.losing, func(s selector) bool {
			return len(args) == 0 || s.text == strings.Join(args, " ")
		})
		if len(w.losing) == before {
			w.fatalf("no active lose command matches")
		}
	case "hold":
		w.holding = append(w.holding, w.selector(args))
	case "letgo":
		w.released = w.held
		w.held = nil
		w.holding = nil
		w.deliver(w.released...)
	case "repeat":
		w.deliver(w.released...)
	}
}

func (w *World) selector(args []string) selector {
	args, while := clause(args, "while")
	for _, name := range args[1:] {
		if messageType(name) == 0 && name != anyPayload && !slices.Contains(w.sim.Payloads(), name) {
			w.fatalf("unknown message type %s", name)
		}
	}
	return selector{text: strings.Join(args, " "), links: w.links(args[0]), types: args[1:], while: while}
}

// messageType returns the election message type with the given name, or 0 if there is none.
func messageType(name string) core.MessageType {
	for t := core.MsgPreVote; t <= core.MsgRegisterResp; t++ {
		if t.String() == name {
			return t
		}
	}
	return 0
}

// Drops implements raftifytest.Filter.
func (w *World) Drops(p raftifytest.Packet) bool {
	selects := func(s selector) bool {
		if !slices.Contains(s.links, link{p.From, p.To}) {
			return false
		}
		name, _, _ := strings.Cut(p.String(), " ")
		named := slices.Contains(s.types, name) || p.Msg == nil && slices.Contains(s.types, anyPayload)
		return named && (len(s.while) == 0 || w.holds(s.while))
	}
	switch {
	case w.below != nil && w.below.Drops(p):
	case slices.ContainsFunc(w.losing, selects):
		w.lost++
	case p.Msg != nil && slices.ContainsFunc(w.holding, selects):
		w.held = append(w.held, *p.Msg)
	default:
		return false
	}
	return true
}

func (w *World) deliver(messages ...core.Message) {
	for _, m := range messages {
		w.c.Do(m.To, func(k *core.Core, now core.Instant) {
			_ = k.Step(now, m) // an error only explains why the core ignored the message
		})
	}
}

func (w *World) forge(path, name string, fields []string) {
	from, to, _ := strings.Cut(path, "->")
	sender := w.node(from)
	m := core.Message{Type: messageType(name), Header: sender.Core().Header(w.node(to).ID)}
	if m.Type == 0 {
		w.fatalf("unknown message type %s", name)
	}
	for _, field := range fields {
		switch key, value, _ := strings.Cut(field, "="); key {
		case "seq":
			m.Seq = uint64(w.Number(value))
		case "cfg":
			m.Cfg = w.configuration(value, sender.Status.Cfg)
		default:
			w.fatalf("unknown field %s", key)
		}
	}
	w.deliver(m)
}

// configuration parses a configuration such as "5.2:1,2,3", which gives a version followed by a subset of the members
// of all.
func (w *World) configuration(text string, all core.Configuration) *core.Configuration {
	version, ids, _ := strings.Cut(text, ":")
	term, number, _ := strings.Cut(version, ".")
	var members []core.Member
	for _, n := range w.nodes(ids) {
		m, _ := all.Member(n.ID)
		members = append(members, m)
	}
	cfg := core.NewConfig(core.ConfigVersion{CTerm: core.Term(w.Number(term)), Ver: uint64(w.Number(number))}, members)
	return &cfg
}
