package upgrade

import (
	"fmt"
	"strings"
	"testing"
)

func TestDiffJSON(t *testing.T) {
	for _, c := range []struct{ a, b, want string }{
		{`{"a":1,"b":2}`, `{"b":2,"a":1}`, `[]`},
		{`{"a":{"b":1,"c":2}}`, `{"a":{"b":1,"c":3}}`, `[{a.c 2 3}]`},
		{`{"old":1}`, `{"new":1}`, `[{new  1} {old 1 }]`},
		{`{"l":[{"p":1}]}`, `{"l":[{"p":2},7]}`, `[{l[0].p 1 2} {l[1]  7}]`},
		{`18446744073709551614`, `18446744073709551615`, `[{ 18446744073709551614 18446744073709551615}]`},
		{``, `{"a":1}`, `[{  {"a":1}}]`},
		{`null`, `[]`, `[{ null []}]`},
		{`{"\u001b":1}`, `{}`, `[{\x1b 1 }]`},
	} {
		if got := fmt.Sprint(diffJSON("", []byte(c.a), []byte(c.b))); got != c.want {
			t.Errorf("%s and %s: got %s, want %s", c.a, c.b, got, c.want)
		}
	}
	padding := strings.Repeat("é", 1000)
	f := diffJSON("", []byte(`"`+padding+"old"+padding+`"`), []byte(`"`+padding+"new"+padding+`"`))[0]
	if !strings.Contains(f.Current, "old") || !strings.Contains(f.New, "new") || len(f.New) > 2*maxValueBytes {
		t.Errorf("long values: %+v", f)
	}
}
