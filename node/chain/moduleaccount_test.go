package chain

import (
	"strconv"
	"strings"
	"sync"
	"testing"
)

// The goroutines use more names than the cache has slots, so they evict each other's entries.
func TestModuleAccountCache(t *testing.T) {
	var wg sync.WaitGroup
	for _, app := range []string{"a", "a1", strings.Repeat("a", maxCachedNameBytes)} {
		wg.Go(func() {
			for i := range len(moduleAccounts) {
				name := strconv.Itoa(i)
				want := deriveModuleAccount(app, name)
				for range 2 {
					if got := ModuleAccount(app, name); got != want {
						t.Errorf("ModuleAccount(%q, %q) = %s, want %s", app, name, got, want)
					}
				}
			}
		})
	}
	wg.Wait()
	for i := range moduleAccounts {
		if c := moduleAccounts[i].Load(); c != nil && len(c.app)+len(c.name) > maxCachedNameBytes {
			t.Fatalf("the cache retains the long name %q, %q", c.app, c.name)
		}
	}
}
