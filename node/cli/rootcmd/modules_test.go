package rootcmd_test

import (
	"testing"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	_ "github.com/baton-ha/baton/node/modules/demo"
	_ "github.com/baton-ha/baton/node/modules/index"
	_ "github.com/baton-ha/baton/node/modules/s3"
)

func TestMain(m *testing.M) { rootcmd.RunTests(m, cmdutil.Registered()) }
