package peerapi

import (
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/raftify/core"
)

// ReceiptQuery asks a member for the receipt of a final transaction. The zero query matches no transaction, so it only
// requests the member's Extent.
type ReceiptQuery struct {
	Tx block.Hash
	// Nonce is the nonce of Tx. If it is not nil, the member also looks for a conflicting transaction.
	Nonce *statemachine.AccountNonce
}

// Extent describes which final blocks a node stores.
type Extent struct {
	// Base and Height are the first and last blocks that the node serves.
	Base, Height block.Height
	// Detached lists the ranges that the node can serve once it has backfilled the gaps above them.
	Detached []block.HeightRange
}

// ReceiptResponse is the response to a ReceiptQuery. If Found is false, the transaction is not in any block from Base
// to Height.
type ReceiptResponse struct {
	Extent
	Receipt api.Receipt
	Found   bool
	// Conflict is true if a different final transaction has consumed the query's nonce. False proves nothing.
	Conflict bool
	// QueriedPeers is true if the responding node has also searched its peers, as a replica's upstream does. Members
	// never do that for each other, so the field is not encoded.
	QueriedPeers bool
}

func encodeFlag(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}

// receiptQueryFields is the number of encoded fields that precede the optional nonce.
const receiptQueryFields = 2

func encodeReceiptQuery(q ReceiptQuery, cluster core.ClusterID) []byte {
	if q.Nonce == nil {
		return encode(q.Tx[:], cluster[:])
	}
	return encode(q.Tx[:], cluster[:], q.Nonce.Account[:], q.Nonce.Nonce)
}

func decodeReceiptQuery(b []byte) (q ReceiptQuery, cluster core.ClusterID, err error) {
	d, fields := newListReader(b, receiptQueryFields)
	d.Fixed(q.Tx[:])
	d.Fixed(cluster[:])
	if fields > receiptQueryFields {
		q.Nonce = &statemachine.AccountNonce{}
		d.Fixed(q.Nonce.Account[:])
		q.Nonce.Nonce = d.Uint()
	}
	return q, cluster, d.End()
}

// receiptFields is the number of encoded fields that precede the detached ranges.
const receiptFields = 7

func encodeReceipt(a ReceiptResponse) []byte {
	r := &a.Receipt
	values := []any{
		encodeFlag(a.Found), encodeFlag(a.Conflict), uint64(a.Base), uint64(a.Height),
		uint64(r.Height), uint64(r.Index), r.BlockHash[:],
	}
	for _, detached := range a.Detached {
		values = append(values, uint64(detached.From), uint64(detached.To))
	}
	return encode(values...)
}

func decodeReceipt(b []byte, tx block.Hash) (a ReceiptResponse, err error) {
	d, fields := newListReader(b, receiptFields)
	found, conflict := d.Uint(), d.Uint()
	a.Found, a.Conflict = found == 1, conflict == 1
	a.Base, a.Height = block.Height(d.Uint()), block.Height(d.Uint())
	a.Receipt = api.Receipt{Hash: tx, Height: block.Height(d.Uint()), Index: uint32(min(d.Uint(), 1<<32-1))}
	d.Fixed(a.Receipt.BlockHash[:])
	for i := receiptFields; i < fields && d.Err() == nil; i += 2 {
		a.Detached = append(a.Detached, block.HeightRange{From: block.Height(d.Uint()), To: block.Height(d.Uint())})
	}
	if err := d.End(); err != nil {
		return ReceiptResponse{}, err
	}
	if found > 1 || conflict > 1 || a.Found && a.Conflict || a.Receipt.Height > a.Height {
		return ReceiptResponse{}, fmt.Errorf("%w: invalid receipt response", ErrMalformed)
	}
	return a, nil
}
