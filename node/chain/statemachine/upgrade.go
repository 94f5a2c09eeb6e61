package statemachine

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// Built-in message types that upgrade the chain to a new code version. Each must be alone in its transaction, and Apps
// cannot use these type names.
const (
	// ProposeUpgrade proposes a new version, replacing any earlier proposal. It is signed with the processor key.
	ProposeUpgrade = "propose_upgrade"
	// CancelUpgrade withdraws the pending proposal. It is signed with the processor key.
	CancelUpgrade = "cancel_upgrade"
	// ConfirmUpgrade confirms a specific proposal. It is signed by a listener or an approver.
	ConfirmUpgrade = "confirm_upgrade"
	// InitiateUpgrade changes the chain version. It must be the last transaction in its block (internals/execution.md
	// U5). Only the leader creates it.
	InitiateUpgrade = "initiate_upgrade"
	// ActivateUpgrade migrates the App's state. It must be the first transaction that the new version executes
	// (internals/execution.md U6). Only the leader creates it.
	ActivateUpgrade = "activate_upgrade"
)

// UpgradeMessage is the content of a message that changes the chain version.
type UpgradeMessage struct {
	Type    string `json:"type"`
	Version string `json:"version,omitempty"`
	// ProposedAt is the height of the proposal that a [ConfirmUpgrade] message confirms.
	ProposedAt block.Height `json:"proposed_at,omitempty"`
	// Force sets Proposal.Force. It applies only to [ProposeUpgrade].
	Force bool `json:"force,omitempty"`
}

func decodeUpgrade(typ string, f *chain.Fields) (*UpgradeMessage, error) {
	m := &UpgradeMessage{Type: typ}
	if typ != CancelUpgrade {
		m.Version = f.String("version")
	}
	if typ == ConfirmUpgrade {
		m.ProposedAt = block.Height(f.Uint64("proposed_at"))
	}
	if typ == ProposeUpgrade && f.Has("force") {
		m.Force = f.Bool("force")
	}
	if err := f.Err(); err != nil {
		return nil, err
	}
	if typ != CancelUpgrade && !codec.ValidName(m.Version) {
		return nil, fmt.Errorf("version: %w", chain.ErrBadName)
	}
	return m, nil
}

// Proposal is a pending proposal to upgrade the chain to another code version.
type Proposal struct {
	Version string
	// Height is the height of the block with the proposal.
	Height block.Height
	// Confirmed lists the listeners and approvers that have confirmed the proposal, in the order of confirmation.
	Confirmed []chain.PublicKey
	// Force makes the leader upgrade as soon as a majority of the voters is ready, instead of waiting for all of them
	// (internals/execution.md U7). The others stop at the last block of the old version until they get the new binary.
	Force bool
}

// Confirmations returns how many keys of a set have confirmed the proposal.
func (p *Proposal) Confirmations(of *chain.SignerSet) int {
	n := 0
	for _, k := range of.PublicKeys {
		if slices.Contains(p.Confirmed, k) {
			n++
		}
	}
	return n
}

// The first byte of an encoded proposal, which also records whether it is forced. The layouts are otherwise identical.
const (
	proposalVersion       = 1
	forcedProposalVersion = 2
)

func (p *Proposal) encode() []byte {
	layout := byte(proposalVersion)
	if p.Force {
		layout = forcedProposalVersion
	}
	buf := append([]byte{layout, byte(len(p.Version))}, p.Version...)
	buf = binary.BigEndian.AppendUint64(buf, uint64(p.Height))
	buf = binary.BigEndian.AppendUint16(buf, uint16(len(p.Confirmed)))
	for _, k := range p.Confirmed {
		buf = append(buf, k[:]...)
	}
	return buf
}

// decodeProposal decodes the output of encode.
func decodeProposal(data []byte) (*Proposal, bool) {
	const keyBytes = len(chain.PublicKey{})
	if len(data) < 2 || data[0] != proposalVersion && data[0] != forcedProposalVersion ||
		len(data) < 2+int(data[1])+8+2 {
		return nil, false
	}
	p := &Proposal{Version: string(data[2 : 2+int(data[1])]), Force: data[0] == forcedProposalVersion}
	data = data[2+len(p.Version):]
	p.Height = block.Height(binary.BigEndian.Uint64(data))
	n := int(binary.BigEndian.Uint16(data[8:]))
	if data = data[10:]; len(data) != n*keyBytes {
		return nil, false
	}
	for ; len(data) > 0; data = data[keyBytes:] {
		p.Confirmed = append(p.Confirmed, chain.PublicKey(data[:keyBytes]))
	}
	return p, codec.ValidName(p.Version)
}

// Proposal returns the pending upgrade proposal, or nil if there is none. The caller must not modify it.
func (s *State) Proposal() *Proposal { return s.params.proposal }

