package baseline

import (
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// TestBatchRejectsOnlyTheForgedTransfer verifies that batch verification still checks every signature. The comparison
// with baton would be unfair otherwise.
func TestBatchRejectsOnlyTheForgedTransfer(t *testing.T) {
	const transfers = 8
	const forged = transfers - 1
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	sender := hex.EncodeToString(config.PublicKey(key))
	dir := filepath.Join(t.TempDir(), "cluster")
	fund := map[string]map[string]string{sender: {chain.NativeAsset: "100"}}
	program := config.Program{Name: "baton"}
	files := provision.InitOptions{Out: dir, Nodes: 1, BasePort: 7000, ChainID: "bench", Fund: fund}
	if _, err := provision.Init(program, files); err != nil {
		t.Fatal(err)
	}
	ex, genesis, err := loadGenesis(filepath.Join(dir, "genesis.json"))
	if err != nil {
		t.Fatal(err)
	}
	l, err := newLedger(genesis, ex, 0)
	if err != nil {
		t.Fatal(err)
	}
	entries := []*raft.Log{{Type: raft.LogConfiguration}}
	for nonce := range transfers {
		tx := block.SignTx(key, fmt.Appendf(nil, `{"chain_id":"bench","public_key":%q,"nonce":%d,"messages":`+
			`[{"type":"transfer","to":%[1]q,"asset":"native","amount":"1"}]}`, sender, nonce))
		if nonce == forged {
			tx.Signature[0] ^= 1
		}
		entries = append(entries, &raft.Log{Type: raft.LogCommand, Data: encodeTx(tx)})
	}
	for nonce, result := range l.ApplyBatch(entries)[1:] {
		o := result.(outcome)
		fault, _ := errors.AsType[*statemachine.TxError](o.err)
		if nonce == forged && (fault == nil || fault.Kind != statemachine.BadSignature) {
			t.Errorf("the forged transfer: %+v, want a bad signature", o)
		} else if nonce != forged && (o.err != nil || o.wrong) {
			t.Errorf("transfer %d: %+v", nonce, o)
		}
	}
	if got := l.account(chain.PublicKey(config.PublicKey(key))).Nonce; got != forged {
		t.Errorf("the nonce is %d, want %d", got, forged)
	}
}

func TestSnapshotRestoresTheAccounts(t *testing.T) {
	saved := &ledger{accounts: map[chain.PublicKey]account{{1}: {Nonce: 2, Balance: 3}, {4}: {Balance: 5}}, applied: 6}
	store := raft.NewInmemSnapshotStore()
	sink, err := store.Create(raft.SnapshotVersionMax, saved.applied, 1, raft.Configuration{}, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	s, err := saved.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Persist(sink); err != nil {
		t.Fatal(err)
	}
	_, r, err := store.Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	restored := &ledger{}
	if err := restored.Restore(r); err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(restored.accounts, saved.accounts) || restored.applied != saved.applied {
		t.Errorf("restored %v at %d, want %v at %d", restored.accounts, restored.applied, saved.accounts, saved.applied)
	}
}
