package chain

import (
	"errors"
	"strings"
	"testing"
)

func TestParseAccount(t *testing.T) {
	const (
		address = "5aaeb6053f3e94c9b9a09f33669435e7ef1beaed"
		key     = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"
	)
	zeros := strings.Repeat("0", 24)
	for text, want := range map[string]string{
		key: key, "0x" + address: zeros + address, "0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed": zeros + address,
		"0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee": "", address: "", "0x" + key: "", "0x": "",
	} {
		got, err := ParseAccount(text)
		if want == "" && err == nil || want != "" && (err != nil || got.String() != want || got.CheckOwner() != nil) {
			t.Errorf("%s: %s, %v", text, got, err)
		}
	}
	for _, text := range []string{
		"0x" + strings.Repeat("0", 40), "01" + strings.Repeat("0", 62), address + zeros, strings.Repeat("ab", 32),
		ModuleAccount("shop", "escrow").String(),
	} {
		if got, err := ParseAccount(text); err != nil || !errors.Is(got.CheckOwner(), ErrNoOwner) {
			t.Errorf("%s has an owner: %v", text, err)
		}
	}
}
