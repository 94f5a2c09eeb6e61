package codec

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestExactJSON(t *testing.T) {
	const notUTF8 = "not valid UTF-8"
	for name, tt := range map[string]struct {
		value         any
		want, wantErr string
	}{
		"HTML characters":        {value: "<&>", want: `"<&>"`},
		"replacement character":  {value: "\ufffd", want: "\"\ufffd\""},
		"escapes in raw JSON":    {value: json.RawMessage(`"\ufffd\ud83d\ude00"`), want: `"\ufffd\ud83d\ude00"`},
		"invalid string":         {value: "\xff", wantErr: notUTF8},
		"invalid map key":        {value: map[string]int{"\xff": 1}, wantErr: notUTF8},
		"invalid raw JSON":       {value: json.RawMessage("\"\xff\""), wantErr: notUTF8},
		"unpaired surrogate":     {value: json.RawMessage(`"\ud83d"`), wantErr: notUTF8},
		"invalid quoted string":  {value: quotedString{"\xff"}, wantErr: notUTF8},
		"keys with one name":     {value: map[*string]int{new("a"): 1, new("a"): 2}, wantErr: "duplicate"},
		"another encoding error": {value: make(chan int), wantErr: "unsupported type"},
	} {
		got, err := ExactJSON(tt.value)
		if string(got) != tt.want || err != nil && (tt.wantErr == "" || !strings.Contains(err.Error(), tt.wantErr)) {
			t.Errorf("%s: got %q and error %v, want %q and error %q", name, got, err, tt.want, tt.wantErr)
		}
	}
}

type quotedString struct {
	Text string `json:",string"`
}

func TestCheckStoredJSON(t *testing.T) {
	nest := func(levels int, inner string) string {
		return strings.Repeat("[", levels) + inner + strings.Repeat("]", levels)
	}
	brackets := strings.Repeat("[{", MaxStoredDepth)
	for name, tt := range map[string]struct {
		text   string
		wantOK bool
	}{
		"at the limit":                    {nest(MaxStoredDepth-1, `{},{}`), true},
		"above the limit":                 {nest(MaxStoredDepth, `{}`), false},
		"many siblings":                   {nest(1, strings.Repeat("[],", 2*MaxStoredDepth)+"0"), true},
		"brackets in a string":            {`"` + brackets + `"`, true},
		"brackets after an escaped quote": {`"\"` + brackets + `"`, true},
		"deep after an escaped backslash": {`["\\",` + nest(MaxStoredDepth, "") + `]`, false},
		"deep after a string that closes": {`["]]]",` + nest(MaxStoredDepth, "") + `]`, false},
		"multibyte characters":            {`"grüße"`, true},
	} {
		if err := CheckStoredJSON([]byte(tt.text)); (err == nil) != tt.wantOK {
			t.Errorf("%s: got error %v, want success: %t", name, err, tt.wantOK)
		}
	}
}
