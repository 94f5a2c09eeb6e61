package archive

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

// Open opens the archive of a range of some node's chain, as [Export] writes it. It returns [ErrNothing] for a range
// without final blocks, and [blockstore.ErrPruned] for a range whose blocks are pruned.
type Open func(ctx context.Context, r Range) (io.ReadCloser, error)

// Pipe returns a function that opens archives of src.
func Pipe(src Source, signers block.Signers) Open {
	return func(ctx context.Context, r Range) (io.ReadCloser, error) {
		p, err := newPlan(src, r)
		if err != nil {
			return nil, fmt.Errorf("export: %w", err)
		}
		in, out := io.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			buf := bufio.NewWriterSize(out, frameBytes)
			_, err := p.write(ctx, buf, src, signers)
			if err == nil {
				err = buf.Flush()
			}
			out.CloseWithError(err)
		}()
		return &pipedArchive{in, done}, nil
	}
}

// pipedArchive is an archive that is written while it is read. Its source is not used after Close.
type pipedArchive struct {
	*io.PipeReader
	done <-chan struct{}
}

func (p *pipedArchive) Close() error {
	err := p.PipeReader.Close()
	<-p.done
	return err
}

// Export adds the blocks that the set does not have, up to r.To. It continues after the last block of the set, or
// starts at r.From if that is set. In the second case it also replaces existing objects. With r.State it adds a stored
// state first and then the missing blocks.
//
// Export verifies everything before it stores it. It stores whole objects in ascending order, so the next
// export continues where an interrupted one stopped.
//
// Exporters may overlap, because a chain has one block for each height: objects of the same name have the same content.
// A set that is ahead of the node is no error. A set with another history is: then Export stores nothing.
func (s *Set) Export(ctx context.Context, open Open, signers block.Signers, r Range) (Summary, error) {
	x, err := s.index(ctx)
	if err != nil {
		return Summary{}, fmt.Errorf("export: %w", err)
	}
	u := &uploader{set: s, ctx: ctx, verifier: verifier{signers: signers}}
	u.sum.Genesis = s.genesis
	if u.enc, err = newEncoder(); err != nil {
		return Summary{}, err
	}
	if err := u.checkHistory(open, &x); err != nil {
		return Summary{}, fmt.Errorf("export: %w", err)
	}
	if r.State {
		err = u.state(open, &x, r)
	} else if from := r.From; from > 0 {
		err = u.blocks(open, Range{From: from, To: r.To})
	} else if end := x.end(); r.To == 0 || end < r.To {
		err = u.blocks(open, after(end, r.To))
		if errors.Is(err, ErrNothing) && r.To == 0 && !x.empty() {
			err = nil
		}
		if errors.Is(err, blockstore.ErrPruned) && end > 0 {
			err = fmt.Errorf("the set ends with block %d; export with the state (--state): %w", end, err)
		}
	}
	if err != nil {
		return u.sum, fmt.Errorf("export: %w", err)
	}
	return u.sum, nil
}

// after returns the range of the blocks above h. For h = 0 it starts at the first stored block.
func after(h, to block.Height) Range {
	if h == 0 {
		return Range{To: to}
	}
	return Range{From: h + 1, To: to}
}

type uploader struct {
	verifier
	set *Set
	ctx context.Context
	enc *zstd.Encoder
	sum Summary

	head Header // of the archive that is being read
}

// read opens an archive and checks that it belongs to this chain.
func (u *uploader) read(open Open, r Range) (*Reader, func(), error) {
	body, err := open(u.ctx, r)
	if err != nil {
		return nil, nil, err
	}
	a, err := NewReader(bufio.NewReaderSize(body, frameBytes))
	if err != nil {
		return nil, nil, errors.Join(err, body.Close())
	}
	done := func() {
		a.Close()
		body.Close() //nolint:errcheck // only read from
	}
	if u.head = a.Header(); u.head.Genesis != u.set.genesis {
		done()
		return nil, nil, fmt.Errorf("%w: the archive is of chain %q with genesis %v", ErrRefused, u.head.ChainID,
			u.head.Genesis)
	}
	u.sum.ChainID, u.parent = u.head.ChainID, block.Hash{}
	return a, done, nil
}

// check counts a block. It returns an error if the block is not signed or does not link to the block before it.
func (u *uploader) check(e Entry) error {
	h := e.Block.Header.Height
	if !u.accept(e.Block, e.Signature) {
		return fmt.Errorf("%w: the processor did not sign block %d, or the block does not link", ErrRefused, h)
	}
	if u.sum.Blocks == 0 || h < u.sum.From {
		u.sum.From = h
	}
	u.sum.To = max(u.sum.To, h)
	u.sum.Blocks++
	u.sum.Transactions += uint64(len(e.Block.Txs))
	return nil
}

