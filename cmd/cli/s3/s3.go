// Package s3 is the module with which `block export`, `block import` and `recover` use s3:// URLs.
package s3

import (
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/modules/s3"
	"github.com/baton-ha/baton/node/settings"
)

// Module is the module, for [command.Main].
type Module struct{}

var _ command.ObjectStore = Module{}

// Name implements [command.Module].
func (Module) Name() string { return "s3" }

// OpenBucket implements [command.ObjectStore].
func (Module) OpenBucket(url string, store settings.ObjectStore, log zerolog.Logger) (archive.Objects, error) {
	bucket, err := s3.Open(url, s3.Options(store), log)
	if err != nil {
		return nil, err
	}
	return bucket, nil
}
