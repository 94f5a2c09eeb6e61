package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
)

// ErrRevoked is returned for a state whose signer the chain has replaced: a thief may have made it.
var ErrRevoked = errors.New("its processor key does not count any more")

// Key is the content of a backup key file. It is all that a restore trusts.
type Key struct {
	Identity *age.X25519Identity
	// Source is [chain.Executor.GenesisSource]. The genesis file names the first processor key and the root keys.
	Source block.Hash
}

func (k Key) opens(prefix string) bool {
	return strings.HasSuffix(prefix, api.BackupKeyID(k.Identity.Recipient().String()))
}

// Trust has what [Survey.Open] judges a state by.
type Trust struct {
	Key Key
	// Apps and Modules are those of the program. No result of an App is needed, see PROTOCOL F7.
	Apps    []chain.App
	Modules []chain.Module
	// Rotations are the key rotations that the operator knows of, in addition to those in the backup store.
	Rotations []block.Rotation
	// AcceptRevoked ignores all rotations but those of the state itself.
	AcceptRevoked bool
	// AcceptUnread ignores other states that the store cannot deliver, although they might revoke the signer.
	AcceptUnread bool
}

// State is a state whose block and manifest are those of a processor of the chain. The caller must close it.
type State struct {
	io.Closer
	*Manifest
	Name string
	// Zero is block 0, and Block the block of the state. Signer has signed it, and signs from the height SignerFrom on.
	Zero, Block *block.Block
	Signer      ed25519.PrivateKey
	SignerFrom  block.Height
	// Archive reads the block and the state, which only Install verifies. Either can be used once.
	Archive io.Reader

	file     *storedFile
	executor *chain.Executor
	signers  block.Signers
}

// Open opens a state and judges it (PROTOCOL F8). The error may be [ErrRevoked] or [ErrUnreadable].
func (s *Survey) Open(ctx context.Context, name string, t Trust) (*State, error) {
	if len(s.unread) > 0 && !t.AcceptUnread {
		return nil, fmt.Errorf("%w (unread states: %d)", s.unread[0], len(s.unread))
	}
	state, err := s.open(ctx, name, t)
	if err != nil {
		return nil, err
	}
	if err := s.addAddresses(ctx, state, t); err != nil {
		return nil, errors.Join(err, state.Close())
	}
	return state, nil
}

func (s *Survey) open(ctx context.Context, name string, t Trust) (*State, error) {
	file, err := openFile(ctx, s.store, name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	state := &State{Closer: file, Name: name, file: file}
	err = file.explain(state.read(file, t))
	if err == nil && !t.AcceptRevoked {
		err = s.checkSigner(state, t.Rotations)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), file.Close())
	}
	return state, nil
}

// read reads a state up to its block, and follows the way from the key file to the manifest.
func (s *State) read(file io.Reader, t Trust) error {
	h, err := readHead(file)
	if err != nil {
		return err
	}
	if s.Manifest, s.Archive, err = readManifest(file, t.Key.Identity); err != nil {
		return err
	}
	genesis, err := chain.ParseGenesis(s.Genesis, t.Modules...)
	if err != nil {
		return err
	}
	if s.executor, err = chain.New(genesis, t.Apps...); err != nil {
		return err
	}
	if s.executor.GenesisSource() != t.Key.Source {
		return errors.New("its genesis file, or the name of this program's application, is not that of the backup key")
	}
	first, err := s.readBlock()
	if err != nil {
		return err
	}
	if err := s.recordBlockZero(genesis, t); err != nil {
		return err
	}
	if s.signers, err = h.signers(genesis.Signers()); err != nil || h.genesis != s.Zero.Hash() {
		return damaged(cmp.Or(err, errors.New("its head has another block 0")))
	}
	// The state was chosen by its name. An old one must not pass for the newest.
	named, _ := parseState(s.Name)
	if named.height != s.Block.Header.Height || named.time.UnixMilli() != s.Time.UnixMilli() {
		return fmt.Errorf("forged or renamed: it has %v", stateFile{height: s.Block.Header.Height, time: s.Time})
	}
	// Everybody can encrypt for the recipient, and the blocks are public. Only a processor has the private key.
	s.Signer = s.signer(first)
	if s.Signer == nil || block.KeyOf(s.Signer) != s.signers.At(s.Block.Header.Height) ||
		s.Block.Header.Genesis != s.Zero.Hash() || s.Origin.Genesis != s.Zero.Hash() {
		return errors.New("forged: no processor of the chain has made it")
	}
	signer, _ := s.signers.Find(block.KeyOf(s.Signer))
	s.SignerFrom = signer.From
	return nil
}

