package chain

import (
	"encoding/hex"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
)

// The TypeScript client's tests read the same table.
func TestMapKeyVectors(t *testing.T) {
	page, err := os.ReadFile("FORMAT.md")
	must(t, err)
	rows := regexp.MustCompile("(?m)^[|] `([(].*[)])` [|] `(.*)` [|] (.*) [|]$").FindAllStringSubmatch(string(page), -1)
	if len(rows) < 20 {
		t.Fatalf("found only %d vectors", len(rows))
	}
	for _, row := range rows {
		key, want := row[2], strings.NewReplacer("`", "", " ", "", "empty", "").Replace(row[3])
		l, ok := keyLayoutOfSchema("key " + row[1] + ", index a (int)")
		data, err := l.parse(nil, key)
		if !ok || errors.Is(err, ErrBadMapKey) != (want == "invalid") ||
			err == nil && (hex.EncodeToString(data) != want || string(l.ToJSON(data)) != key) {
			t.Errorf("%s: encoded as %x and formatted as %s, %v", row[0], data, l.ToJSON(data), err)
		}
	}
	if l, ok := keyLayoutOfSchema("key (string, float)"); ok {
		t.Errorf("an unknown type is read as %s", l)
	}
}