// OutgoingVersion returns the outgoing version if this is the state after its last block, so that the next block
// activates an upgrade. Otherwise it returns "".
func (s *State) OutgoingVersion() string { return s.params.switchFrom }

// AppVersion returns the code version that wrote the App's data in this state. It equals [State.ChainVersion], except
// between InitiateUpgrade and ActivateUpgrade, when it is still the old version.
func (s *State) AppVersion() string { return cmp.Or(s.OutgoingVersion(), s.ChainVersion()) }

// ProposalProblem explains why the proposed upgrade cannot proceed yet, or returns "" if it has enough confirmations.
func (s *State) ProposalProblem() string {
	p := s.params.proposal
	if p == nil {
		return "no upgrade is proposed"
	}
	var parts []string
	for _, g := range []struct {
		name string
		set  *chain.SignerSet
	}{{"listeners", &s.params.listeners}, {"approvers", &s.params.approvers}} {
		if g.set.Quorum == 0 {
			continue
		}
		have := p.Confirmations(g.set)
		if have >= g.set.Quorum {
			return ""
		}
		parts = append(parts, fmt.Sprintf("%d of %d %s", have, g.set.Quorum, g.name))
	}
	if len(parts) == 0 {
		return ""
	}
	return "confirmed by " + strings.Join(parts, " and ")
}

// VersionRange is a range of blocks that one code version has executed.
type VersionRange struct {
	Version string
	// From and To are the heights of the first and the last block. To is 0 for the current version.
	From, To block.Height
}

// Versions returns the code versions of the chain, the oldest first.
func (s *State) Versions() []VersionRange {
	all := append(slices.Clone(s.params.pastVersions), VersionRange{Version: s.params.chainVersion})
	all[0].From = 1
	for i := range all[1:] {
		all[i+1].From = all[i].To + 1
	}
	return all
}

// readVersions returns the chain's previous versions, oldest first, each with the height of its last block.
func readVersions(tree *merkle.Map) (all []VersionRange, err error) {
	var bad error
	from := []byte(keyPastVersionPrefix)
	err = tree.Range(from, codec.PrefixEnd(from), func(key, value []byte) bool {
		if len(value) != 8 {
			bad = fmt.Errorf("%w: %s has an invalid length of %d bytes", ErrBadState, key, len(value))
			return false
		}
		all = append(all, VersionRange{
			Version: string(key[len(keyPastVersionPrefix):]),
			To:      block.Height(binary.BigEndian.Uint64(value)),
		})
		return true
	})
	if err := errors.Join(err, bad); err != nil {
		return nil, fmt.Errorf("read versions: %w", err)
	}
	slices.SortFunc(all, func(a, b VersionRange) int { return cmp.Compare(a.To, b.To) })
	return all, nil
}

// readUpgrade reads the pending upgrade proposal, and the outgoing version of an upgrade in progress.
func (p *params) readUpgrade(get func(key []byte) ([]byte, bool, error)) error {
	from, _, err := get([]byte(keySwitch))
	if err != nil {
		return fmt.Errorf("read %s: %w", keySwitch, err)
	}
	p.switchFrom = string(from)
	data, ok, err := get([]byte(keyUpgrade))
	if err != nil {
		return fmt.Errorf("read %s: %w", keyUpgrade, err)
	}
	if ok {
		if p.proposal, ok = decodeProposal(data); !ok {
			return fmt.Errorf("%w: %s", ErrBadState, keyUpgrade)
		}
	}
	return nil
}

// upgradeBlocker explains why an upgrade prevents tx from being next in this block, or returns "" if it does not.
// Nothing may follow InitiateUpgrade in its block (internals/execution.md U5), and the first block of a new version
// must start with ActivateUpgrade (internals/execution.md U6).
func (ex *execution) upgradeBlocker(tx *Tx) string {
	switch {
	case ex.initiated:
		return InitiateUpgrade + " must be the last transaction in its block"
	case ex.parent.params.switchFrom != "" && ex.included == 0 && tx.messages[0].Type != ActivateUpgrade:
		return fmt.Sprintf("the first block of version %s must start with %s", ex.parent.params.chainVersion,
			ActivateUpgrade)
	}
	return ""
}

func (m *UpgradeMessage) execute(r *execution, ctx *callContext) error {
	if err := m.apply(r, ctx); err != nil {
		return err
	}
	r.upgrade = true // set only on success, because a rollback would not reset it
	return nil
}

