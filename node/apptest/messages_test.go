package apptest

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

type textLabel struct{ text string }

func (l textLabel) MarshalText() ([]byte, error) { return []byte(l.text), nil }

func TestMessagesWithInvalidUTF8AreRefused(t *testing.T) {
	for text, valid := range map[string]bool{"Müller"[:2]: false, "Müller \ufffd \\ufffd": true} {
		for _, value := range []any{
			text,
			[]string{text},
			map[string]int{text: 1},
			struct{ Name string }{text},
			textLabel{text},
			[]*textLabel{nil, {text}},
		} {
			_, err := encodeMessages([]chain.App{chain.Ledger()}, []any{map[string]any{"type": "note", "value": value}})
			if valid != (err == nil) || err != nil && !strings.Contains(err.Error(), "not valid UTF-8") {
				t.Errorf("%#v: %v", value, err)
			}
		}
	}
}
