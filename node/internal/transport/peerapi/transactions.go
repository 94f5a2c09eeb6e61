package peerapi

import (
	"encoding/binary"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/raftify/core"
)

// Stamp identifies one message with forwarded transactions, which the member that received them from clients, their
// origin, sends to a leader.
type Stamp struct {
	// Inc is the incarnation of the origin's data directory.
	Inc core.Inc
	// Term is the leadership that the forwarded transactions are made for.
	Term core.Term
	// Number grows with each message of the origin, also across its restarts. Another incarnation has other numbers: a
	// rejection names a forwarded transaction by its number alone.
	Number uint64
	// Open lists the earlier messages that the origin still waits for. It has given up all others that were not
	// answered.
	Open []uint64
}

const (
	// MaxForwardTxs is how many transactions one message to the leader may carry.
	MaxForwardTxs = 512
	forwardFields = 4  // before the transactions
	txFields      = 3  // of each transaction
	maxOpen       = 64 // messages of an origin that are unanswered at the same time
)

// Codes with which the leader answers Forward, one for each forwarded transaction. Never change a number.
const (
	ForwardAccepted   = 1
	ForwardNotLeader  = 2 // it is not in the pool: that node does not lead, or the forwarding is an old one
	ForwardOverloaded = 3
	// 4 is not used any more.
	ForwardNoSpace = 5 // the leader has no reserved disk space (PROTOCOL R24)
)

// Forwarded is a forwarded transaction, and the client from which the origin has received it.
type Forwarded struct {
	*block.Tx
	Client fairshare.Client
}

func encodeForward(s Stamp, txs []Forwarded) []byte {
	open := make([]byte, 0, 8*len(s.Open))
	for _, n := range s.Open {
		open = binary.BigEndian.AppendUint64(open, n)
	}
	values := make([]any, 0, forwardFields+txFields*len(txs))
	values = append(values, s.Inc[:], uint64(s.Term), s.Number, open)
	for _, t := range txs {
		signatures := t.Signature[:]
		if len(t.Signatures) > 0 {
			signatures = t.AppendSignatures(nil)
		}
		values = append(values, t.Payload, signatures, []byte(t.Client))
	}
	return encode(values...)
}

func decodeForward(b []byte) (s Stamp, txs []Forwarded, err error) {
	d, fields := newListReader(b, forwardFields)
	if (fields-forwardFields)%txFields != 0 || fields > forwardFields+txFields*MaxForwardTxs {
		d.Fail("%d fields", fields)
	}
	d.Fixed(s.Inc[:])
	s.Term, s.Number = core.Term(d.Uint()), d.Uint()
	open := d.Bytes(8 * maxOpen)
	if len(open)%8 != 0 {
		return s, nil, fmt.Errorf("%w: numbers of %d bytes", ErrMalformed, len(open))
	}
	for ; len(open) > 0; open = open[8:] {
		s.Open = append(s.Open, binary.BigEndian.Uint64(open))
	}
	for i := 0; i < (fields-forwardFields)/txFields && d.Err() == nil; i++ {
		t := &block.Tx{Payload: d.Bytes(block.MaxPayloadBytes)}
		if err := t.DecodeSignatures(d.Bytes(block.MaxSignaturesBytes)); err != nil {
			d.Fail("%v", err)
		}
		txs = append(txs, Forwarded{t, fairshare.Client(d.Bytes(fairshare.MaxClientBytes))})
	}
	return s, txs, d.End()
}

func encodeHeld(term core.Term, hashes []block.Hash) []byte {
	all := make([]byte, 0, len(block.Hash{})*len(hashes))
	for _, h := range hashes {
		all = append(all, h[:]...)
	}
	return encode(uint64(term), all)
}

func decodeHeld(b []byte) (term core.Term, hashes []block.Hash, err error) {
	const size = len(block.Hash{})
	d := newReader(b, 2)
	term = core.Term(d.Uint())
	all := d.Bytes(size * MaxForwardTxs)
	if len(all)%size != 0 {
		return 0, nil, fmt.Errorf("%w: hashes of %d bytes", ErrMalformed, len(all))
	}
	for ; len(all) > 0; all = all[size:] {
		hashes = append(hashes, block.Hash(all))
	}
	return term, hashes, d.End()
}

// Rejection is a leader's rejection of one attempt of a transaction.
type Rejection struct {
	Hash block.Hash
	// Number identifies the message that carried the forwarded transaction, see [Stamp].
	Number uint64
	Err    chain.TxError
	// DecidedOn is the block on whose state the leader decided. The rejection counts once that block is final.
	DecidedOn replication.Ref
}

// MaxMessageBytes bounds the text of an error that is sent to another member.
const MaxMessageBytes = 4096

const maxAppCodeBytes = 64

func encodeRejection(r Rejection) []byte {
	retryable := uint64(0)
	if r.Err.Retryable {
		retryable = 1
	}
	return encode(r.Hash[:], r.Number, uint64(r.Err.Kind), shorten(r.Err.Message, MaxMessageBytes), r.Err.ExpectedNonce,
		uint64(r.DecidedOn.Height), r.DecidedOn.Hash[:], []byte(r.Err.AppCode), retryable)
}

func decodeRejection(b []byte) (Rejection, error) {
	d := newReader(b, 9)
	var r Rejection
	d.Fixed(r.Hash[:])
	r.Number = d.Uint()
	r.Err.Kind = chain.ErrorKind(min(d.Uint(), 255))
	r.Err.Message = string(d.Bytes(MaxMessageBytes))
	r.Err.ExpectedNonce = d.Uint()
	r.DecidedOn.Height = block.Height(d.Uint())
	d.Fixed(r.DecidedOn.Hash[:])
	r.Err.AppCode = string(d.Bytes(maxAppCodeBytes))
	retryable := d.Uint()
	r.Err.Retryable = retryable == 1
	if r.Err.Kind < chain.Malformed || r.Err.Kind > chain.Displaced || retryable > 1 {
		d.Fail("kind %d, retryable %d", r.Err.Kind, retryable)
	}
	return r, d.End()
}

// ReceiptAnswer is a member's answer about a transaction: the receipt, or that the transaction is in no block from Base
// to Height.
type ReceiptAnswer struct {
	Receipt api.Receipt
	Found   bool
	// Base is the lowest height whose receipts the member has.
	Base block.Height
	// Height is the newest final height of the member.
	Height block.Height
}

func encodeReceipt(a ReceiptAnswer) []byte {
	found := uint64(0)
	if a.Found {
		found = 1
	}
	r := &a.Receipt
	return encode(found, uint64(a.Base), uint64(a.Height), uint64(r.Height), uint64(r.Index), r.BlockHash[:])
}

func decodeReceipt(b []byte, tx block.Hash) (a ReceiptAnswer, err error) {
	d := newReader(b, 6)
	found := d.Uint()
	a.Found = found == 1
	a.Base, a.Height = block.Height(d.Uint()), block.Height(d.Uint())
	a.Receipt = api.Receipt{Hash: tx, Height: block.Height(d.Uint()), Index: uint32(min(d.Uint(), 1<<32-1))}
	d.Fixed(a.Receipt.BlockHash[:])
	if err := d.End(); err != nil {
		return ReceiptAnswer{}, err
	}
	if found > 1 || a.Receipt.Height > a.Height {
		return ReceiptAnswer{}, fmt.Errorf("%w: receipt", ErrMalformed)
	}
	return a, nil
}
