package devchain

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// line is a line of the file. It replaces all blocks from its number on.
type line struct {
	Number uint64         `json:"number"`
	Time   uint64         `json:"time,omitempty"`
	Txs    []ethwire.Data `json:"txs,omitempty"`
}

// lineStart begins each line. A file without it belongs to somebody else, and must not be changed.
const lineStart = `{"number":`

func (c *Chain) open(name string) (err error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = f.Close()
		}
	}()
	r := bufio.NewReader(f)
	var size int64
	for {
		text, err := r.ReadBytes('\n')
		if n := min(len(text), len(lineStart)); string(text[:n]) != lineStart[:n] {
			return fmt.Errorf("%s has something else at byte %d: choose another file", name, size)
		}
		if errors.Is(err, io.EOF) {
			break // also after an incomplete line: the process ended while it wrote
		}
		if err != nil {
			return err
		}
		if err := c.load(text); err != nil {
			return fmt.Errorf("%s at byte %d: %w", name, size, err)
		}
		size += int64(len(text))
	}
	if err := f.Truncate(size); err != nil {
		return err
	}
	if _, err := f.Seek(size, io.SeekStart); err != nil {
		return err
	}
	c.file = f
	return nil
}

func (c *Chain) load(text []byte) error {
	var l line
	if err := json.Unmarshal(text, &l); err != nil {
		return err
	}
	c.blocks = slices.DeleteFunc(c.blocks, func(b block) bool { return b.number >= l.Number })
	c.number = max(c.number, l.Number)
	c.now = max(c.now, l.Time)
	b := block{number: l.Number, time: l.Time}
	for _, raw := range l.Txs {
		tx, sender, err := ethwire.DecodeTx(raw)
		if err != nil {
			return err
		}
		b.txs = append(b.txs, &signedTx{tx, raw, ethsig.Keccak256(raw), sender})
	}
	if len(b.txs) > 0 {
		c.blocks = append(c.blocks, b)
	}
	return nil
}

func (c *Chain) write(b block) error {
	if c.file == nil {
		return nil
	}
	l := line{Number: b.number, Time: b.time}
	for _, t := range b.txs {
		l.Txs = append(l.Txs, t.raw)
	}
	text, err := json.Marshal(l)
	if err != nil {
		return err
	}
	if _, err := c.file.Write(append(text, '\n')); err != nil {
		return fmt.Errorf("write block %d: %w", b.number, err)
	}
	return nil
}
