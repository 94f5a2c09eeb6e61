package blockstore

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// For any input, each decoder must return either an error or a value that encodes back to the same bytes.
func FuzzRecords(f *testing.F) {
	b := child(genesis(), "fuzz", 2)
	at := chainPosition{syncedTerm: 2, height: 1, tip: b.Hash()}
	f.Add(groupRecord{seq: 3, from: 2, position: at}.encode())
	f.Add(groupRecord{seq: 3, from: 2, promised: &at}.encode())
	full := journalRecord{
		mirrorBytes: 1 << 16, at: 4096, number: 6, sessionStart: 2, seq: 4, firstUnsynced: 3,
		position: at, election: []byte("hard"),
	}
	full.copies = []groupCopy{{3, []byte("one")}, {4, nil}}
	f.Add(full.encode(nil))
	f.Add(commitTo(b, 4, 1).encode())
	f.Add(Checkpoint{Height: 1, Hash: b.Hash()}.encode())
	f.Add(ref{height: 1, hash: b.Hash()}.encode())
	f.Add(txRef{height: 1, index: 2}.encode())
	f.Add(encodeUint64(7))
	f.Add(encodeIDs([]merkle.NodeID{1, 5, 300, 1 << 40}))
	f.Add((&history{base: 9, detached: []detachedRange{{block.HeightRange{From: 2, To: 5}, b.Hash()}}}).encode())
	f.Add(encodeBlock(b))
	f.Fuzz(func(t *testing.T, rec []byte) {
		same := func(name string, enc []byte, err error) {
			if err == nil && !bytes.Equal(enc, rec) {
				t.Errorf("%s accepts %x but means %x", name, rec, enc)
			}
		}
		p, err := decodeGroupRecord(rec)
		same("position", p.encode(), err)
		if m, err := decodeJournalRecord(rec); err == nil && m.isComplete() {
			// bytes after the last group are not part of the record
			n := recordHeaderBytes + len(m.election) + checksumBytes
			for _, c := range m.copies {
				n += copyHeaderBytes + len(c.batch)
			}
			same("journal", append(m.encode(nil)[:n], rec[n:]...), nil)
		}
		c, err := decodeCommit(rec)
		same("commit", c.encode(), err)
		cp, err := decodeCheckpoint(rec)
		same("checkpoint", cp.encode(), err)
		r, err := decodeRef(rec)
		same("ref", r.encode(), err)
		x, err := decodeTxRef(rec)
		same("txRef", x.encode(), err)
		ids, err := decodeIDs(rec)
		same("ids", encodeIDs(ids), err)
		hi, err := decodeHistory(rec)
		same("history", hi.encode(), err)
		n, err := decodeUint64(rec)
		same("uint64", encodeUint64(n), err)
		h, err := decodeHash(rec)
		same("hash", h[:], err)
		s, err := decodeSignature(rec)
		same("signature", s[:], err)
		if blk, err := decodeBlock(b.Header.Height, rec); err == nil {
			if hash := blk.Hash(); rec[len(hash)] == tagPlain { // a block has many valid compressed forms
				same("block", blk.Append(append(hash[:], tagPlain)), nil)
			}
		}
		if _, err := keyHeight(rec); (err == nil) != (len(rec) == 9) {
			t.Errorf("keyHeight(%x): %v", rec, err)
		}
	})
}

// The checksums of group records and journal records detect every flipped bit.
func TestJournalChecksums(t *testing.T) {
	at := chainPosition{syncedTerm: 9, height: 77, tip: block.Hash{1}}
	flip := func(name string, good []byte, decodes func([]byte) error) {
		if err := decodes(good); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for i := range len(good) * 8 {
			bad := bytes.Clone(good)
			bad[i/8] ^= 1 << (i % 8)
			if decodes(bad) == nil {
				t.Errorf("%s: bit %d", name, i)
			}
		}
	}
	flip("position", groupRecord{seq: 5, from: 4, position: at, promised: &at}.encode(), func(b []byte) error {
		_, err := decodeGroupRecord(b)
		return err
	})
	r := journalRecord{
		directory: dirID{1, 2}, mirrorBytes: 1 << 20, at: 8192, number: 8, sessionStart: 3, seq: 7, firstUnsynced: 6,
		position: at,
		election: []byte("term and vote"), groups: 2,
		copies: []groupCopy{{6, []byte("group six")}, {7, []byte("group seven")}},
	}
	enc := r.encode(nil)
	if len(enc) != pageBytes || r.size() != len(enc) {
		t.Errorf("a record of %d bytes, size says %d", len(enc), r.size())
	}
	flip("record", bytes.TrimRight(enc, "\x00"), func(b []byte) error {
		got, err := decodeJournalRecord(b)
		if err == nil && !got.isComplete() {
			return errMalformedJournalRecord
		}
		return err
	})
	got, err := decodeJournalRecord(append(enc, 1, 2, 3))
	if err != nil || !reflect.DeepEqual(*got, r) {
		t.Errorf("a record came back as %+v, %v", got, err)
	}
	// A corrupt group does not affect the other groups, unless the corruption is in its length field.
	enc[bytes.Index(enc, []byte("six"))] ^= 1
	if got, err := decodeJournalRecord(enc); err != nil || len(got.copies) != 1 || got.copies[0].seq != 7 ||
		got.isComplete() {
		t.Errorf("a record with one bad group came back as %+v, %v", got, err)
	}
}
