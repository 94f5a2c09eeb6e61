package ledger

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

const (
	emergencyType = "guard"

	// The keys behind the name of a bridge. FORMAT.md describes the values.
	bridgePause          = "/pause"
	bridgeEmergencyVotes = "/guard/"
)

// EventEmergency reports that enough groups have voted for a [EmergencyAction].
const EventEmergency = "bridge.guarded"

type guardFields struct {
	Bridge string `json:"bridge"`
	Action string `json:"action"`
}

// EmergencyAction is a decision of the groups in an emergency. The contract has the same numbers.
type EmergencyAction uint8

// The actions (PROTOCOL B15, B16).
const (
	// EmergencyPause needs one group. For [PauseSeconds], the chain rejects withdrawals, and the contract deposits and
	// payments. The group can pause again after twice that time.
	EmergencyPause EmergencyAction = iota + 1
	// EmergencyResume needs two groups, and ends a pause.
	EmergencyResume
	// EmergencyStop needs one group. All payments that wait for the delay end unpaid, and return to their accounts.
	EmergencyStop
)

// EmergencyActions returns all actions.
func EmergencyActions() []EmergencyAction {
	return []EmergencyAction{EmergencyPause, EmergencyStop, EmergencyResume}
}

// String returns the name that messages have.
func (a EmergencyAction) String() string {
	switch a {
	case EmergencyPause:
		return "pause"
	case EmergencyResume:
		return "resume"
	case EmergencyStop:
		return "stop"
	}
	return fmt.Sprintf("action %d", uint8(a))
}

// Groups returns how many of the three groups have to agree.
func (a EmergencyAction) Groups() int {
	if a == EmergencyResume {
		return 2
	}
	return 1
}

// PauseSeconds returns the length of a pause: a day more than new keys need with this [Config.Delay].
func PauseSeconds(delay uint32) uint64 { return uint64(delay) + 24*60*60 }

// EmergencyMessage is a vote for an action, by the processor's bridge key, a listener or an approver. It replaces the
// sender's earlier vote for this action. Votes count together if they have the same round.
type EmergencyMessage struct {
	Bridge string
	Action EmergencyAction
	// Round is the contract's present round for the action. The contract accepts the signature only in that round.
	Round uint64
	// Signature is that of [Config.EmergencyDigest].
	Signature block.Signature
}

// MarshalJSON returns the message.
func (m EmergencyMessage) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Type string `json:"type"`
		guardFields
		Round     uint64          `json:"round"`
		Signature block.Signature `json:"signature"`
	}{emergencyType, guardFields{m.Bridge, m.Action.String()}, m.Round, m.Signature})
}

func decodeEmergency(f *chain.Fields) (chain.ModuleMessage, error) {
	m := &EmergencyMessage{Bridge: f.String("bridge"), Round: f.Uint64("round")}
	f.Text("signature", &m.Signature)
	name := f.String("action")
	for _, a := range EmergencyActions() {
		if a.String() == name {
			m.Action = a
		}
	}
	if m.Action == 0 {
		f.Fail("action", "is none of pause, resume, stop")
	}
	return m, f.Err()
}

// EmergencyDigest returns the EIP-712 digest that a vote signs, on the chain with this id.
func (b *Config) EmergencyDigest(chainID string, action EmergencyAction, round uint64) [32]byte {
	return b.domain(chainID).Guard(action, round)
}

// EmergencyVote returns the signed vote of a key.
func (b *Config) EmergencyVote(chainID string, a EmergencyAction, round uint64, key PaymentSigner) EmergencyMessage {
	return EmergencyMessage{b.Name, a, round, key.Sign(b.EmergencyDigest(chainID, a, round))}
}

// SignedEmergencyCall is what the contract needs for an action.
type SignedEmergencyCall struct {
	Action EmergencyAction
	Round  uint64
	// Signatures are sorted by the addresses of their signers.
	Signatures []byte
}

// Pause is the newest pause of a bridge on this chain. The contract has its own, which begins a little later.
type Pause struct {
	// UntilMs is the end in Unix milliseconds, 0 after [EmergencyResume].
	UntilMs int64
	// NextMs is when the processor, the listeners and the approvers can pause again.
	NextMs [3]int64
}

// Pause returns the newest pause of a bridge, the zero value if there was none.
func (s *State) Pause(bridge string) (Pause, error) { return readPause(s.Map().Get, bridge) }

func pauseKey(bridge string) []byte { return bridgeKey(bridge + bridgePause) }

func readPause(get func(key []byte) ([]byte, bool, error), bridge string) (p Pause, err error) {
	data, err := fixedEntry(get, pauseKey(bridge), 4*8)
	if data == nil {
		return p, err
	}
	r := stateReader{data: data}
	p.UntilMs = int64(r.u64())
	for g := range p.NextMs {
		p.NextMs[g] = int64(r.u64())
	}
	return p, nil
}

func (p *Pause) encode() []byte {
	buf := binary.BigEndian.AppendUint64([]byte{bridgeLayout}, uint64(p.UntilMs))
	for _, next := range p.NextMs {
		buf = binary.BigEndian.AppendUint64(buf, uint64(next))
	}
	return buf
}

