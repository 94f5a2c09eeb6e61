package main

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cometbft/cometbft/libs/protoio"
	"github.com/cometbft/cometbft/libs/tempfile"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// stateFormat identifies the format of the file in which a signer records its last signature. All formats have the
// JSON keys height, round and step, but they differ as follows:
//
//	format    type of round  steps (proposal, prevote, precommit)  distinguishing key
//	cometbft  number         1, 2, 3
//	horcrux   string         1, 2, 3                               nonce_public
//	tmkms     string         0, 1, 2                               block_id
type stateFormat string

const (
	formatCometBFT stateFormat = "cometbft"
	formatHorcrux  stateFormat = "horcrux"
	formatTmkms    stateFormat = "tmkms"
)

// fileNames returns the names of the state files that a signer of this format expects, or nil if the format is
// unknown.
func (f stateFormat) fileNames(chain string) []string {
	switch f {
	case formatCometBFT:
		return []string{"priv_validator_state.json"}
	case formatHorcrux:
		return []string{chain + "_priv_validator_state.json", chain + "_share_sign_state.json"}
	case formatTmkms:
		return []string{chain + "-consensus.json"}
	}
	return nil
}

// installAdvice returns instructions for installing the exported files in the next signer, and a warning about what
// happens if they are missing.
func (f stateFormat) installAdvice() string {
	switch f {
	case formatHorcrux:
		return "Create the shards from the key. Copy both state files to ~/.horcrux/state on every cosigner before\n" +
			"you start horcrux. Without the files, horcrux starts at height 0 and can double sign."
	case formatTmkms:
		return "Import the key into tmkms. Copy the state to the chain's state_file path from tmkms.toml before\n" +
			"you start tmkms. Without that file, tmkms starts at height 0 and can double sign."
	default:
		return "Copy the state to the node's data/ directory and the key to config/ before you start the node.\n" +
			"If the key is missing, CometBFT generates a new key and resets the state to height 0."
	}
}

// stateFile is the union of the JSON fields of all supported state file formats.
type stateFile struct {
	Height    json.Number     `json:"height"`
	Round     json.Number     `json:"round"`
	Step      json.Number     `json:"step"`
	Signature []byte          `json:"signature"`
	SignBytes string          `json:"signbytes"` // hex, except that horcrux in single-signer mode uses base64
	Nonce     json.RawMessage `json:"nonce_public"`
	BlockID   json.RawMessage `json:"block_id"`
	Exported  bool            `json:"baton_validator"`
}

// readState returns the last signed height/round/step (HRS) in a state file, and a description of the signer that
// wrote the file. If the file includes the signed message, that message must match the HRS, the chain ID and the
// validator key.
func readState(path string, c chainConfig) (last signstate.HRS, origin string, err error) {
	data, err := textfile.Read(path)
	if err != nil {
		return last, "", err
	}
	var s stateFile
	err = json.Unmarshal(data, &s)
	height, badHeight := strconv.ParseUint(s.Height.String(), 10, 63)
	round, badRound := strconv.ParseUint(s.Round.String(), 10, 31)
	step, badStep := strconv.ParseUint(s.Step.String(), 10, 2)
	if errors.Join(err, badHeight, badRound, badStep) != nil {
		return last, "", fmt.Errorf("%s is not a CometBFT, horcrux or tmkms state file", path)
	}
	last = signstate.HRS{Height: int64(height), Round: int32(round), Step: signstate.Step(step)}
	next := min(last.Step+1, signstate.Precommit)
	switch {
	case s.BlockID != nil:
		origin = "a tmkms state file, which numbers steps from 0"
		last.Step = next
	case s.Nonce != nil:
		origin = "a horcrux state file"
	case s.Exported:
		origin = "a baton-validator export"
	case s.SignBytes != "" || height == 0:
		origin = "a CometBFT state file"
	default:
		origin = "a state file of unknown origin, assumed to number steps from 0 like tmkms"
		last.Step = next
	}
	if s.SignBytes != "" {
		if err := s.check(c, last, filepath.Base(path)); err != nil {
			return last, "", fmt.Errorf("%s: %w", path, err)
		}
	}
	return last, origin, nil
}

func (s *stateFile) check(c chainConfig, last signstate.HRS, name string) error {
	message, err := hex.DecodeString(s.SignBytes)
	if err != nil {
		message, err = base64.StdEncoding.DecodeString(s.SignBytes)
	}
	if err != nil {
		return errors.New("signbytes is neither hex nor base64")
	}
	// One of a horcrux cosigner's two state files contains only a signature share, which we cannot verify. The file
	// name is the only way to tell the two files apart.
	partial := s.Nonce != nil && strings.Contains(name, "share_sign_state")
	if !partial && c.key != nil && !c.key.PubKey().VerifySignature(message, s.Signature) {
		return errors.New("state file was not signed with the configured validator key")
	}
	chain, signed, err := parseSignBytes(message)
	switch {
	case err != nil:
		return fmt.Errorf("signbytes: %w", err)
	case chain != c.ID:
		return fmt.Errorf("state file is for chain %q, not %q", chain, c.ID)
	case signed != last:
		return fmt.Errorf("state file was edited: it records height/round/step %v, but its signature is for %v", last,
			signed)
	}
	return nil
}

// parseSignBytes extracts the chain ID and the height/round/step from the sign bytes of a vote or proposal.
func parseSignBytes(message []byte) (string, signstate.HRS, error) {
	var p cmtproto.CanonicalProposal
	if protoio.UnmarshalDelimited(message, &p) == nil && p.Type == cmtproto.ProposalType {
		return p.ChainID, signstate.HRS{Height: p.Height, Round: int32(p.Round), Step: signstate.Propose}, nil
	}
	var v cmtproto.CanonicalVote
	err := protoio.UnmarshalDelimited(message, &v)
	at := signstate.HRS{Height: v.Height, Round: int32(v.Round), Step: signstate.Prevote}
	if v.Type == cmtproto.PrecommitType {
		at.Step = signstate.Precommit
	}
	return v.ChainID, at, err
}

// writeState writes a state file that makes another signer resume above last. It refuses to overwrite a file that
// records a later height/round/step.
func writeState(path string, format stateFormat, c chainConfig, last signstate.HRS) error {
	limit := last
	if format == formatTmkms {
		limit.Step = min(last.Step+1, signstate.Precommit) // readState will add one to the step that we write below
	}
	if have, _, err := readState(path, c); err == nil && have.Compare(limit) > 0 {
		return fmt.Errorf("%s already contains the later height/round/step %v: keep that file", path, have)
	}
	// We write no signature to the file, so CometBFT and horcrux refuse to sign at last itself, as well as below it.
	file := map[string]any{"height": fmt.Sprint(last.Height), "round": fmt.Sprint(last.Round), "step": last.Step}
	switch format {
	case formatCometBFT:
		file["round"] = last.Round
		file["baton_validator"] = true
	case formatHorcrux:
		file["nonce_public"] = nil
	case formatTmkms:
		// tmkms numbers steps from 0, so it reads our step number as the following step. This is deliberate: because
		// the file contains no block ID, tmkms would be willing to sign a nil vote at the recorded step.
		file["block_id"] = nil
	}
	data, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return err
	}
	return tempfile.WriteFileAtomic(path, append(data, '\n'), 0o600)
}
