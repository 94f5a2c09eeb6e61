package checker

import "fmt"

// Result is the result of one check.
type Result string

// The results of a check.
const (
	Pass Result = "pass"
	Fail Result = "fail"
	// Incomplete means that the check hit its time limit without finding a violation.
	Incomplete Result = "cut"
	// Skip means that the check could not run.
	Skip Result = "skip"
)

// Verdict is the outcome of one check.
type Verdict struct {
	Check      string   `json:"check"`
	Invariants string   `json:"invariants"`
	Result     Result   `json:"result"`
	Detail     string   `json:"detail"`
	Violations []string `json:"violations,omitempty"`
}

// maxViolations is the maximum number of violations listed in a verdict.
const maxViolations = 20

// NewVerdict returns a verdict with the result Pass.
func NewVerdict(check, invariants string) *Verdict {
	return &Verdict{Check: check, Invariants: invariants, Result: Pass}
}

// Fail adds a violation and sets the result to Fail.
func (v *Verdict) Fail(format string, args ...any) {
	v.Result = Fail
	if len(v.Violations) < maxViolations {
		v.Violations = append(v.Violations, fmt.Sprintf(format, args...))
	}
}

// Describe sets the detail text, which shows how much was checked.
func (v *Verdict) Describe(format string, args ...any) *Verdict {
	v.Detail = fmt.Sprintf(format, args...)
	return v
}
