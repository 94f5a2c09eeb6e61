package archive

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError requires an error that contains want, or no error if want is empty.
func wantError(t *testing.T, name string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got %v, want %q", name, err, want)
	}
}

func newImporter(t *testing.T, g *chain.Genesis) *Importer {
	t.Helper()
	im, err := NewImporter(t.Context(), storetest.Open(t, vfs.NewMem()), executor(t, g), limits())
	must(t, err)
	return im
}

// editedSource replaces the block that belongs to the only checkpoint of a Source.
type editedSource struct {
	Source
	final      block.Final
	checkpoint blockstore.Checkpoint
}

func editSource(t *testing.T, s *blockstore.Store, key ed25519.PrivateKey, edit func(*block.Header)) *editedSource {
	t.Helper()
	cp, _ := s.Checkpoint()
	f, err := s.Final(cp.Height)
	must(t, err)
	header := f.Block.Header
	edit(&header)
	f.Block = block.New(header, f.Block.Txs)
	f.Signature, cp.Hash = block.Sign(key, f.Block.Hash()), f.Block.Hash()
	return &editedSource{s, f, cp}
}

func keepHeader(*block.Header)       {}
func changeProposer(h *block.Header) { h.Proposer = "node2" }

func (s *editedSource) Final(h block.Height) (block.Final, error) {
	if h == s.checkpoint.Height {
		return s.final, nil
	}
	return s.Source.Final(h)
}

func (s *editedSource) FinalWithoutEvents(h block.Height) (block.Final, error) { return s.Final(h) }

func (s *editedSource) Block(h block.Height) (*block.Block, error) {
	if h == s.checkpoint.Height {
		return s.final.Block, nil
	}
	return s.Source.Block(h)
}

func (s *editedSource) Checkpoints() ([]blockstore.Checkpoint, error) {
	return []blockstore.Checkpoint{s.checkpoint}, nil
}

// stateArchive exports the checkpoint without verifying its block. The extra nodes precede those of the state.
func (s *editedSource) stateArchive(t *testing.T, extraNodes ...[]byte) io.Reader {
	t.Helper()
	plan, errPlan := newPlan(s, Range{State: true, Single: true})
	enc, err := newEncoder()
	must(t, errors.Join(errPlan, err))
	var file bytes.Buffer
	out := &writer{w: &file, enc: enc}
	must(t, out.writeHeader(plan.head))
	must(t, errors.Join(out.writeBlock(s.final.Block, s.final.Signature), out.writeEvents(s.final.Events)))
	for _, node := range extraNodes {
		must(t, out.writeNode(node))
	}
	must(t, errors.Join(exportState(t.Context(), out, s, s.checkpoint), out.finish()))
	return &file
}

func TestExportChecksHashes(t *testing.T) {
	src := source(t, 14)
	otherHash := editSource(t, src, processor, keepHeader)
	otherHash.checkpoint.Hash[0]++
	for name, tt := range map[string]struct {
		src                      Source
		wantArchive, wantHistory string
	}{
		"genuine":         {editSource(t, src, processor, keepHeader), "", ""},
		"fork":            {editSource(t, src, processor, changeProposer), "does not link", "does not link"},
		"checkpoint hash": {otherHash, "does not belong", ""},
		"state root": {
			editSource(t, src, processor, func(h *block.Header) { h.StateRoot[0]++ }), "does not belong", "does not link",
		},
	} {
		_, err := Export(t.Context(), io.Discard, tt.src, signers, Range{State: true})
		wantError(t, name, err, tt.wantArchive)
		history, err := NewHistoryWriter(io.Discard)
		must(t, err)
		err = history.copyRange(t.Context(), tt.src, signers, block.HeightRange{From: 1, To: 12}, historyBytes)
		wantError(t, name, errors.Join(err, history.Close()), tt.wantHistory)
	}
}

func TestImportChecksState(t *testing.T) {
	src := source(t, 14)
	genuine, unsigned := editSource(t, src, processor, keepHeader), editSource(t, src, user, keepHeader)
	otherChain := editSource(t, src, processor, func(h *block.Header) { h.Genesis[0]++ })
	for name, tt := range map[string]struct {
		imported block.Height
		state    io.Reader
		want     string
	}{
		"genuine":                {0, genuine.stateArchive(t), ""},
		"wrong key":              {0, unsigned.stateArchive(t), "not signed"},
		"other chain":            {0, otherChain.stateArchive(t), "not signed"},
		"foreign node":           {0, genuine.stateArchive(t, []byte("node")), ErrRefused.Error()},
		"not linked":             {5, genuine.stateArchive(t), "starts with the state of block 10"},
		"known block":            {12, genuine.stateArchive(t), ""},
		"known block, wrong key": {12, unsigned.stateArchive(t), "not signed"},
		"fork":                   {12, editSource(t, src, processor, changeProposer).stateArchive(t), "the directory has"},
	} {
		im := newImporter(t, genesis())
		if tt.imported > 0 {
			must(t, im.Read(t.Context(), bytes.NewReader(export(t, src, Range{To: tt.imported}))))
		}
		wantError(t, name, im.Read(t.Context(), tt.state), tt.want)
	}
}

