package chain

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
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

// The goroutines use more names than the cache has slots, so they evict each other's entries.
func TestModuleAccountCache(t *testing.T) {
	var wg sync.WaitGroup
	for _, app := range []string{"a", "a1", strings.Repeat("a", maxCachedNameBytes)} {
		wg.Go(func() {
			for i := range len(derivedAccounts) {
				name := strconv.Itoa(i)
				want := deriveAccount(app, name)
				for range 2 {
					if got := ModuleAccount(app, name); got != want {
						t.Errorf("ModuleAccount(%q, %q) = %s, want %s", app, name, got, want)
					}
				}
			}
		})
	}
	wg.Wait()
	for i := range derivedAccounts {
		if c := derivedAccounts[i].Load(); c != nil && len(c.app)+len(c.name) > maxCachedNameBytes {
			t.Fatalf("the cache retains the long name %q, %q", c.app, c.name)
		}
	}
}

func TestModuleAccountHasNoKey(t *testing.T) {
	seen := map[PublicKey]bool{}
	for i := range 200 {
		k := ModuleAccount("shop", fmt.Sprint(i))
		if seen[k] || ModuleAccount("shop", fmt.Sprint(i)) != k || ModuleAccount("sho", "p"+fmt.Sprint(i)) == k {
			t.Fatalf("module account %d is not its own account", i)
		}
		seen[k] = true
		if !isKeyless(k) || !block.IsSafeKey(k) {
			t.Fatalf("%s can sign", k)
		}
		// The pair of the identity point and 0 is the signature that can be forged for keys of small order.
		forged := &block.Tx{Payload: []byte("x"), Signature: block.Signature{0: 1}}
		if forged.Verify(k[:]) {
			t.Fatalf("%s has a signature", k)
		}
	}
	if isKeyless(newWallet(1).pub) {
		t.Error("a wallet counts as keyless")
	}
}
