package server

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/raftify/pkg/strictjson"
)

// txRequest is the body of POST /v1/transactions.
type txRequest struct {
	Payload    string         `json:"payload"`
	Signature  string         `json:"signature"`
	Signatures []keySignature `json:"signatures"`
}

type keySignature struct {
	PublicKey block.Key `json:"public_key"`
	Signature string    `json:"signature"`
}

// decodeTx decodes the body of POST /v1/transactions. Every error that it returns can be sent to the client.
func decodeTx(body []byte) (*block.Tx, error) { return decodeRequest(body, false) }

// decodeRequest is like decodeTx, but also accepts an unsigned transaction if mayBeUnsigned is true.
func decodeRequest(body []byte, mayBeUnsigned bool) (*block.Tx, error) {
	if !utf8.Valid(body) {
		return nil, apierror.Malformed("request body is not valid UTF-8")
	}
	var list []keySignature
	payload, signature, ok := decodePlainTx(body)
	if !ok {
		var req txRequest
		if err := decodeJSON(body, &req); err != nil {
			return nil, err
		}
		payload, signature = []byte(req.Payload), req.Signature
		list = req.Signatures
	}
	if len(payload) == 0 {
		return nil, apierror.Malformed(`payload: missing or empty; the request must be {"payload":"…","signature":"…"}`)
	}
	if len(payload) > block.MaxPayloadBytes {
		return nil, apierror.TooLarge(block.MaxPayloadBytes)
	}
	if len(list) > block.MaxTxSignatures {
		return nil, apierror.Malformed(fmt.Sprintf("signatures: at most %d are allowed", block.MaxTxSignatures))
	}
	tx := &block.Tx{Payload: payload}
	tx.Signature, ok = parseTxSignature(signature)
	ok = ok || signature == "" && (len(list) > 0 || mayBeUnsigned)
	for _, s := range list {
		sig, valid := parseTxSignature(s.Signature)
		tx.Signatures = append(tx.Signatures, block.KeySignature{PublicKey: s.PublicKey, Signature: sig})
		ok = ok && valid
	}
	if !ok {
		return nil, apierror.Malformed(fmt.Sprintf("signature: must be %d hex digits, or %d from an Ethereum wallet",
			2*block.SignatureBytes, 2*walletSignatureBytes))
	}
	return tx, nil
}

// jsonSpace contains the characters that JSON treats as whitespace.
const jsonSpace = " \t\r\n"

// isBatch reports whether body starts with a JSON array, that is, whether the request is a batch.
func isBatch(body []byte) bool { return bytes.HasPrefix(bytes.TrimLeft(body, jsonSpace), []byte("[")) }

// batchItem is one element of a batch: either a decoded transaction or the error to respond with.
type batchItem struct {
	tx  *block.Tx
	err error
}

// decodeBatch decodes a batch of transactions. isBatch(body) must be true. An element that is valid JSON but not a
// valid transaction gets its own error and does not fail the batch. Every returned error can be sent to the client.
func decodeBatch(body []byte) ([]batchItem, error) {
	const notJSON = "the batch is not valid JSON"
	rest, closed := bytes.CutSuffix(bytes.Trim(body, jsonSpace)[1:], []byte("]"))
	if !closed {
		return nil, apierror.Malformed(notJSON)
	}
	var list []batchItem
	for more := len(bytes.TrimLeft(rest, jsonSpace)) > 0; more; {
		if len(list) == api.MaxBatchSize {
			return nil, batchTooLarge()
		}
		var element []byte
		element, rest, more = cutElement(rest)
		tx, err := decodeTx(bytes.TrimLeft(element, jsonSpace))
		if err != nil && !json.Valid(element) {
			return nil, apierror.Malformed(notJSON)
		}
		list = append(list, batchItem{tx, err})
	}
	return list, nil
}

