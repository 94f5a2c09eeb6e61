package appdef

import "fmt"

// MissingModuleError returns the error for a feature, described by what, that requires a module that is not linked into
// this binary. module is the path of a package below node/modules, such as "s3".
func MissingModuleError(what, module string) error {
	return fmt.Errorf("%s: this binary was built without the %s module; add this line to its main.go, run `go mod "+
		"tidy` and rebuild it: "+`import _ "github.com/baton-ha/baton/node/modules/%s"`, what, module, module)
}
