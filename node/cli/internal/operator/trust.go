package operator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// Trust contains the trusted values that blocks and proofs are verified against. Unknown values are zero.
type Trust struct {
	Signers *block.Signers
	ChainID string
	Genesis block.Hash
}

// OpenTrust builds a Trust from the file genesis, or from the genesis file that configFile refers to. hash is the hash
// of block 0 in hex. Any of the arguments may be empty.
func (b *Binary) OpenTrust(genesis, configFile, hash string) (t Trust, err error) {
	g, err := b.OpenGenesis(genesis, configFile)
	if err != nil {
		return t, err
	}
	if g != nil {
		t = Trust{Signers: new(g.Signers()), ChainID: g.ChainID}
	}
	switch {
	case g != nil && hash != "":
		t.Genesis, err = b.ResolveGenesisHash(g, hash)
	case g != nil:
		if t.Genesis, err = b.GenesisHash(g, nil); errors.Is(err, statemachine.ErrNoCode) {
			err = nil // the hash stays unknown
		}
	case hash != "":
		if t.Genesis, err = block.ParseHash(hash); err != nil {
			err = fmt.Errorf("--genesis-hash: %w", err)
		}
	}
	return t, err
}

// checkChain returns an error if the chain ID or genesis hash in a block or proof differs from the trusted value.
func (t Trust) checkChain(id string, genesis block.Hash) error {
	if t.ChainID != "" && t.ChainID != id || !t.Genesis.IsZero() && t.Genesis != genesis {
		return fmt.Errorf("%w: %q with genesis block %s", api.ErrChainMismatch, id, genesis)
	}
	return nil
}

// CheckBlock verifies the hash of b and, if t contains the necessary values, its signature and the chain that it
// belongs to. Block 0 has no signature to verify.
func (t Trust) CheckBlock(ctx context.Context, c *client.Client, b *client.Block) error {
	if _, err := b.Recompute(); err != nil {
		return err
	}
	if t.Signers != nil && b.Height > 0 {
		if err := c.VerifyBlock(ctx, b); err != nil {
			return err
		}
	}
	return t.checkChain(b.ChainID, b.ChainGenesis())
}

// ProofResult is the fact that a valid proof establishes: the value of a key, or its absence, after a given block.
type ProofResult struct {
	OK        bool         `json:"ok"`
	ChainID   string       `json:"chain_id"`
	Genesis   block.Hash   `json:"genesis"`
	Height    block.Height `json:"height"`
	BlockHash block.Hash   `json:"block_hash"`
	Key       api.Hex      `json:"key,omitempty"` // the state key, except for a map entry
	Present   bool         `json:"present"`
	Value     api.Hex      `json:"value"`
	// Account is set if the proof came from an account response.
	Account *api.Account `json:"account,omitempty"`
	// Entry is set if the proof is for an entry of a map.
	Entry *api.MapEntry `json:"entry,omitempty"`
	// KeyLookup is set if the proof is for the record of an idempotency key.
	KeyLookup *api.KeyLookup `json:"key_lookup,omitempty"`
}

// VerifyProof verifies the proof in an API response, and checks that the rest of the response agrees with it.
// t.Signers must be set.
func (t Trust) VerifyProof(data []byte, keys KeysFile) (*ProofResult, error) {
	var kind struct {
		Map            string
		IdempotencyKey string `json:"idempotency_key"`
	}
	switch err := json.Unmarshal(data, &kind); {
	case err == nil && kind.Map != "":
		return t.verifyMapEntry(data, keys)
	case err == nil && kind.IdempotencyKey != "":
		return t.verifyKeyLookup(data, keys)
	}
	p, account, entry, err := api.ReadProof(data)
	switch {
	case err != nil:
		return nil, err
	case account != nil:
		err = client.CheckAccount(account)
	case entry != nil:
		err = entry.Check()
	}
	if err != nil {
		return nil, err
	}
	proven, err := t.verifyState(p, keys)
	if err == nil && account != nil {
		account.Proof = nil
		proven.Account = account
	}
	return proven, err
}

func (t Trust) verifyMapEntry(data []byte, keys KeysFile) (*ProofResult, error) {
	var e api.MapEntry
	if err := json.Unmarshal(data, &e); err != nil {
		return nil, fmt.Errorf("read proof: %w: %w", api.ErrBadProof, err)
	}
	e, err := client.CheckMapEntry(e)
	if err != nil {
		return nil, err
	}
	proven, err := t.verifyState(&e.Proof.Schema, keys)
	if err != nil {
		return nil, err
	}
	e.Proof = nil
	proven.Key, proven.Present, proven.Value, proven.Entry = nil, e.Present, api.Hex(e.Value), &e
	return proven, nil
}

func (t Trust) verifyKeyLookup(data []byte, keys KeysFile) (*ProofResult, error) {
	var l api.KeyLookup
	if err := json.Unmarshal(data, &l); err != nil {
		return nil, fmt.Errorf("read proof: %w: %w", api.ErrBadProof, err)
	}
	if err := client.CheckKeyLookup(&l); err != nil {
		return nil, err
	}
	proven, err := t.verifyState(l.Proof, keys)
	if err != nil {
		return nil, err
	}
	l.Proof = nil
	proven.KeyLookup = &l
	return proven, nil
}

func (t Trust) verifyState(p *api.StateProof, keys KeysFile) (*ProofResult, error) {
	// Check the chain first. Otherwise a proof from another chain would fail with a misleading error about invalid key
	// rotations.
	if err := t.checkChain(p.Header.ChainID, p.ChainGenesis()); err != nil && len(p.Rotations) > 0 {
		return nil, err
	}
	signers, err := keys.Merge(*t.Signers, p.ChainGenesis())
	if err != nil {
		return nil, err
	}
	err = p.Verify(p.ChainGenesis(), signers)
	// Block 0 is not signed, but we can accept it if it matches the trusted genesis hash.
	if err == nil || errors.Is(err, api.ErrUnsigned) && p.Header.Height == 0 && !t.Genesis.IsZero() {
		err = t.checkChain(p.Header.ChainID, p.ChainGenesis())
	}
	if err != nil {
		return nil, err
	}
	return &ProofResult{
		OK: true, ChainID: p.Header.ChainID, Height: p.Header.Height, BlockHash: p.BlockHash, Key: p.Key,
		Genesis: p.ChainGenesis(), Present: p.Present, Value: p.Value,
	}, nil
}

// KeysFile is the path of a saved /v1/keys response, or "" for none. It supplies processor key rotations that a proof
// or a data directory may be missing.
type KeysFile string

// Rotations returns the key rotations in the file, without verifying them.
func (f KeysFile) Rotations() ([]block.Rotation, error) {
	var keys api.Keys
	if f == "" {
		return nil, nil
	}
	data, err := textfile.Read(string(f))
	if err == nil {
		err = json.Unmarshal(data, &keys)
	}
	if err == nil && len(keys.Keys) == 0 {
		err = fmt.Errorf("%s does not contain a response from /v1/keys", f)
	}
	if err != nil {
		return nil, fmt.Errorf("--keys: %w", err)
	}
	return keys.Rotations(), nil
}

// Merge verifies the key rotations in the file, and returns either them or signers, whichever is more up to date.
func (f KeysFile) Merge(signers block.Signers, genesis block.Hash) (block.Signers, error) {
	rotations, err := f.Rotations()
	if err != nil {
		return signers, err
	}
	if signers, err = signers.Merge(genesis, rotations); err != nil {
		err = fmt.Errorf("--keys: %w", err)
	}
	return signers, err
}
