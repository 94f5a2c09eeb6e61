package signstate

import (
	"errors"
	"fmt"
)

var (
	// errStaleFile is returned when the chain contains a vote by the validator that is later than the imported state
	// file.
	errStaleFile = errors.New("the state file is older than the validator's last signature")
	// ErrOtherSigner is returned when the chain contains a vote that another signer made after the import started.
	ErrOtherSigner = errors.New("another signer is still active with this key")
	// errFileAhead is returned for a state file whose height the chain has not reached yet.
	errFileAhead = errors.New("the state file is ahead of the chain")
	// errEndpointBehind is returned when the RPC endpoint reports a lower height than a node has requested or the
	// cluster has recorded. Either the endpoint is behind, or the higher height is bogus.
	errEndpointBehind = errors.New("the RPC endpoint reports a lower height than expected")
	// errNoEvidence is returned when neither a state file nor an RPC endpoint gives an import a usable height.
	errNoEvidence = errors.New("cannot determine the last signed height")
)

// maxLead is how many heights a state file, a node or the cluster may be ahead of the RPC endpoint before an import
// treats the two as inconsistent.
const maxLead = 1

// Observation is what an import observed on the chain through the nodes' RPC endpoints.
type Observation struct {
	// Height and Round are the consensus position at the end of the observation. All lower heights have been
	// committed.
	Height int64
	Round  int32
	// Fresh is a height whose votes were all cast after the import started, so a vote by the validator at or above it
	// shows that a signer is still running. The commits at Fresh and Fresh+1 have been checked. Fresh is zero if the
	// chain is stalled.
	Fresh int64
	// Signature is the HRS of the validator's latest vote on the chain, or zero if none was found.
	Signature HRS
}

// Import collects the evidence from which the cluster determines the last HRS that was signed outside the cluster.
type Import struct {
	Chain string
	Key   Key
	// File is the HRS in the state file of the previous signer, or nil if there is none.
	File *HRS
	// Observation is what the import observed on the chain, or nil if no RPC endpoint responded. It must cover the
	// commits from the height of File onwards.
	Observation *Observation
	// RequestedHeight is the highest height that a connected node was asking to sign before the chain was observed, or
	// zero.
	RequestedHeight int64
	// Genesis is set if the import uses a genesis file instead of File. In that case, Observation is nil if the chain
	// has not started yet.
	Genesis *Genesis
	// Time is when the import started, in Unix nanoseconds.
	Time int64
}

// Request validates the import and returns the encoded request that opens the chain, or nil if the import would change
// nothing (M10 to M12). before is the state when the import started, and now is the state after the chain was
// observed.
//
// It returns an error if the import cannot be shown to be safe. Callers can test for ErrOtherSigner, ErrImportDistance,
// ErrKeyMismatch, ErrForeignSignature and the errors of Parse.
func (i Import) Request(before, now []byte) ([]byte, error) {
	return rules{}.buildImportRequest(i, before, now)
}

func (r rules) buildImportRequest(i Import, before, now []byte) ([]byte, error) {
	state, err := Parse(now)
	if err != nil {
		return nil, err
	}
	have, _ := state.Find(i.Chain)
	switch {
	case state.generation(i.Chain) != generationOf(before, i.Chain):
		return nil, errStaleRequest
	case have.IsOpen() && have.Key != i.Key:
		return nil, fmt.Errorf("%w: the cluster uses %v, but this machine uses %v", ErrKeyMismatch, have.Key, i.Key)
	case i.Genesis != nil && i.Observation == nil:
		return genesisRequest(i, have, now)
	case i.File == nil && i.Observation == nil:
		return nil, fmt.Errorf("%w: an import requires a state file or an RPC endpoint", errNoEvidence)
	case i.Observation == nil && i.RequestedHeight == 0 && i.File.Height == 0:
		return nil, fmt.Errorf("%w: the state file is at height 0. For a chain that has not started yet, use --genesis",
			errNoEvidence)
	}
	if err := i.checkReached(before); err != nil {
		return nil, err
	}
	elsewhere := i.Observation != nil && i.Observation.Signature.Compare(have.LastSigned()) > 0
	if have.IsOpen() && !have.IsFreshImport() && !elsewhere && i.isRedundant(have.LatestHRS()) {
		return nil, nil
	}
	if !r.ignoreChain {
		if err := i.check(have, elsewhere); err != nil {
			return nil, err
		}
	}
	if i.File != nil && i.File.Compare(have.LastSigned()) < 0 {
		return nil, fmt.Errorf("%w: %v is below %v", errStaleImport, *i.File, have.LastSigned())
	}
	if i.File != nil && i.File.Compare(have.Foreign) < 0 {
		return nil, fmt.Errorf("%w: the file is at %v, but another signer has voted at %v", errStaleFile, *i.File,
			have.Foreign)
	}
	last := MaxHRS(r.lastHRS(i), have.Foreign)
	switch {
	case last.Compare(have.LatestHRS()) > 0:
	case have.IsFreshImport() && i.Observation != nil &&
		(have.LatestHRS().Height-i.Observation.Height > maxLead || r.anyLower):
		return lowerRequest(now, i.Chain, i.Key, last, i.Time), nil
	case i.Observation == nil && have.LatestHRS().Height-last.Height > maxLead:
		return nil, fmt.Errorf("%w: an earlier import recorded %v as the last signed position. Replacing it with a "+
			"lower position requires an RPC endpoint to check the chain", errNoEvidence, have.LatestHRS())
	case have.IsOpen():
		return nil, nil
	case have.IsFreshImport(): // keep the earlier import's HRS, which may cover a vote that this import missed
		last = have.LatestHRS()
	default:
		last = have.LastSigned()
	}
	return ImportRequest(now, i.Chain, i.Key, last, i.Time), nil
}

