package command_test

import (
	"testing"

	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/cmd/cli/command"
)

func TestMain(m *testing.M) { command.RunTests(m, cli.Modules()) }
