package command_test

import (
	"testing"

	"github.com/baton-ha/baton/node/internal/cli/command"
	"github.com/baton-ha/baton/node/internal/cli/command/cmdutil"
	_ "github.com/baton-ha/baton/node/modules/bridge"
	_ "github.com/baton-ha/baton/node/modules/demo"
	_ "github.com/baton-ha/baton/node/modules/index"
	_ "github.com/baton-ha/baton/node/modules/s3"
)

func TestMain(m *testing.M) { command.RunTests(m, cmdutil.Registered()) }