func (m *UpgradeMessage) apply(r *execution, ctx *callContext) error {
	now, err := r.params()
	if err != nil {
		return err
	}
	open := now.proposal
	if m.Type != ConfirmUpgrade && ctx.tx.sender != now.processor {
		return errors.New("the upgrade message is not signed by the processor key")
	}
	switch m.Type {
	case ProposeUpgrade:
		return r.proposeUpgrade(m)
	case CancelUpgrade:
		if open == nil {
			return fmt.Errorf("no upgrade is proposed, and the chain is already running version %s: "+
				"to undo a completed upgrade, see coding/upgrades.md#rolling-back", now.chainVersion)
		}
		return r.setParam(keyUpgrade, nil)
	case ConfirmUpgrade:
		return r.confirmUpgrade(ctx.tx.sender, m, now)
	case InitiateUpgrade:
		return r.initiateUpgrade(m, now)
	case ActivateUpgrade:
		return r.activateUpgrade(ctx, m)
	}
	panic("statemachine: unknown upgrade message " + m.Type)
}

// setParam changes a chain parameter, or deletes it if value is nil. It makes finish reload all parameters.
func (ex *execution) setParam(key string, value []byte) error {
	ex.paramsChanged = true
	return ex.overlay.set([]byte(key), value)
}

// VersionProblem explains why the chain can never upgrade to version, or returns "" if it can. A version name cannot
// be reused (internals/execution.md U8).
func (s *State) VersionProblem(version string) string {
	if version == s.ChainVersion() {
		return fmt.Sprintf("the chain is already running version %s", version)
	}
	for _, v := range s.Versions() {
		if v.Version == version {
			return fmt.Sprintf("version %s was already used for blocks %d to %d: choose a new code version",
				v.Version, v.From, v.To)
		}
	}
	return ""
}

func (ex *execution) proposeUpgrade(m *UpgradeMessage) error {
	if problem := ex.parent.VersionProblem(m.Version); problem != "" {
		return errors.New(problem)
	}
	return ex.setParam(keyUpgrade, (&Proposal{Version: m.Version, Height: ex.height, Force: m.Force}).encode())
}

func (ex *execution) confirmUpgrade(sender chain.PublicKey, m *UpgradeMessage, now *params) error {
	open := now.proposal
	switch {
	case open == nil:
		return errors.New("no upgrade is proposed")
	case open.Version != m.Version || open.Height != m.ProposedAt:
		return fmt.Errorf("the confirmation does not match the current proposal, which is version %s (block %d): "+
			"review that proposal before confirming again",
			open.Version, open.Height)
	case !slices.Contains(now.listeners.PublicKeys, sender) && !slices.Contains(now.approvers.PublicKeys, sender):
		return fmt.Errorf("key %s cannot confirm an upgrade, because it is not a listener or approver key", sender)
	case slices.Contains(open.Confirmed, sender):
		return errors.New("this key has already confirmed the proposal")
	}
	confirmed := *open
	confirmed.Confirmed = append(slices.Clone(open.Confirmed), sender)
	return ex.setParam(keyUpgrade, confirmed.encode())
}

func (ex *execution) initiateUpgrade(m *UpgradeMessage, now *params) error {
	// includes confirmations made earlier in this block
	if problem := (&State{params: now}).ProposalProblem(); problem != "" {
		return errors.New(problem)
	}
	if open := now.proposal; open.Version != m.Version {
		return fmt.Errorf("cannot switch to version %s: the current proposal is version %s (block %d)",
			m.Version, open.Version, open.Height)
	}
	old := ex.parent.params.chainVersion
	if err := errors.Join(
		ex.setVersion(old, m.Version, ex.height),
		ex.setParam(keySwitch, []byte(old)),
		ex.setParam(keyUpgrade, nil),
	); err != nil {
		return err
	}
	ex.initiated = true
	return nil
}

// setVersion makes next the chain's version, and records the last block of the old one.
func (ex *execution) setVersion(old, next string, last block.Height) error {
	return errors.Join(ex.setParam(keyChainVersion, []byte(next)),
		ex.setParam(keyPastVersionPrefix+old, binary.BigEndian.AppendUint64(nil, uint64(last))))
}

func (ex *execution) activateUpgrade(ctx *callContext, m *UpgradeMessage) error {
	p := ex.parent.params
	if p.switchFrom == "" || ex.included > 0 || m.Version != p.chainVersion {
		return fmt.Errorf("version %s can be activated only in its first block", m.Version)
	}
	if err := ex.setParam(keySwitch, nil); err != nil {
		return err
	}
	if err := ex.beginMigrations(); err != nil {
		return err
	}
	if len(ex.code.MigrateFrom) == 0 {
		return nil
	}
	migrate, ok := ex.code.MigrateFrom[p.switchFrom]
	if !ok {
		return fmt.Errorf("version %s has a migration from %s, but the chain is upgrading from %s: "+
			"remove the OnMigrate if it was copied from an earlier version, or add one for the running version",
			m.Version, strings.Join(slices.Sorted(maps.Keys(ex.code.MigrateFrom)), " and "), p.switchFrom)
	}
	ex.overlay.accessEnd = math.MaxInt // the access limit applies only to client transactions
	own := *ctx
	own.tx = nil // hide the transaction, so that migrate sees the same Context as in a trial
	if err := ex.callApp(func() error { return migrate(own.public()) }); err != nil {
		return fmt.Errorf("the migration from %s failed: %w", p.switchFrom, err)
	}
	return nil
}

