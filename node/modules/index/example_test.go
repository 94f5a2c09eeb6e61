package index_test

import (
	"fmt"

	"github.com/baton-ha/baton/node/cli/custom"
	"github.com/baton-ha/baton/node/modules/index"
)

// To add the SQL index to a binary, include Module in the list that you pass to [custom.Main].
func ExampleModule() {
	modules := []custom.Module{index.Module{}}
	// In main: custom.Main("shop", modules, shop.New())
	for _, m := range modules {
		fmt.Println(m.Name())
	}
	// Output: index
}