// readBlock sets Zero and Block from the beginning of Archive, which stays unread.
func (s *State) readBlock() (first archive.Entry, err error) {
	var start bytes.Buffer
	r, err := archive.NewReader(io.TeeReader(s.Archive, &start))
	if err != nil {
		return first, damaged(err)
	}
	defer r.Close()
	if h := r.Header(); h.Zero == nil || h.Zero.Header.StateRoot.IsZero() || !h.State || h.From != h.To {
		return first, errors.New("forged: its archive is not that of one state")
	}
	if first, err = r.Next(); err != nil {
		return first, damaged(err)
	}
	s.Zero = r.Header().Zero
	s.Block = first.Block
	s.Archive = io.MultiReader(&start, s.Archive)
	return first, nil
}

// signer returns the private key of the manifest that has signed a block, or nil.
func (m *Manifest) signer(e archive.Entry) ed25519.PrivateKey {
	for _, key := range m.Origin.Keys {
		if len(key) != ed25519.PrivateKeySize {
			continue
		}
		key = ed25519.NewKeyFromSeed(key.Seed()) // the public half of the bytes proves nothing
		if public := block.KeyOf(key); block.VerifySignature(public[:], e.Block.Hash(), e.Signature) {
			return key
		}
	}
	return nil
}

// checkSigner returns ErrRevoked if a rotation in the store, or from the operator, discredits a state's signer.
func (s *Survey) checkSigner(state *State, known []block.Rotation) error {
	others, err := block.Signers{First: state.signers.First, Root: state.signers.Root}.Merge(state.Zero.Hash(), known)
	if err == nil {
		err = state.checkRotations(others, true)
	}
	if err != nil {
		return err
	}
	for _, h := range s.heads {
		// The head's own hash of block 0 counts: with another block 0 a thief could make all rotations look invalid.
		if others, err := h.signers(state.signers); err != nil {
			s.fault(h.state, damaged(err))
		} else if err := state.checkRotations(others, prefixIn(h.state) == prefixIn(state.Name)); err != nil {
			return fmt.Errorf("%w, as %s shows", err, h.state)
		}
	}
	return nil
}

// checkRotations compares the signer of a state with another verified list. A grant of the root keys counts from every
// history of the chain. Other rotations count only from the same one, because a recovery may have lost them.
func (s *State) checkRotations(other block.Signers, sameHistory bool) error {
	if signer, _ := s.signers.Find(block.KeyOf(s.Signer)); other.Newest().Serial > signer.Serial {
		return fmt.Errorf("%w: the root keys have revoked it", ErrRevoked)
	}
	if !sameHistory {
		return nil
	}
	height := s.Block.Header.Height
	newer, err := s.signers.Merge(s.Zero.Hash(), other.Rotations)
	if err != nil || newer.At(height) != block.KeyOf(s.Signer) {
		return fmt.Errorf("%w: block %d has another key", ErrRevoked, height)
	}
	return nil
}

// recordBlockZero makes the genesis file record the state's block 0, to which the state's signed block links. The file
// may lack a record, and the hash in the backup key does not cover it.
func (s *State) recordBlockZero(genesis *chain.Genesis, t Trust) (err error) {
	record := chain.BlockZeroRecord{Source: t.Key.Source, StateRoot: s.Zero.Header.StateRoot}
	if genesis.BlockZero == record {
		return nil
	}
	genesis.BlockZero = record
	if s.Genesis, err = json.MarshalIndent(genesis, "", "  "); err != nil {
		return err
	}
	s.executor, err = chain.New(genesis, t.Apps...)
	return err
}

// addAddresses adds the addresses in the highest good state of each prefix to the origin of a state. Members may have
// moved since, or the cluster of an earlier restore may run.
func (s *Survey) addAddresses(ctx context.Context, to *State, t Trust) error {
	for _, prefix := range s.Prefixes {
		for _, file := range s.states[prefix] {
			if file.name == to.Name || !t.Key.opens(prefix) {
				break
			}
			other, err := s.open(ctx, file.name, t)
			if errors.Is(err, ErrUnreadable) && !t.AcceptUnread {
				return err
			}
			if err == nil {
				to.Origin.Addresses = append(to.Origin.Addresses, other.Origin.Addresses...)
				_ = other.Close() // only read from
				break
			}
		}
	}
	slices.Sort(to.Origin.Addresses)
	to.Origin.Addresses = slices.Compact(to.Origin.Addresses)
	return nil
}

// Install verifies the state by installing it in an empty block store, and returns it.
func (s *State) Install(ctx context.Context, store *blockstore.Store) (*chain.State, error) {
	im, err := archive.NewImporter(ctx, store, s.executor, settings.Default())
	if err == nil {
		err = im.Read(ctx, s.Archive)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Name, s.file.explain(err))
	}
	st := im.State()
	if !s.executor.CanExecute(st) {
		return nil, fmt.Errorf("%s: %w: the chain runs %s, and this program has %s", s.Name, chain.ErrNoCode,
			st.ChainVersion(), strings.Join(s.executor.CodeVersions(), ", "))
	}
	return st, nil
}
