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
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/strictjson"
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

// decodeTx decodes the body of POST /v1/transactions. All errors are answers for the client.
func decodeTx(body []byte) (*block.Tx, error) { return decodeRequest(body, false) }

// decodeRequest is decodeTx, which may also accept a request without any signature.
func decodeRequest(body []byte, mayBeUnsigned bool) (*block.Tx, error) {
	if !utf8.Valid(body) {
		return nil, api.Malformed("the request is not UTF-8")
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
		return nil, api.Malformed(`payload: missing or empty; the request must be {"payload":"…","signature":"…"}`)
	}
	if len(payload) > block.MaxPayloadBytes {
		return nil, api.TooLarge(block.MaxPayloadBytes)
	}
	if len(list) > block.MaxTxSignatures {
		return nil, api.Malformed(fmt.Sprintf("signatures: at most %d", block.MaxTxSignatures))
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
		return nil, api.Malformed(fmt.Sprintf("signature: must be %d hex digits, or %d as external wallets return them",
			2*block.SignatureBytes, 2*walletSignatureBytes))
	}
	return tx, nil
}

// jsonSpace has the white space of JSON.
const jsonSpace = " \t\r\n"

// isList reports whether a body starts as a JSON list.
func isList(body []byte) bool { return bytes.HasPrefix(bytes.TrimLeft(body, jsonSpace), []byte("[")) }

// listItem is one element of a list: a transaction, or the answer that refuses it.
type listItem struct {
	tx  *block.Tx
	err error
}

// decodeList decodes a body for which isList is true. An element that is JSON but no transaction has an error of its
// own. All errors are answers for the client.
func decodeList(body []byte) ([]listItem, error) {
	const notJSON = "the list is not valid JSON"
	rest, closed := bytes.CutSuffix(bytes.Trim(body, jsonSpace)[1:], []byte("]"))
	if !closed {
		return nil, api.Malformed(notJSON)
	}
	var list []listItem
	for more := len(bytes.TrimLeft(rest, jsonSpace)) > 0; more; {
		if len(list) == api.MaxList {
			return nil, listTooLong()
		}
		var element []byte
		element, rest, more = cutElement(rest)
		tx, err := decodeTx(bytes.TrimLeft(element, jsonSpace))
		if err != nil && !json.Valid(element) {
			return nil, api.Malformed(notJSON)
		}
		list = append(list, listItem{tx, err})
	}
	return list, nil
}

// cutElement cuts the content of a JSON list at the first comma that is outside of strings, objects and lists. It does
// not validate the JSON.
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

// walletSignatureBytes is the length of r || s || v. Wallets write 0x before the digits.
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

// decodeJSON decodes a request body strictly. The error is an answer for the client and names the first problem.
func decodeJSON(body []byte, v any) error {
	err := strictjson.Decode(body, v)
	if err == nil {
		return nil
	}
	const most = 300
	text, _, _ := strings.Cut(err.Error(), "\n")
	if len(text) > most {
		text = strings.ToValidUTF8(text[:most], "") + "…"
	}
	return api.Malformed(text)
}

// parseHeight parses a height in decimal digits. name is the name of the parameter for the error.
func parseHeight(name, text string) (block.Height, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, api.Malformed(name + ": " + quote(text) + " is not a height")
	}
	return block.Height(n), nil
}

// quote escapes and shortens a text from a client for an error message.
func quote(text string) string {
	const most = 64
	if len(text) > most {
		return strconv.Quote(strings.ToValidUTF8(text[:most], "")) + "…"
	}
	return strconv.Quote(text)
}

func formatInt(n int64) string { return strconv.FormatInt(n, 10) }

// decodePlainTx is a fast decoder for the usual form of a transaction request: payload first, then signature, without
// white space between them and without \u escapes. It returns false for any other body, which may still be valid. The
// body must be UTF-8. BenchmarkDecodeTx shows the gain.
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

// cutPlainString decodes a JSON string after its opening quote. It copies the text.
func cutPlainString(in []byte) (text, rest []byte, ok bool) {
	end := bytes.IndexByte(in, '"')
	if end < 0 {
		return nil, nil, false
	}
	text = make([]byte, 0, max(end, len(in)-160)) // the signature and little else follow the payload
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