func formatMs(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

func (ex *execution) checkNotPaused(b *Config) error {
	p, err := readPause(ex.Get, b.Name)
	if err != nil {
		return ex.Fail(err)
	}
	if ex.TimeMs() < p.UntilMs {
		return fmt.Errorf("bridge is paused until %s", formatMs(p.UntilMs))
	}
	return nil
}

// emergencyVote stays in the state after it has counted: submitters need its signature.
type emergencyVote struct {
	voter     chain.PublicKey
	group     int
	round     uint64
	timeMs    int64
	signature []byte
}

// emergencyVotesKey returns the key of the votes for an action, without the voter's account behind it.
func emergencyVotesKey(bridge string, action EmergencyAction) []byte {
	return append(bridgeKey(bridge+bridgeEmergencyVotes), byte(action))
}

func (v *emergencyVote) encode() []byte {
	buf := binary.BigEndian.AppendUint64([]byte{bridgeLayout}, v.round)
	return append(binary.BigEndian.AppendUint64(buf, uint64(v.timeMs)), v.signature...)
}

// emergencyVotes returns the votes of the present members for an action in a round.
func (p *params) emergencyVotes(get func(key []byte) ([]byte, bool, error), bridge string, action EmergencyAction,
	round uint64,
) (votes []emergencyVote, err error) {
	for g, set := range p.groups() {
		for _, k := range set.PublicKeys {
			data, err := fixedEntry(get, append(emergencyVotesKey(bridge, action), k[:]...), 8+8+ethsig.SignatureBytes)
			if err != nil {
				return nil, fmt.Errorf("votes to %s: %w", action, err)
			}
			if data == nil {
				continue
			}
			r := stateReader{data: data}
			v := emergencyVote{voter: k, group: g, round: r.u64(), timeMs: int64(r.u64())}
			v.signature = r.data
			if v.round == round {
				votes = append(votes, v)
			}
		}
	}
	return votes, nil
}

// agreeing returns how many groups have a quorum among these different voters.
func (p *params) agreeing(voters []ethsig.Address) (groups int) {
	for _, set := range p.groups() {
		if hasQuorum(set, voters) {
			groups++
		}
	}
	return groups
}

func votersOf(votes []emergencyVote) (voters []ethsig.Address) {
	for i := range votes {
		voter, _ := votes[i].voter.EVMAddress()
		voters = append(voters, voter)
	}
	return voters
}

// groupOf returns the index in [params.groups] of a key's group, -1 if it is in none.
func (p *params) groupOf(k chain.PublicKey) int {
	groups := p.groups()
	return slices.IndexFunc(groups[:], func(g *chain.SignerSet) bool { return slices.Contains(g.PublicKeys, k) })
}

// EmergencyCall returns the signed call for the contract of a bridge, nil if too few have voted for the action in this
// round.
func (s *State) EmergencyCall(bridge string, action EmergencyAction, round uint64) (*SignedEmergencyCall, error) {
	if _, err := s.bridgeConfig(bridge); err != nil {
		return nil, err
	}
	votes, err := s.params.emergencyVotes(s.Map().Get, bridge, action, round)
	if err != nil || s.params.agreeing(votersOf(votes)) < action.Groups() {
		return nil, err
	}
	slices.SortFunc(votes, func(a, b emergencyVote) int { return a.voter.Compare(b.voter) })
	order := &SignedEmergencyCall{Action: action, Round: round}
	for i := range votes {
		order.Signatures = append(order.Signatures, votes[i].signature...)
	}
	return order, nil
}

// Execute records a vote, and acts when enough groups agree (PROTOCOL B15, B16).
func (m *EmergencyMessage) Execute(h chain.Host) error {
	ex := &execution{Host: h}
	now, b, err := ex.bridge(m.Bridge)
	if err != nil {
		return err
	}
	own := emergencyVote{ex.sender(), now.groupOf(ex.sender()), m.Round, ex.TimeMs(), m.Signature[:]}
	if own.group < 0 {
		return errors.New("not a bridge signer")
	}
	pause, err := readPause(ex.Get, b.Name)
	if err != nil {
		return ex.Fail(err)
	}
	votes, err := now.emergencyVotes(ex.Get, b.Name, m.Action, m.Round)
	if err != nil {
		return ex.Fail(err)
	}
	if m.Action == EmergencyPause {
		next := pause.NextMs[own.group]
		if ex.TimeMs() < next {
			return fmt.Errorf("this group cannot pause again before %s", formatMs(next))
		}
		// Votes from before have caused the group's last pause.
		votes = slices.DeleteFunc(votes, func(v emergencyVote) bool { return v.group != own.group || v.timeMs < next })
	}
	if slices.ContainsFunc(votes, func(v emergencyVote) bool { return v.voter == own.voter }) {
		return errNothingNew
	}
	ex.Charge(signatureAccesses)
	by, ok := ethsig.Recover(b.EmergencyDigest(now.chainID, m.Action, m.Round), m.Signature)
	if !ok || chain.EVMAccount(by) != own.voter {
		return errors.New("signature is not the sender's")
	}
	if err := ex.Set(append(emergencyVotesKey(b.Name, m.Action), own.voter[:]...), own.encode()); err != nil {
		return err
	}
	if now.agreeing(votersOf(append(votes, own))) < m.Action.Groups() {
		return nil
	}
	ex.Emit(EventEmergency, guardFields{b.Name, m.Action.String()})
	opposite := EmergencyPause
	switch m.Action {
	case EmergencyStop:
		return nil // the contract reports each stopped payment
	case EmergencyResume:
		if pause.UntilMs == 0 { // otherwise one member could repeat an old resume, and drop each vote for a pause
			return nil
		}
		pause.UntilMs = 0
	case EmergencyPause:
		length := 1000 * int64(PauseSeconds(b.Delay))
		pause.UntilMs = ex.TimeMs() + length
		pause.NextMs[own.group] = pause.UntilMs + length
		opposite = EmergencyResume
	}
	if err := ex.deleteAll(emergencyVotesKey(b.Name, opposite)); err != nil {
		return err
	}
	return ex.Set(pauseKey(b.Name), pause.encode())
}
