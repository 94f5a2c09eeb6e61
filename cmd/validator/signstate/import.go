package signstate

import (
	"errors"
	"fmt"
)

var (
	// ErrOldFile is returned when the chain has a later signature of the validator than the imported file.
	ErrOldFile = errors.New("the file is older than the validator's last signature")
	// ErrOtherSigner is returned when the chain has a signature that was made elsewhere after the import had begun.
	ErrOtherSigner = errors.New("another signer still signs with this key")
	// ErrAhead is returned for a file with a height that the chain has not reached.
	ErrAhead = errors.New("the file is ahead of the chain")
	// ErrSightBehind is returned when a node or the cluster knows of a greater height than the RPC shows. Either the
	// RPC is behind, or the greater height is false.
	ErrSightBehind = errors.New("the RPC shows a lower height than expected")
	// ErrNoEvidence is returned for an import that has no height of the chain.
	ErrNoEvidence = errors.New("an import needs a file, or the RPC of a node")
)

// maxLead is how many heights another node may be ahead of the node that gave a Sight.
const maxLead = 1

// Sight is what the RPC of the chain's nodes has shown during an import.
type Sight struct {
	// Height and Round are where the consensus was at the end. All lower heights have a block.
	Height int64
	Round  int32
	// Fresh is a height whose votes were all made after the import had begun. Its commit and the next one were read.
	// It is zero if the chain is stalled.
	Fresh int64
	// Signature is the newest HRS with a vote of the validator, or zero if none was found.
	Signature HRS
}

// Import is the evidence about the last signature that was made outside of the cluster.
type Import struct {
	Chain string
	Key   Key
	// File is the HRS in the state file of the previous signer, or nil if there is none.
	File *HRS
	// Sight is nil if no RPC answers. It must include the commits from the height of File on.
	Sight *Sight
	// Asked is the greatest height that a node asked for before Sight was taken, or zero.
	Asked int64
	// Genesis is nil unless a genesis file is used instead of File. Sight is then nil before the first block.
	Genesis *Genesis
	// Time is the beginning of the import in Unix nanoseconds.
	Time int64
}

// Request returns the request that opens the chain, or nil if the import would change nothing (M10 to M12). before is
// the state at the beginning of the import, and now the state after Sight was taken.
//
// The errors are ErrOldFile, ErrOtherSigner, ErrAhead, ErrSightBehind, ErrNoEvidence, ErrImportDistance, ErrOld,
// ErrKey, ErrMoved, ErrPassedGenesis, ErrStarted, ErrForeign, and those of Parse.
func (i Import) Request(before, now []byte) ([]byte, error) { return rules{}.request(i, before, now) }

func (r rules) request(i Import, before, now []byte) ([]byte, error) {
	state, err := Parse(now)
	if err != nil {
		return nil, err
	}
	have, _ := state.Find(i.Chain)
	switch {
	case state.moves(i.Chain) != movesOf(before, i.Chain):
		return nil, ErrMoved
	case have.Open() && have.Key != i.Key:
		return nil, fmt.Errorf("%w: %v instead of %v", ErrKey, have.Key, i.Key)
	case i.Genesis != nil && i.Sight == nil:
		return genesisRequest(i, have, now)
	case i.File == nil && i.Sight == nil:
		return nil, ErrNoEvidence
	case i.Sight == nil && i.Asked == 0 && i.File.Height == 0:
		return nil, fmt.Errorf("%w: this file has no height. For a chain that has not started, use --genesis",
			ErrNoEvidence)
	}
	if err := i.checkReached(before); err != nil {
		return nil, err
	}
	elsewhere := i.Sight != nil && i.Sight.Signature.Compare(have.LastSigned()) > 0
	if have.Open() && !have.Imported() && !elsewhere && i.passedBy(have.Newest()) {
		return nil, nil
	}
	if !r.blind {
		if err := i.check(have, elsewhere); err != nil {
			return nil, err
		}
	}
	if i.File != nil && i.File.Compare(have.LastSigned()) < 0 {
		return nil, fmt.Errorf("%w: %v is below %v", ErrOld, *i.File, have.LastSigned())
	}
	if i.File != nil && i.File.Compare(have.Foreign) < 0 {
		return nil, fmt.Errorf("%w: it has %v, and another signer has voted at %v", ErrOldFile, *i.File, have.Foreign)
	}
	last := Later(r.lastHRS(i), have.Foreign)
	switch {
	case last.Compare(have.Newest()) > 0:
	case have.Imported() && i.Sight != nil && (have.Newest().Height-i.Sight.Height > maxLead || r.anyLower):
		return lowerRequest(now, i.Chain, i.Key, last, i.Time), nil
	case i.Sight == nil && have.Newest().Height-last.Height > maxLead:
		return nil, fmt.Errorf("%w: %v was imported before, and only an RPC can show that this was wrong",
			ErrNoEvidence, have.Newest())
	case have.Open():
		return nil, nil
	case have.Imported(): // the earlier import may know of a vote that this one does not
		last = have.Newest()
	default:
		last = have.LastSigned()
	}
	return ImportRequest(now, i.Chain, i.Key, last, i.Time), nil
}

