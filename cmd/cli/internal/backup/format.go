// Package backup writes and reads the archives of `baton backup`, and decides which of them are kept.
//
//	archive = age("baton/backup/1\n" || manifest as JSON || export of package archive)
//
// The whole archive is encrypted, so age detects every changed or missing byte. Everybody can encrypt for the
// recipient. An archive therefore counts only if its manifest has the private key that has signed its last block.
package backup

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin/recovery"
)

const (
	magic            = "baton/backup/1\n"
	maxManifestBytes = 128 << 20
)

// Manifest is the content of an archive beside the chain.
type Manifest struct {
	// Time is the start of the backup. The archive has all blocks that were final then.
	Time   time.Time       `json:"time"`
	Node   string          `json:"node"`
	Origin recovery.Origin `json:"origin"`
	Bundle config.Bundle   `json:"files"`
}

// NewWriter begins an archive. The caller writes the export, and closes the writer only if the export is complete.
func NewWriter(w io.Writer, recipient string, m *Manifest) (io.WriteCloser, error) {
	to, errKey := age.ParseX25519Recipient(recipient)
	manifest, errJSON := json.Marshal(m)
	if err := errors.Join(errKey, errJSON); err != nil {
		return nil, err
	}
	plain, err := age.Encrypt(w, to)
	if err != nil {
		return nil, err
	}
	_, err = plain.Write(append([]byte(magic), manifest...))
	return plain, err
}

// Read returns the manifest of an archive and a reader of its export. The archive is intact if that reader reaches
// io.EOF.
func Read(r io.Reader, keys []age.Identity) (*Manifest, io.Reader, error) {
	plain, err := age.Decrypt(r, keys...)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, nil, errors.New("the archive is encrypted for another backup key")
	}
	if err != nil {
		return nil, nil, fmt.Errorf("damaged, or no archive of `backup`: %w", err)
	}
	return decode(plain)
}

func decode(plain io.Reader) (*Manifest, io.Reader, error) {
	var start [len(magic)]byte
	if _, err := io.ReadFull(plain, start[:]); err != nil {
		return nil, nil, fmt.Errorf("damaged: %w", err)
	}
	if string(start[:]) != magic {
		return nil, nil, errors.New("no archive of `backup`, or one of a newer program")
	}
	m, d := &Manifest{}, json.NewDecoder(io.LimitReader(plain, maxManifestBytes))
	if err := d.Decode(m); err != nil {
		return nil, nil, fmt.Errorf("damaged manifest: %w", err)
	}
	return m, bufio.NewReader(io.MultiReader(d.Buffered(), plain)), nil
}

// Signed reports whether the processor key of the manifest has signed a block.
func (m *Manifest) Signed(b *block.Block, signature block.Signature) bool {
	key, err := config.DecodeKey(m.Bundle.Processor)
	return err == nil && block.VerifySignature(config.PublicKey(key), b.Hash(), signature)
}
