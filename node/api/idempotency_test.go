package api

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
)

func TestKeyRecordLayout(t *testing.T) {
	r := KeyRecord{Hash: block.Hash{0xaa}, Height: 0x0102, Index: 3, Digest: block.Hash{0xbb}}
	zeros := strings.Repeat("00", len(block.Hash{})-1)
	for outcome, canceled := range map[string]bool{"01": false, "02": true} {
		r.Canceled = canceled
		want := outcome + "0000000000000102" + "00000003" + "aa" + zeros + "bb" + zeros
		if got := hex.EncodeToString(r.Encode()); got != want {
			t.Errorf("%+v is encoded as %s, want %s", r, got, want)
		}
		if got, err := DecodeKeyRecord(r.Encode()); err != nil || got != r {
			t.Errorf("%+v is decoded as %+v, %v", r, got, err)
		}
	}
}

// A record has exactly one encoding.
func FuzzDecodeKeyRecord(f *testing.F) {
	valid := KeyRecord{Height: 7, Canceled: true}.Encode()
	for _, seed := range [][]byte{nil, valid, valid[:KeyRecordBytes-1], append(valid, 0), make([]byte, KeyRecordBytes)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := DecodeKeyRecord(b); err == nil && !bytes.Equal(r.Encode(), b) {
			t.Errorf("%x is decoded as %+v", b, r)
		}
	})
}
