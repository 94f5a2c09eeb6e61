package appdef

import (
	"errors"
	"fmt"
)

// MissingModuleError returns the error for a feature, described by what, that requires a module that is not linked into
// this binary. module is the path of a package below node/modules, such as "s3".
func MissingModuleError(what, module string) error {
	return fmt.Errorf("%s: this binary was built without the %s module; add this line to its main.go, run `go mod "+
		"tidy` and rebuild it: "+`import _ "github.com/baton-ha/baton/node/modules/%s"`, what, module, module)
}

// BridgeModule is the name of the bridge module. A binary without that module must recognize a chain with bridges and
// refuse to run it, because an App could otherwise mint bridged assets.
const BridgeModule = "bridges"

// ErrNoEthKeys is returned for an Ethereum key by a binary that lacks the bridge's implementation of such keys.
var ErrNoEthKeys = MissingModuleError("secp256k1 key", "bridge/ethkey")

// ErrNoWallets rejects a wallet as the key of an account on a chain whose modules do not allow wallets.
var ErrNoWallets = errors.New("external wallets can sign only on a chain with a bridge")
