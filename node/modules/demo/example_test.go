package demo_test

import (
	"fmt"

	"github.com/baton-ha/baton/node/cli/custom"
	"github.com/baton-ha/baton/node/modules/demo"
)

// To add the demo command to a binary, include Module in the list that you pass to [custom.Main].
func ExampleModule() {
	modules := []custom.Module{demo.Module{}}
	// In main: custom.Main("shop", modules, shop.New())
	for _, m := range modules {
		fmt.Println(m.Name())
	}
	// Output: demo
}