// blocks stores the blocks of a range.
func (u *uploader) blocks(open Open, r Range) error {
	a, done, err := u.read(open, r)
	if err != nil {
		return err
	}
	defer done()
	var body bytes.Buffer
	var last block.Height
	out := &writer{w: &body, enc: u.enc, n: 1} // frame 0 is the header, which needs the last height
	for {
		next, err := a.Next()
		if errors.Is(err, io.EOF) {
			return u.store(out, &body, last)
		}
		if err != nil {
			return err
		}
		if next.Block == nil {
			return malformed("unexpected state")
		}
		if err := u.check(next); err != nil {
			return err
		}
		last = next.Block.Header.Height
		if err := out.block(next.Block, next.Signature); err != nil {
			return err
		}
		if body.Len() >= u.set.objectBytes {
			if err := u.store(out, &body, last); err != nil {
				return err
			}
			body.Reset()
			out = &writer{w: &body, enc: u.enc, n: 1}
		}
	}
}

// store completes an archive of the blocks up to last, writes the header in front of it and stores the object. It
// stores nothing without blocks.
func (u *uploader) store(out *writer, body *bytes.Buffer, last block.Height) error {
	if out.sum.Blocks == 0 {
		return nil
	}
	if err := out.end(); err != nil {
		return err
	}
	r := span{last + 1 - block.Height(out.sum.Blocks), last}
	var head bytes.Buffer
	front := &writer{w: &head, enc: u.enc}
	if err := front.begin(Header{ChainID: u.head.ChainID, Genesis: u.set.genesis, From: r.from, To: r.to}); err != nil {
		return err
	}
	return u.put(u.set.blocksName(r), io.MultiReader(&head, body))
}

func (u *uploader) put(name string, r io.Reader) error {
	n, err := u.set.objects.Put(u.ctx, name, r)
	if err != nil {
		return fmt.Errorf("store %s: %w", name, err)
	}
	u.sum.Bytes += n
	u.set.log.Info().Str("object", name).Int64("bytes", n).Msg("stored")
	return nil
}

// state stores a state unless the set has it, and then the missing blocks.
func (u *uploader) state(open Open, x *index, r Range) error {
	a, done, err := u.read(open, r)
	if err != nil {
		return err
	}
	at, to := u.head.From, u.head.To
	if !u.head.State {
		done()
		return malformed("the state is missing")
	}
	if !slices.Contains(x.states, at) || r.From > 0 {
		err = u.storeState(a)
	}
	done()
	if err != nil {
		return err
	}
	switch end := x.end(); {
	case end >= to:
		return nil
	case end > 0:
		// This also fills a gap between the set and the state, if the node still has those blocks.
		if err = u.blocks(open, Range{From: end + 1, To: to}); !errors.Is(err, blockstore.ErrPruned) || end >= at {
			return err
		}
	}
	if at = x.reach(at); at >= to {
		return nil
	}
	return u.blocks(open, Range{From: at + 1, To: to})
}

// storeState stores the first block and the state after it while it reads them.
func (u *uploader) storeState(a *Reader) error {
	first, err := a.Next()
	if err != nil {
		return err
	}
	if err := u.check(first); err != nil {
		return err
	}
	in, out := io.Pipe()
	failed := make(chan error, 1)
	go func() {
		err := u.copyState(out, a, first)
		out.CloseWithError(err)
		failed <- err
	}()
	err = u.put(u.set.stateName(u.head.From), in)
	in.CloseWithError(err)
	if read := <-failed; read != nil && err == nil {
		return read
	}
	return err
}

func (u *uploader) copyState(w io.Writer, a *Reader, first Entry) error {
	out := &writer{w: w, enc: u.enc}
	header := Header{ChainID: u.head.ChainID, Genesis: u.set.genesis, From: u.head.From, To: u.head.From, State: true}
	if err := out.begin(header); err != nil {
		return err
	}
	if err := out.block(first.Block, first.Signature); err != nil {
		return err
	}
	for {
		next, err := a.Next()
		if errors.Is(err, io.EOF) || err == nil && next.Block != nil {
			return out.end()
		}
		if err != nil {
			return err
		}
		u.sum.Nodes++
		if err := out.node(next.Node); err != nil {
			return err
		}
	}
}
