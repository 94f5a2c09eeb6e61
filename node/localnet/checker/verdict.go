package checker

import "fmt"

// Result is the result of one check.
type Result string

// The results of a check.
const (
	Pass Result = "pass"
	Fail Result = "fail"
	// Inconclusive means that the check found no violation, but could not rule one out, for example after a timeout.
	Inconclusive Result = "inconclusive"
	// Skip means that the check could not run.
	Skip Result = "skip"
)

// Worst combines two results. A failure outweighs an inconclusive or skipped check, which outweighs a pass.
func Worst(a, b Result) Result {
	switch {
	case a == Fail || b == Fail:
		return Fail
	case a == Pass && b == Pass:
		return Pass
	default:
		return Inconclusive
	}
}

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
