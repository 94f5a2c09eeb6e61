package api

import (
	"bytes"
	"strings"
)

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
	if !ok || len(rest) == 0 || rest[0] != '}' || len(bytes.TrimLeft(rest[1:], " \t\r\n")) > 0 {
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
