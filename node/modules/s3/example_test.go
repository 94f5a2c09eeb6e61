package s3_test

import (
	"fmt"

	"github.com/baton-ha/baton/node/cli/custom"
	"github.com/baton-ha/baton/node/modules/s3"
)

// To add support for backups to s3:// URLs to a binary, include Module in the list that you pass to [custom.Main].
func ExampleModule() {
	modules := []custom.Module{s3.Module{}}
	// In main: custom.Main("shop", modules, shop.New())
	for _, m := range modules {
		fmt.Println(m.Name())
	}
	// Output: s3
}
