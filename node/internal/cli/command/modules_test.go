package command_test

import (
	"testing"

	"github.com/baton-ha/baton/node/cli"
	"github.com/baton-ha/baton/node/internal/cli/command"
	"github.com/baton-ha/baton/node/modules/demo"
)

func TestMain(m *testing.M) { command.RunTests(m, append(cli.Modules(), demo.Module{})) }
