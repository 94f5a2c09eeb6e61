package baseline

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strconv"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/internal/aged"
)

var (
	errOverspend  = errors.New("the balance does not cover the amount")
	errNotPayment = errors.New("not a transfer of the native asset")
)

// account is one account of the ledger.
type account struct {
	Nonce   uint64
	Balance uint64
}

// outcome is the result of one transaction.
type outcome struct {
	index    uint64
	expected uint64 // the account's next nonce, if wrong is true
	wrong    bool   // the transaction's nonce is not the account's next nonce
	err      error
}

// ledger is the replicated state machine.
type ledger struct {
	ex *statemachine.Executor
	// proposed maps the log entries that this node is committing as the leader to their decoded transactions. It saves
	// the leader from decoding a transaction twice, just as baton's leader decodes it only once.
	proposed sync.Map // string to *statemachine.Tx

	mu       sync.RWMutex
	accounts map[chain.PublicKey]account
	applied  uint64
}

var _ raft.BatchingFSM = (*ledger)(nil)

func newLedger(g *chain.Genesis, ex *statemachine.Executor, recipients int) (*ledger, error) {
	l := &ledger{ex: ex, accounts: map[chain.PublicKey]account{}}
	for key, held := range g.Balances {
		n, err := strconv.ParseUint(held[chain.NativeAsset].String(), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("balance of %v: %w", key, err)
		}
		l.accounts[key] = account{Balance: n}
	}
	for i := range recipients {
		l.accounts[aged.Account(i)] = account{Balance: 1}
	}
	return l, nil
}

// encodeTx returns the log entry of a transaction: the signature and the payload.
func encodeTx(tx *block.Tx) []byte {
	return append(append(make([]byte, 0, len(tx.Signature)+len(tx.Payload)), tx.Signature[:]...), tx.Payload...)
}

func decodeTx(data []byte) (*block.Tx, error) {
	if len(data) < block.SignatureBytes {
		return nil, fmt.Errorf("entry of %d bytes", len(data))
	}
	return &block.Tx{Signature: block.Signature(data[:block.SignatureBytes]), Payload: data[block.SignatureBytes:]}, nil
}

// propose remembers the transaction of a log entry until the returned function is called.
func (l *ledger) propose(entry []byte, tx *statemachine.Tx) (forget func()) {
	key := string(entry)
	l.proposed.Store(key, tx)
	return func() { l.proposed.Delete(key) }
}

// parseAll decodes log entries and verifies their signatures in batches, with the code that baton uses for blocks. It
// returns a transaction or an error for each entry.
func (l *ledger) parseAll(entries [][]byte) ([]*statemachine.Tx, []error) {
	txs := make([]*statemachine.Tx, len(entries))
	errs := make([]error, len(entries))
	var raws []*block.Tx
	var positions []int // raws[k] was decoded from entries[positions[k]]
	for i, entry := range entries {
		if tx, ok := l.proposed.Load(string(entry)); ok {
			txs[i] = tx.(*statemachine.Tx)
			continue
		}
		var raw *block.Tx
		if raw, errs[i] = decodeTx(entry); errs[i] == nil {
			raws = append(raws, raw)
			positions = append(positions, i)
		}
	}
	for k, p := range l.ex.ParseAll(raws) {
		txs[positions[k]] = p.Tx
		if p.Fault != nil {
			errs[positions[k]] = p.Fault
		}
	}
	return txs, errs
}

// Apply implements raft.FSM.
func (l *ledger) Apply(e *raft.Log) any { return l.ApplyBatch([]*raft.Log{e})[0] }

// ApplyBatch implements raft.BatchingFSM. It verifies the signatures that this node has not verified before.
func (l *ledger) ApplyBatch(entries []*raft.Log) []any {
	commands := make([][]byte, len(entries))
	for i, e := range entries {
		if e.Type == raft.LogCommand {
			commands[i] = e.Data
		}
	}
	txs, errs := l.parseAll(commands)
	out := make([]any, len(entries))
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, e := range entries {
		o := outcome{index: e.Index, err: errs[i]}
		if txs[i] != nil {
			l.pay(txs[i], &o)
		}
		out[i] = o
		l.applied = e.Index
	}
	return out
}

func (l *ledger) pay(tx *statemachine.Tx, o *outcome) {
	from := l.accounts[tx.Sender()]
	if o.expected = from.Nonce; tx.Nonce() != from.Nonce {
		o.wrong = true
		return
	}
	var sum uint64
	for _, m := range tx.Messages() {
		t, ok := m.Value.(chain.Transfer)
		amount, err := strconv.ParseUint(t.Amount.String(), 10, 64)
		if !ok || err != nil || t.Asset != chain.NativeAsset {
			o.err = errNotPayment
			return
		}
		sum += amount
	}
	if sum > from.Balance {
		o.err = errOverspend
		return
	}
	from.Nonce++
	from.Balance -= sum
	l.accounts[tx.Sender()] = from
	for _, m := range tx.Messages() {
		t := m.Value.(chain.Transfer)
		amount, _ := strconv.ParseUint(t.Amount.String(), 10, 64)
		to := l.accounts[t.To]
		to.Balance += amount
		l.accounts[t.To] = to
	}
}

func (l *ledger) account(key chain.PublicKey) api.Account {
	l.mu.RLock()
	defer l.mu.RUnlock()
	a := l.accounts[key]
	return api.Account{
		PublicKey: key.String(), Nonce: a.Nonce, Height: block.Height(l.applied),
		Balances: map[string]string{chain.NativeAsset: strconv.FormatUint(a.Balance, 10)},
	}
}

// Snapshot implements raft.FSM.
func (l *ledger) Snapshot() (raft.FSMSnapshot, error) {
	fmt.Fprintln(os.Stderr, load.CheckpointStarting)
	l.mu.RLock()
	defer l.mu.RUnlock()
	return &snapshot{Accounts: maps.Clone(l.accounts), Applied: l.applied}, nil
}

// Restore implements raft.FSM.
func (l *ledger) Restore(r io.ReadCloser) error {
	defer r.Close() //nolint:errcheck // only read from
	var s snapshot
	if err := gob.NewDecoder(r).Decode(&s); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accounts = s.Accounts
	l.applied = s.Applied
	return nil
}

type snapshot struct {
	Accounts map[chain.PublicKey]account
	Applied  uint64
}

// Persist implements raft.FSMSnapshot.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if err := gob.NewEncoder(sink).Encode(s); err != nil {
		return errors.Join(fmt.Errorf("snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (s *snapshot) Release() { fmt.Fprintln(os.Stderr, load.CheckpointComplete) }