// checkReached returns an error if the chain has not reached the last height that the key is known to have signed
// before the import. The cluster would refuse all votes at the chain's current height.
func (i Import) checkReached(before []byte) error {
	have, _ := Find(before, i.Chain)
	signed, height := MaxHRS(have.LastSigned(), have.Foreign), i.RequestedHeight
	if i.Observation != nil {
		height = i.Observation.Height
	}
	if height > 0 && signed.Height-height > maxLead {
		return fmt.Errorf("%w: the node is at height %d, but the key has signed %v, so the node may be behind. %s. %s",
			errEndpointBehind, height, signed, AheadAdvice, resetAdvice)
	}
	return nil
}

// isRedundant reports whether the import is redundant for a cluster whose last signature is at signed. That is the case
// if the cluster has already reached the state file's HRS or, without a file, if it signed while the import was
// running.
func (i Import) isRedundant(signed HRS) bool {
	if i.File != nil {
		return i.File.Compare(signed) <= 0
	}
	return i.Observation.Fresh > 0 && signed.Height >= i.Observation.Fresh
}

// check verifies that the state file and the cluster's state are consistent with the chain. elsewhere is true if the
// validator's latest vote on the chain was not signed by this cluster.
func (i Import) check(have Chain, elsewhere bool) error {
	s := i.Observation
	switch {
	case s == nil && i.RequestedHeight == 0:
		return nil
	case s == nil:
		return checkDistance(i.File.Height, i.RequestedHeight)
	case elsewhere && s.Fresh > 0 && s.Signature.Height >= s.Fresh:
		return fmt.Errorf("%w: that signer voted at %v, after this command started. Stop and disable the signer "+
			"before you copy its state file again", ErrOtherSigner, s.Signature)
	case i.RequestedHeight-s.Height > maxLead:
		return fmt.Errorf("%w: the endpoint is at height %d, but a node is requesting signatures at height %d; "+
			"specify an up-to-date node with --rpc", errEndpointBehind, s.Height, i.RequestedHeight)
	case have.LastSigned().Height-s.Height > maxLead:
		return fmt.Errorf("%w: the endpoint is at height %d, but this cluster has signed %v, so the endpoint may be "+
			"behind. %s", errEndpointBehind, s.Height, have.LastSigned(), AheadAdvice)
	// We cannot tell a halted chain from a stuck node, so a halt alone does not justify lowering an earlier import.
	case i.File == nil && s.Fresh == 0 && have.LatestHRS().Height-s.Height > maxLead:
		return fmt.Errorf("%w: the endpoint is stalled at height %d, but %v was imported earlier; if that import "+
			"was correct, specify another node with --rpc", errEndpointBehind, s.Height,
			have.LatestHRS())
	case i.File == nil:
		return nil
	case i.File.Height-s.Height > maxLead:
		return fmt.Errorf("%w: the file is at height %d, but the chain is at %d. %s", errFileAhead,
			i.File.Height, s.Height, AheadAdvice)
	case i.File.Compare(s.Signature) < 0:
		return fmt.Errorf("%w: the file is at %v, but the chain has a vote at %v. Copy the file again after its "+
			"signer has stopped (if the file is lost, use `import --from-chain --rpc URL`)",
			errStaleFile, *i.File, s.Signature)
	}
	return checkDistance(i.File.Height, s.Height)
}

// lastHRS returns the HRS above which the cluster may sign. It excludes every height that already has a block, because
// the previous signer may have cast a vote there that appears in neither the state file nor the chain (M11).
func (r rules) lastHRS(i Import) (last HRS) {
	if i.File != nil {
		last = *i.File
	}
	switch s := i.Observation; {
	case r.ignoreChain:
		return last
	case s == nil:
		return MaxHRS(last, HRS{Height: i.RequestedHeight})
	case i.File == nil && s.Fresh == 0: // the RPC does not identify the proposer, so assume that we proposed
		return MaxHRS(s.Signature, HRS{s.Height, s.Round, Propose})
	default:
		return MaxHRS(last, HRS{Height: s.Height})
	}
}
