package s3_test

import (
	"fmt"

	"github.com/baton-ha/baton/node/internal/cli/command"
	"github.com/baton-ha/baton/node/modules/s3"
)

// To add support for backups to s3:// URLs to a binary, include Module in the list that you pass to [command.Main].
func ExampleModule() {
	modules := []command.Module{s3.Module{}}
	// In main: command.Main("shop", modules, shop.New())
	for _, m := range modules {
		fmt.Println(m.Name())
	}
	// Output: s3
}
