package demo_test

import (
	"fmt"

	"github.com/baton-ha/baton/node/internal/cli/command"
	"github.com/baton-ha/baton/node/modules/demo"
)

// To add the demo command to a binary, include Module in the list that you pass to [command.Main].
func ExampleModule() {
	modules := []command.Module{demo.Module{}}
	// In main: command.Main("shop", modules, shop.New())
	for _, m := range modules {
		fmt.Println(m.Name())
	}
	// Output: demo
}
