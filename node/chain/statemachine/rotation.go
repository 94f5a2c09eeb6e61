package statemachine

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// rotationMessage is the content of [RotateProcessor].
type rotationMessage struct {
	Type string `json:"type"`
	block.Rotation
}

func decodeRotateProcessor(f *chain.Fields) (*rotationMessage, error) {
	m := &rotationMessage{Type: RotateProcessor}
	m.PublicKey = block.Key(f.PublicKey("public_key"))
	m.Serial = f.Uint64("serial")
	m.From = block.Height(f.Uint64("from"))
	m.FoundedTerm = f.Uint64("founded")
	f.Text("acceptance", &m.Acceptance)
	for _, o := range f.Objects("signatures") {
		s := block.KeySignature{PublicKey: block.Key(o.PublicKey("public_key"))}
		o.Text("signature", &s.Signature)
		if err := o.Err(); err != nil {
			return nil, err
		}
		m.Signatures = append(m.Signatures, s)
	}
	return m, f.Err()
}

func (m *rotationMessage) execute(r *execution, ctx *callContext) error {
	if r.included > 0 || m.From != r.height || block.Key(ctx.tx.sender) != m.PublicKey {
		return fmt.Errorf("a key rotation must be the first transaction of block %d, "+
			"and must be sent by the new processor key", m.From)
	}
	signers := r.parent.params.signers
	if _, err := signers.Append(r.genesis, m.Rotation); err != nil {
		return err
	}
	// Checkpoint this state: new nodes reject snapshots signed by an earlier key (internals/keys.md K3).
	r.upgrade = true
	return r.setParam(string(rotationKey(len(signers.Rotations))), m.Encode())
}

func rotationKey(i int) []byte {
	return binary.BigEndian.AppendUint16([]byte(keyRotationPrefix), uint16(i))
}

// Signers returns the history of processor keys up to this state's block. The latest key is the key that signs that
// block.
func (s *State) Signers() block.Signers { return s.params.signers }

// readSigners reads the root keys and the rotations. first is the processor key of the genesis file.
func (p *params) readSigners(first chain.PublicKey, get func(key []byte) ([]byte, bool, error)) error {
	var root chain.SignerSet
	data, ok, err := get([]byte(keyRoot))
	if err != nil {
		return fmt.Errorf("read %s: %w", keyRoot, err)
	}
	if ok {
		if root, ok = decodeSignerSet(data); !ok {
			return fmt.Errorf("%w: %s", ErrBadState, keyRoot)
		}
	}
	p.signers = (&chain.Genesis{Processor: chain.Processor{PublicKey: first}, Root: root}).Signers()
	for i := 0; ; i++ {
		data, ok, err := get(rotationKey(i))
		if err != nil {
			return fmt.Errorf("read rotation %d: %w", i, err)
		}
		if !ok {
			p.processor = chain.PublicKey(p.signers.Latest().PublicKey)
			return nil
		}
		one, err := block.DecodeRotations(data)
		if err != nil || len(one) != 1 {
			return errors.Join(fmt.Errorf("%w: cannot decode key rotation %d", ErrBadState, i), err)
		}
		p.signers.Rotations = append(p.signers.Rotations, one[0])
	}
}

// SignRotation returns a transaction that makes key the processor key, starting with the block after s. formed becomes
// [block.Rotation.FoundedTerm]. It returns [block.ErrBadRotation] if the grant is not valid in state s.
func (e *Executor) SignRotation(s *State, g block.Grant, formed uint64, key ed25519.PrivateKey) (*Tx, error) {
	genesis, err := e.genesisHash()
	if err != nil {
		return nil, err
	}
	if err := s.Signers().CheckGrant(genesis, &g); err != nil {
		return nil, err
	}
	r := s.Signers().Accept(genesis, block.Rotation{Grant: g, From: s.height + 1, FoundedTerm: formed}, key)
	return e.signBuiltin(s, key, rotationMessage{RotateProcessor, r})
}

// ApplyRotation returns the key history s extended by the key rotation in b, or s unchanged if b contains no valid
// rotation that continues it. It does not execute the block, so it needs no App. The caller must have checked the
// block's genesis hash.
func ApplyRotation(s block.Signers, b *block.Block) block.Signers {
	if len(b.Txs) == 0 || !bytes.Contains(b.Txs[0].Payload, []byte(RotateProcessor)) {
		return s
	}
	m, ok := builtinType(RotateProcessor).firstMessage(b.Txs[0]).(*rotationMessage)
	if ok && m.From == b.Header.Height {
		s, _ = s.Append(b.Header.Genesis, m.Rotation) // Append returns s unchanged on error
	}
	return s
}