// Upgrade returns the transaction's upgrade message, or nil if it has none.
func (t *Tx) Upgrade() *UpgradeMessage {
	m, _ := t.messages[0].builtin.(*UpgradeMessage)
	return m
}

// LeaderOnly reports whether only the leader may create this transaction. Nodes never accept such a transaction from a
// client.
func (t *Tx) LeaderOnly() bool {
	first := &t.messages[0]
	return first.builtin != nil && slices.Contains(leaderOnlyTypes(), builtinType(first.Type))
}

// SignUpgrade returns a transaction with an upgrade message that can be executed on state s, signed with key.
func (e *Executor) SignUpgrade(s *State, key ed25519.PrivateKey, m UpgradeMessage) (*Tx, error) {
	return e.signBuiltin(s, key, m)
}

// signBuiltin builds and signs a transaction that contains the single built-in message m.
func (e *Executor) signBuiltin(s *State, key ed25519.PrivateKey, m any) (*Tx, error) {
	sender := chain.PublicKey(key.Public().(ed25519.PublicKey))
	account, err := s.Account(sender)
	if err != nil {
		return nil, err
	}
	genesis, err := e.genesisHash()
	if err != nil {
		return nil, err
	}
	payload, err := json.Marshal(struct {
		ChainID  string `json:"chain_id"`
		Genesis  string `json:"genesis"`
		Sender   string `json:"public_key"`
		Nonce    uint64 `json:"nonce"`
		Messages []any  `json:"messages"`
	}{s.ChainID(), genesis.String(), sender.String(), account.Nonce, []any{m}})
	if err != nil {
		return nil, fmt.Errorf("encode a message: %w", err)
	}
	return e.Parse(block.SignTx(key, payload))
}

// TryMigrate performs a trial upgrade of s to the given version, including the first step of any [chain.MovedMap]
// migration, and returns the resulting state root. Nothing is persisted. Nodes with the same code get the same root for
// the same state. It can return [ErrNoCode], [chain.ErrMapChanged], or the error from the migration. Canceling ctx
// stops it at the next state access.
//
// If s is the state after the [InitiateUpgrade] for version, the [chain.OnMigrate] function sees exactly what it will
// see in the next block, provided that this block has the timestamp of s.
func (e *Executor) TryMigrate(ctx context.Context, s *State, version string) (block.Hash, error) {
	r, err := e.migrate(ctx, s, version)
	if err != nil {
		return block.Hash{}, err
	}
	if _, err := r.tryStep(); err != nil {
		return block.Hash{}, err
	}
	tree, _, err := r.overlay.commit()
	if err != nil {
		return block.Hash{}, err
	}
	after := *s
	after.tree = tree
	if err := r.code.checkMapMigrations(ctx, &after, sampleBytes); err != nil {
		return block.Hash{}, err
	}
	return block.Hash(tree.Root()), nil
}

// migrate checks that version can read the maps in s, and then runs its OnMigrate function on s as a trial.
func (e *Executor) migrate(ctx context.Context, s *State, version string) (*execution, error) {
	if err := e.checkState(ctx, s, version, sampleBytes); err != nil {
		return nil, err
	}
	after := *s
	initiated := s.OutgoingVersion() != "" && s.ChainVersion() == version
	if !initiated {
		p := *s.params
		p.chainVersion = version
		p.switchFrom = s.params.chainVersion
		p.proposal = nil
		after.params = &p
	}
	r, err := e.newExecution(&after, s.timeMs)
	if err != nil {
		return nil, err
	}
	r.overlay.ctx = ctx
	r.trial = !initiated
	var fault error
	err = r.forEach(1, func(int) error {
		r.overlay.begin()
		own := &callContext{overlay: r.overlay, app: r.code.app.Name, height: r.height, timeMs: r.timeMs}
		fault = r.activateUpgrade(own, &UpgradeMessage{Type: ActivateUpgrade, Version: version})
		return r.overlay.err
	}, func(_ int, exited *TxError) error {
		fault = exited
		return nil
	})
	if ctx.Err() != nil {
		return nil, fmt.Errorf("the migration took too long (%w): migrate large maps with chain.MovedMap, "+
			"which has no time limit", ctx.Err())
	}
	return r, errors.Join(err, fault)
}