// checkReached returns an error if the chain is below a signature from before the import, so that the cluster would
// refuse its votes.
func (i Import) checkReached(before []byte) error {
	have, _ := Find(before, i.Chain)
	signed, height := Later(have.LastSigned(), have.Foreign), i.Asked
	if i.Sight != nil {
		height = i.Sight.Height
	}
	if height > 0 && signed.Height-height > maxLead {
		return fmt.Errorf("%w: the node is at height %d, and the key has signed %v. If that node is behind, name "+
			"another one with --rpc. %s. %s", ErrSightBehind, height, signed, AheadAdvice, resetAdvice)
	}
	return nil
}

// passedBy reports whether a cluster that has signed an HRS needs no import: it has gone on from the file, or, without
// a file, it has signed during the import.
func (i Import) passedBy(signed HRS) bool {
	if i.File != nil {
		return i.File.Compare(signed) <= 0
	}
	return i.Sight.Fresh > 0 && signed.Height >= i.Sight.Fresh
}

// check compares the file and the cluster's state with the chain. elsewhere reports that the newest signature on the
// chain is not from here.
func (i Import) check(have Chain, elsewhere bool) error {
	s := i.Sight
	switch {
	case s == nil && i.Asked == 0:
		return nil
	case s == nil:
		return checkDistance(i.File.Height, i.Asked)
	case elsewhere && s.Fresh > 0 && s.Signature.Height >= s.Fresh:
		return fmt.Errorf("%w: it has voted at %v, after this command began. Stop it for good, and copy its state "+
			"again", ErrOtherSigner, s.Signature)
	case i.Asked-s.Height > maxLead:
		return fmt.Errorf("%w: it is at height %d, and a node asks for %d. Let it catch up, or name another one with "+
			"--rpc", ErrSightBehind, s.Height, i.Asked)
	case have.LastSigned().Height-s.Height > maxLead:
		return fmt.Errorf("%w: it is at height %d, and this cluster has signed %v. If that node is behind, name "+
			"another one with --rpc. %s", ErrSightBehind, s.Height, have.LastSigned(), AheadAdvice)
	case i.File == nil && s.Fresh == 0 && have.Newest().Height-s.Height > maxLead: // a stuck node looks like a halt
		return fmt.Errorf("%w: it stands at height %d, and %v was imported. Name another one with --rpc. If that "+
			"import was wrong, import the right file", ErrSightBehind, s.Height, have.Newest())
	case i.File == nil:
		return nil
	case i.File.Height-s.Height > maxLead:
		return fmt.Errorf("%w: it has height %d, and the chain is at %d. Check the file. %s", ErrAhead,
			i.File.Height, s.Height, AheadAdvice)
	case i.File.Compare(s.Signature) < 0:
		return fmt.Errorf("%w: it has %v, and the chain has a vote at %v. Copy the file after its signer has "+
			"stopped. If it is lost, run `baton-validator import --from-chain`", ErrOldFile, *i.File, s.Signature)
	}
	return checkDistance(i.File.Height, s.Height)
}

// lastHRS returns the HRS above which the cluster may sign. A vote may exist that neither the file nor the chain
// has, so it excludes every height that has a block (M11).
func (r rules) lastHRS(i Import) (last HRS) {
	if i.File != nil {
		last = *i.File
	}
	switch s := i.Sight; {
	case r.blind:
		return last
	case s == nil:
		return Later(last, HRS{Height: i.Asked})
	case i.File == nil && s.Fresh == 0: // the RPC does not show who has made a proposal
		return Later(s.Signature, HRS{s.Height, s.Round, Propose})
	default:
		return Later(last, HRS{Height: s.Height})
	}
}