func TestImportRefusesForks(t *testing.T) {
	ctx, src, noCheckpoints := t.Context(), source(t, 14), limits()
	noCheckpoints.State.CheckpointBlocks = 1000 // a checkpoint would flush the buffered block
	im, err := NewImporter(ctx, newImporter(t, genesis()).store, executor(t, genesis()), noCheckpoints)
	must(t, err)
	genuine, fork := editSource(t, src, processor, keepHeader).final, editSource(t, src, processor, changeProposer).final
	im.RejectAbandoned(9, genuine.Block.Header.Term)
	wantError(t, "abandoned term", im.Read(ctx, bytes.NewReader(export(t, src, Range{}))), "block 10 is on a fork")
	im.RejectAbandoned(10, genuine.Block.Header.Term)
	must(t, errors.Join(im.Add(ctx, genuine), im.Add(ctx, genuine)))
	wantError(t, "buffered block", im.Add(ctx, fork), "two different blocks")
	must(t, errors.Join(im.flush(ctx), im.Add(ctx, genuine)))
	wantError(t, "stored block", im.Add(ctx, fork), "the directory has")

	other := genesis()
	other.ChainID = "other"
	_, err = NewImporter(ctx, im.store, executor(t, other), limits())
	wantError(t, "resuming with another genesis file", err, "the directory has genesis hash")
}

func TestImportChecksRotations(t *testing.T) {
	g, root := genesis(), storetest.Key(9)
	g.Root = chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{pub(root)}}
	// rotated imports one block for each seed, in which the root key installs the key with that seed.
	rotated := func(seeds ...byte) *Importer {
		im := newImporter(t, g)
		for i, seed := range seeds {
			key := storetest.Key(seed)
			grant := block.Grant{PublicKey: block.KeyOf(key), Serial: uint64(i + 1)}
			grant.Sign(im.genesis.Hash(), root)
			tx, err := im.ex.SignRotation(im.State(), grant, 0, key)
			must(t, err)
			spec := statemachine.BuildSpec{Proposer: "node1", Term: 1, MaxBytes: 1 << 20, MaxTxs: 1}
			b, _, _, err := im.ex.Build(im.State(), spec, []*statemachine.Tx{tx})
			must(t, err)
			must(t, im.Add(t.Context(), block.Final{Block: b, Signature: block.Sign(key, b.Hash())}))
		}
		return im
	}
	src := rotated(10, 11)
	_, errFinish := src.Finish()
	var state bytes.Buffer
	_, err := Export(t.Context(), &state, src.store, src.signers, Range{State: true})
	must(t, errors.Join(errFinish, err))
	for name, tt := range map[string]struct {
		into    *Importer
		trusted []block.Rotation
		want    string
	}{
		"same keys":        {rotated(), src.signers.Rotations, ""},
		"invalid keys":     {rotated(), src.signers.Rotations[1:], block.ErrBadRotation.Error()},
		"conflicting keys": {rotated(), rotated(10, 20).signers.Rotations, block.ErrKeyConflict.Error()},
		"revoked key":      {rotated(), rotated(10, 20, 21).signers.Rotations, "not signed"},
		"shorter chain":    {rotated(10), nil, ""},
		"shorter fork":     {rotated(20), nil, "the key rotations in the state"},
	} {
		tt.into.AllowSkipAhead()
		tt.into.TrustRotations(tt.trusted)
		wantError(t, name, tt.into.Read(t.Context(), bytes.NewReader(state.Bytes())), tt.want)
	}
}

// Both formats end with a checksum, so only its verification can notice a change to the last byte.
func TestChecksums(t *testing.T) {
	var buf bytes.Buffer
	w, err := NewHistoryWriter(&buf)
	must(t, err)
	_, err = w.enc.Write(appendField(nil, nil))
	must(t, errors.Join(err, w.enc.Flush(), w.enc.Close())) // flush, so that the end marker is read before the checksum
	file, history := export(t, source(t, 3), Range{}), buf.Bytes()
	for _, want := range []string{"", errFormat.Error()} {
		_, err := importAll(t, vfs.NewMem(), file)
		wantError(t, "archive", err, want)
		_, err = readAll(history)
		wantError(t, "history", err, want)
		file[len(file)-1]++
		history[len(history)-1]++
	}
}

func TestHeaderChecksBlockZero(t *testing.T) {
	zero := storetest.Chain(0)[0]
	for hash, want := range map[block.Hash]string{zero.Hash(): "", {1}: "invalid block 0"} {
		_, err := decodeHeader((&Header{Genesis: hash, Zero: zero, From: 1, To: 1}).encode())
		wantError(t, hash.String(), err, want)
	}
	encoded := (&Header{Genesis: zero.Hash(), Zero: zero, From: 1, To: 1}).encode()
	_, err := decodeHeader(bytes.TrimSuffix(encoded, zero.Encode()))
	wantError(t, "header without block 0", err, "invalid block 0")
}

func TestSignedForkIsNotAParent(t *testing.T) {
	src := source(t, 14)
	child, err := src.Block(11)
	must(t, err)
	parent := editSource(t, src, processor, keepHeader).final
	fork := parent // with the signature of the genuine block
	fork.Block = editSource(t, src, processor, changeProposer).final.Block
	if !IsSignedParent(parent, child, signers) || IsSignedParent(fork, child, signers) {
		t.Error("want only the genuine block to be the parent")
	}
}
