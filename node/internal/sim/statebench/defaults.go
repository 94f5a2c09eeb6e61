package main

import "github.com/baton-ha/baton/config/settings"

func useNodeDefaults() settings.Sections { return settings.Default() }
