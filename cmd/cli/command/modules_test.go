package command_test

import (
	"testing"

	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/demo"
)

func TestMain(m *testing.M) { command.RunTests(m, append(cli.Modules(), demo.Module{})) }
