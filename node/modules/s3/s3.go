// Package s3 is the module with which backups and restores use s3:// URLs.
package s3

import (
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/internal/cli/command"
	"github.com/baton-ha/baton/node/internal/modules/s3"
)

// Module is the module, for custom.Main.
type Module struct{}

var _ command.ObjectStore = Module{}

// Name implements custom.Module.
func (Module) Name() string { return "s3" }

// OpenBucket implements [command.ObjectStore].
func (Module) OpenBucket(url string, store settings.ObjectStore) (backup.Store, error) {
	bucket, err := s3.Open(url, s3.Options(store))
	if err != nil {
		return nil, err
	}
	return bucket, nil
}