// cutElement splits the contents of a JSON array at the first top-level comma, skipping commas inside strings, objects
// and nested arrays. It does not validate the JSON.
func cutElement(in []byte) (element, rest []byte, found bool) {
	depth := 0
	for i := 0; i < len(in); i++ {
		switch in[i] {
		case '"':
			for i++; i < len(in) && in[i] != '"'; i++ {
				if in[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		case ',':
			if depth == 0 {
				return in[:i], in[i+1:], true
			}
		}
	}
	return in, nil, false
}

// walletSignatureBytes is the length of a signature as Ethereum wallets return it: r || s || v. Wallets prefix the hex
// digits with 0x.
const walletSignatureBytes = ethsig.SignatureBytes + 1

func parseTxSignature(text string) (block.Signature, bool) {
	if digits := strings.TrimPrefix(text, "0x"); len(digits) == 2*walletSignatureBytes {
		long, err := hex.DecodeString(digits)
		if err != nil {
			return block.Signature{}, false
		}
		return ethsig.Compact([walletSignatureBytes]byte(long))
	}
	sig, err := block.ParseSignature(text)
	return sig, err == nil
}

// decodeJSON strictly decodes a request body into v. The error describes the first problem and can be sent to the
// client.
func decodeJSON(body []byte, v any) error {
	err := strictjson.Decode(body, v)
	if err == nil {
		return nil
	}
	const maximum = 300
	text, _, _ := strings.Cut(err.Error(), "\n")
	if len(text) > maximum {
		text = strings.ToValidUTF8(text[:maximum], "") + "…"
	}
	return apierror.Malformed(text)
}

// parseHeight parses a decimal block height. name is the parameter name to use in the error message.
func parseHeight(name, text string) (block.Height, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, apierror.Malformed(name + ": " + quote(text) + " is not a valid block height")
	}
	return block.Height(n), nil
}

// quote quotes and truncates a client-supplied string so that it is safe to include in an error message.
func quote(text string) string {
	const maximum = 64
	if len(text) > maximum {
		return strconv.Quote(strings.ToValidUTF8(text[:maximum], "")) + "…"
	}
	return strconv.Quote(text)
}

func formatInt(n int64) string { return strconv.FormatInt(n, 10) }

// decodePlainTx is the fast path for the most common form of a transaction request: payload first, then signature,
// with no whitespace between them and no \u escapes. For any other body it returns false, and the caller falls back to
// the general decoder. body must be valid UTF-8. BenchmarkDecodeTx measures the speedup.
func decodePlainTx(body []byte) (payload []byte, signature string, ok bool) {
	rest, ok := bytes.CutPrefix(body, []byte(`{"payload":"`))
	if !ok {
		return nil, "", false
	}
	if payload, rest, ok = cutPlainString(rest); !ok {
		return nil, "", false
	}
	if rest, ok = bytes.CutPrefix(rest, []byte(`,"signature":"`)); !ok {
		return nil, "", false
	}
	sig, rest, ok := cutPlainString(rest)
	if !ok || len(rest) == 0 || rest[0] != '}' || len(bytes.TrimLeft(rest[1:], jsonSpace)) > 0 {
		return nil, "", false
	}
	return payload, string(sig), true
}

// cutPlainString decodes a JSON string whose opening quote has already been consumed. It returns a copy of the
// unescaped contents, and the input after the closing quote.
func cutPlainString(in []byte) (text, rest []byte, ok bool) {
	end := bytes.IndexByte(in, '"')
	if end < 0 {
		return nil, nil, false
	}
	// The payload takes up all of the input except about 160 bytes for the signature.
	text = make([]byte, 0, max(end, len(in)-160))
	for i := 0; i < len(in); i++ {
		switch c := in[i]; {
		case c == '"':
			return text, in[i+1:], true
		case c < ' ':
			return nil, nil, false
		case c != '\\':
			text = append(text, c)
		default:
			if i++; i == len(in) {
				return nil, nil, false
			}
			at := strings.IndexByte(`"\/bfnrt`, in[i])
			if at < 0 {
				return nil, nil, false
			}
			text = append(text, "\"\\/\b\f\n\r\t"[at])
		}
	}
	return nil, nil, false
}
