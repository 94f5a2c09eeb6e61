package bridge

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The bridge's alerts may use only metrics that the bridge roles export.
func TestAlertsUseExportedMetrics(t *testing.T) {
	rules, err := os.ReadFile("../../../scripts/monitoring/bridge-alerts.yml")
	noError(t, err)
	files, err := filepath.Glob("roles/*.go")
	noError(t, err)
	var code strings.Builder
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			source, err := os.ReadFile(file)
			noError(t, err)
			code.Write(source)
		}
	}
	for _, m := range regexp.MustCompile(`\bbaton_(\w+)`).FindAllStringSubmatch(string(rules), -1) {
		if !strings.Contains(code.String(), `"`+m[1]+`"`) {
			t.Errorf("no role has the metric %s", m[0])
		}
	}
}
